package realfs

import (
	"slices"
	"sync"
	"time"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/base"
	"narad/internal/dispatch"
)

// Ledger records the facts during a session. An attempt is recorded before the client makes it and
// a response after the client receives it, so at any instant the ledger contains every attempt and
// only guarantees that were actually given.
type Ledger struct {
	world *env.Env // the engine's clock
	began env.Instant
	power bool // the session's initial state is durable

	mu         sync.Mutex // guards the fields below; no I/O and no waiting while it is held
	facts      *Facts
	wrong      error         // the first event that an engine on a healthy disk must not report
	probeStart time.Duration // when the latency probe's current sleep began
}

func newLedger(f *Facts, power bool) *Ledger {
	world := env.OS()
	return &Ledger{world: world, began: world.Now(), power: power, facts: f}
}

func (l *Ledger) clock() time.Duration { return l.world.Now().Sub(l.began) }

// probeInterval is how long the timer-latency probe asks to sleep.
const probeInterval = 5 * time.Millisecond

// slept records how late the probe is, or was, woken. If again is set, a new sleep begins.
func (l *Ledger) slept(again bool) {
	now := l.clock()
	l.facts.Late = max(l.facts.Late, now-l.probeStart-probeInterval)
	if again {
		l.probeStart = now
	}
}

// snapshot returns the facts at this instant.
func (l *Ledger) snapshot() *Facts {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slept(false) // the probe may be overdue right now
	f := l.facts.clone()
	f.At = l.clock()
	return f
}

// do changes the facts.
func (l *Ledger) do(change func(*Facts)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(l.facts)
}

// fault returns the first event that the engine must not report, as an error.
func (l *Ledger) fault() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.wrong
}

// trying records messages that a client is about to send. It returns the number of the first.
func (l *Ledger) trying(topic string, sizes []int) (first int) {
	l.do(func(f *Facts) {
		first = len(f.Messages)
		for _, size := range sizes {
			f.Messages = append(f.Messages, Message{Topic: topic, Size: size})
		}
	})
	return first
}

func (l *Ledger) accepted(first, count int) {
	l.do(func(f *Facts) {
		for i := range count {
			f.Messages[first+i].Accepted = true
		}
	})
}

// delivered records a delivery and returns the number of the message.
func (l *Ledger) delivered(d *engine.Delivery) (id int, err error) {
	l.do(func(f *Facts) {
		if id, err = f.identify(d); err == nil {
			err = f.holds(d, id)
		}
	})
	return id, err
}

// holds records that an offset holds a message, which must never change.
func (f *Facts) holds(d *engine.Delivery, id int) error {
	p := f.part(engine.Key{Topic: d.Topic, Partition: d.Partition})
	if before, known := p.Copies[d.Offset]; known && before != id {
		return violate("INV-04", "%s/%d offset %d held message %d but now holds message %d", d.Topic, d.Partition, d.Offset, before, id)
	}
	p.Copies[d.Offset] = id
	return nil
}

func (l *Ledger) ackTried(t Lease) {
	l.do(func(f *Facts) {
		f.Messages[t.Message].AckTried = true
		f.part(t.key()).AckTried[t.Handle.Offset] = true
	})
}

// acked records an accepted ack after it has returned.
func (l *Ledger) acked(t Lease) {
	l.do(func(f *Facts) { f.part(t.key()).Acked[t.Handle.Offset] = l.clock() })
}

// stopped records a graceful stop: every acked message is durable.
func (l *Ledger) stopped() {
	l.do(func(f *Facts) {
		for _, p := range f.Parts {
			acked := inflight.State{Committed: -1}
			for o := range p.Acked {
				acked.Ahead = append(acked.Ahead, o)
			}
			slices.Sort(acked.Ahead)
			p.Durable = union(p.Written, acked)
			p.Written = p.Durable
		}
	})
}

// onEvent is the engine's listener.
func (l *Ledger) onEvent(v engine.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.wrong == nil {
		l.wrong = unhealthy(v)
	}
	switch v := v.(type) {
	case dispatch.Dispatched:
		p := l.facts.part(v.Key)
		p.Next = max(p.Next, v.Offset+1)
	case dispatch.Recognised:
		p := l.facts.part(v.Key)
		p.Next = max(p.Next, v.Offset+1)
	case event.LeaseTableOpened:
		p := l.facts.part(v.Key)
		p.Written = union(p.Written, v.State)
		if l.power {
			p.Durable = p.Written
		}
	case event.ConsumerSnapshot:
		l.facts.part(v.Key).taken = inflight.State{Committed: v.State.Committed, Ahead: slices.Clone(v.State.Ahead)}
	case event.Consumer:
		l.onCommitterEvent(v.Event)
	}
}

func (l *Ledger) onCommitterEvent(v committer.Event) {
	part := func(k base.Key) *Part {
		return l.facts.part(k)
	}
	switch v := v.(type) {
	case committer.Primed:
		if p := part(v.Key); v.Err == nil {
			p.Durable = p.Written
		}
	case committer.WindowWritten:
		if p := part(v.Key); v.Err == nil {
			p.Written = inflight.State{Committed: p.taken.Committed, Ahead: p.taken.Ahead[:min(len(p.taken.Ahead), v.Stored)]}
		}
	case committer.WrittenOut:
		if p := part(v.Key); v.Err == nil {
			p.Durable = p.Written
			l.facts.Longest = max(l.facts.Longest, v.End.Sub(v.Start))
		}
	case committer.TickDone:
		l.facts.Longest = max(l.facts.Longest, v.Took)
		if began := v.Start.Sub(l.began); v.Failed == 0 {
			l.facts.Ticks = &Ticks{began, began + v.Took}
		}
	}
}

// unhealthy returns an error for an event that must not happen on a healthy disk with topics that
// are never deleted.
func unhealthy(v engine.Event) error {
	switch v := v.(type) {
	case event.CorruptSkipped:
		return violate("INV-02", "%v: offset %d was skipped as unreadable: %v", v.Key, v.Offset, v.Err)
	case event.FrontierClamped:
		return violate("INV-11", "%v: the frontier was %d with a high watermark of %d", v.Key, v.Frontier, v.HW)
	case event.FrontierJumped:
		return violate("INV-29", "%v: the frontier jumped from %d to %d without retention", v.Key, v.From, v.Oldest)
	case dispatch.RecordDiscarded:
		return violate("INV-02", "WAL record %d was discarded", v.Seq)
	case dispatch.RecordHeld:
		return violate("INV-02", "WAL record %d matches no topic: %v", v.Seq, v.Err)
	case dispatch.DispatchFailed:
		return violate("INV-02", "%v: %d records were not committed: %v", v.Key, v.Records, v.Err)
	case event.CleanMarkIgnored:
		return violate("INV-10", "the clean-shutdown marker is corrupt: %v", v.Err)
	}
	return nil
}
