package check

import (
	"math"
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/internal/dispatch"
	"narad/segment"
	"narad/sim/model"
)

// moved records the last event that may withhold the records of a partition for a while, or that
// changed the partition.
func (n *Node) moved(v engine.Event) {
	var key engine.Key
	switch v := v.(type) {
	case event.Leased:
		key = v.Key
	case event.LeaseExtended:
		key = v.Key
	case event.Acked:
		key = v.Key
	case event.LeaseEnded:
		key = v.Key
	case event.LeaseTableOpened:
		key = v.Key
	case event.CorruptSkipped:
		key = v.Key
	case event.FrontierJumped:
		key = v.Key
	case event.LimitsSet:
		key = v.Key
	case event.PartitionServed:
		key = v.Key
	case event.Log:
		key = v.Key
	default:
		return
	}
	if p := n.parts[key]; p != nil {
		p.movedAt = n.now()
	}
}

// Empty checks an empty answer to a consume that was sent at asked, true time (INV-24). A partition
// with unsettled records can be quiet for at most a visibility timeout and one second. By then
// every lease has ended, and so has every hole under the acked-ahead cap. The next request must get
// a message. A partition that the engine refuses is exempt: it gives no message, and the engine
// reports a lasting reason only once.
func (n *Node) Empty(topic string, partition int32, asked env.Instant) error {
	if !n.serving || n.closing || asked < n.booted {
		return nil
	}
	for _, p := range n.order {
		if p.key.Topic != topic || partition != engine.AnyPartition && partition != p.key.Partition || p.gone || n.parts[p.key] != p {
			continue
		}
		committed, open := p.model.Committed()
		if !open || committed+1 >= p.model.HW || !n.serves(p) {
			continue
		}
		limit := p.model.Visibility + time.Second + n.slack()
		since := max(p.movedAt, int64(n.booted), int64(n.pausedUntil))
		if quiet := time.Duration(int64(asked) - since); quiet > limit+limit/1_000_000*driftPPM {
			return model.Violate("INV-24", "%s %s/%d: a consume found nothing after the partition had been quiet for %v; the frontier is %d, the high watermark %d, %d leases, %d acked ahead",
				n.name, p.key.Topic, p.key.Partition, quiet, committed, p.model.HW, p.model.Leases(), p.model.Ahead())
		}
	}
	return nil
}

// Waited checks how long a consume waited before its empty answer (API-02). asked is the true time
// of the request. The wait must not be shorter than requested, and hardly longer while the disk is
// prompt.
func (n *Node) Waited(asked env.Instant, wait time.Duration, prompt bool) error {
	const late = 7 * time.Second // two file calls of one consume may hang for 3 s each
	waited, drift := n.World.Now().Sub(asked), wait/1_000_000*driftPPM+time.Microsecond
	disturbed := !prompt || !n.serving || n.closing || asked < n.booted || asked < n.pausedUntil
	if waited < wait-drift || !disturbed && waited > wait+drift+late+n.slack() {
		return model.Violate("API-02", "%s: a consume got an empty answer after %v, the requested wait was %v", n.name, waited, wait)
	}
	return nil
}

// retries handles failed commits. Each is tried again: soon after its first failure, and within a
// second after many (WAL-27).
func (n *Node) retries(v engine.Event) {
	switch v := v.(type) {
	case event.Opened:
		clear(n.cycle.failed)
	case dispatch.DispatchFailed:
		if v.Gone {
			break
		}
		n.cycle.failed[v.Key] = failure{n.now(), n.cycle.failed[v.Key].times + 1}
		// a topic is removed a moment before its pending commits notice
		if p := n.parts[v.Key]; p != nil && p.gone {
			n.awaitsNoTry(v.Key)
		}
	case dispatch.DestinationHung:
		n.awaitsNoTry(v.Key) // the commit was tried again; its result is open
	case dispatch.Stored:
		delete(n.cycle.failed, v.Key)
	case dispatch.Parked:
		delete(n.cycle.failed, v.Key)
	}
}

// awaitsNoTry ends the wait for another attempt, if there is one.
func (n *Node) awaitsNoTry(key engine.Key) {
	if f, failed := n.cycle.failed[key]; failed {
		n.cycle.failed[key] = failure{never64, f.times}
	}
}

// failure is a failed commit without a new attempt so far.
type failure struct {
	// true time; never64 when it was tried again, or never will be because its topic is gone
	at    int64
	times int // number of failures in a row
}

const never64 = math.MaxInt64

// The pause before the next attempt: retryFirst at first, then twice as long each time, at most
// retryMost.
const (
	retryFirst = 50 * time.Millisecond
	retryMost  = time.Second
)

// pause returns the pause after this failure.
func (f failure) pause() time.Duration { return min(retryFirst<<min(f.times-1, 10), retryMost) }

// Retried runs when all is at rest. It checks that no failed commit waits longer than allowed.
func (n *Node) Retried() {
	for _, p := range n.order {
		f, failed := n.cycle.failed[p.key]
		if !failed || f.at == never64 || p.gone || n.parts[p.key] != p || n.World.Now() < n.pausedUntil.Add(5*time.Second) || !n.serving {
			continue
		}
		if since := time.Duration(n.now() - f.at); since > f.pause()+n.slack()+f.pause()/1_000_000*driftPPM {
			n.failPart(p, model.Violate("INV-31", "all is at rest, a commit failed %v ago, %d times in a row, and was not tried again (WAL-27)", since, f.times))
		}
	}
}

// inert is a lease of a task whose log was closed before it took the lease.
type inert struct{ offset, nonce int64 }

// closedLog handles leases for a read from a closed log (INV-26). Such a read only fails: the lease
// must be released, and the task must change nothing.
func (n *Node) closedLog(v engine.Event) {
	n.retries(v)
	task := n.World.Current().ID()
	switch v := v.(type) {
	case event.Log:
		p := n.cycle.all[incKey{v.Key, v.Incarnation}]
		if p == nil {
			return
		}
		switch v.Event.(type) {
		case segment.Closed:
			// a failed log may be closed after its successor was opened
			p.openLogs = max(0, p.openLogs-1)
			p.logClosed = p.openLogs == 0
		case segment.Recovered:
			p.openLogs++
			p.logClosed = false
		}
	case event.Leased:
		delete(n.inert, task)
		if p := n.cycle.all[incKey{v.Key, v.Incarnation}]; p != nil && p.logClosed {
			n.inert[task] = inert{v.Lease.Offset, int64(v.Lease.Nonce)}
		}
	case event.LeaseEnded:
		if r, ok := n.inert[task]; ok && r.nonce == int64(v.Nonce) {
			delete(n.inert, task)
			n.Goal("a reservation on a closed log was given back")
		}
	case event.FrontierJumped:
		n.changedByClosed(task, v.Key, "moved the frontier")
	case event.JumpLost:
		n.changedByClosed(task, v.Key, "tried to move the frontier")
	case event.CorruptSkipped:
		n.changedByClosed(task, v.Key, "skipped an offset as corrupt")
	case event.Delivered:
		if r, ok := n.inert[task]; ok && r.nonce == int64(v.Nonce) {
			n.changedByClosed(task, v.Key, "delivered a record")
		}
	}
}

func (n *Node) changedByClosed(task int64, key engine.Key, what string) {
	if r, ok := n.inert[task]; ok {
		n.fail(model.Violate("INV-26", "%s/%d: a consume that held a closed log %s, after it had reserved offset %d", key.Topic, key.Partition, what, r.offset))
	}
}
