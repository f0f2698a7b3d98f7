package dispatch

import (
	"errors"
	"time"

	"narad/env"
)

// RerouteAfter is how long a partition must fail before its messages go to a sibling (TIM-07).
const RerouteAfter = 3 * time.Second

const (
	// probeEvery is the interval between the empty commits that probe a failing partition.
	probeEvery = time.Second
	// probation is how long probes must succeed before an outage ends without a real commit.
	probation = 5 * time.Second
)

// outage is the state of a partition whose last commit failed. Dispatcher.mu guards it.
//
//	         failure       one after 3 s        a probe succeeds
//	healthy ────────► failing ───────► unavailable ──────────────► on probation
//	   ▲                 │                  ▲───────── failure ─────────┤
//	   └─────────────────┴──────────── a commit succeeds ───────────────┘
//
// A successful probe does not end the outage, because an empty commit does not touch the disk.
type outage struct {
	since    env.Instant // when the first failed attempt began
	failedAt env.Instant // when the last one ended
	why      error
	probedAt env.Instant // first successful probe since the last failure, or env.Forever
	// doubtBelow bounds the sequence numbers that the partition may have stored unconfirmed.
	doubtBelow uint64
}

// fail records a failed commit or probe, which ends any probation.
func (o *outage) fail(now env.Instant, why error) {
	o.failedAt = now
	o.why = why
	o.probedAt = env.Forever
}

// onProbation reports whether a probe has succeeded since the last failure.
func (o *outage) onProbation() bool { return o.probedAt != env.Forever }

// hasLasted reports whether the partition was still failing RerouteAfter into the outage. Time
// alone does not count, since the next attempt may succeed.
func (o *outage) hasLasted() bool {
	return o.failedAt >= o.since.Add(RerouteAfter)
}

// noteFailure starts or extends an outage. It returns nil if the error does not justify a reroute
// or the partition has no siblings. d.mu must be held.
func (d *Dispatcher) noteFailure(at Address, began env.Instant, why error) *outage {
	if errors.Is(why, ErrLater) || !d.hasSiblings(at) {
		return nil
	}
	o := d.outages[at]
	if o == nil {
		o = &outage{since: began, doubtBelow: max(d.startSeq, d.doubtBelow)}
		d.outages[at] = o
		d.tasks.Go("probe", func() { d.probe(at, o) })
	}
	o.fail(d.now(), why)
	return o
}

// endOutage marks a partition as healthy. d.mu must be held.
func (d *Dispatcher) endOutage(at Address) { delete(d.outages, at) }

// hasSiblings reports whether the topic has other partitions. d.mu must be held.
func (d *Dispatcher) hasSiblings(at Address) bool {
	n := d.opts.Router.Partitions(at)
	return n > 1 && at.Partition < n
}

// isUnavailable reports whether dest's messages should be rerouted (WAL-21). d.mu must be held.
func (d *Dispatcher) isUnavailable(dest Destination) bool {
	o := d.outages[dest.Address()]
	if dest.Reach() == Dead {
		return true
	}
	return o != nil && !o.onProbation() && o.hasLasted()
}

// isLive reports whether dest may receive rerouted messages (WAL-22). d.mu must be held.
func (d *Dispatcher) isLive(dest Destination) bool {
	o := d.outages[dest.Address()]
	q := d.queues[dest]
	reach := dest.Reach()

	reachable := reach == Here || reach == Remote
	failing := o != nil && !o.onProbation()
	stalled := q != nil && (q.hung || q.postponed)
	return reachable && !failing && !stalled
}

// choose returns the next live sibling if home is unavailable and has one, and otherwise home. d.mu
// must be held.
func (d *Dispatcher) choose(home Destination) Destination {
	if !d.isUnavailable(home) {
		return home
	}
	at := home.Address()
	n := d.opts.Router.Partitions(at)
	for range n - 1 {
		at.Partition = (at.Partition + 1) % n
		if sibling, err := d.route(at); err == nil && d.isLive(sibling) {
			return sibling
		}
	}
	return home
}

// probe runs for the duration of an outage. It sends empty commits, so that no message has to wait
// for the response.
func (d *Dispatcher) probe(at Address, o *outage) {
	// The first reroute comes before the first probe.
	next := o.since.Add(RerouteAfter + probeEvery)
	for !d.halted.WaitUntil(next) {
		dest := d.toProbe(at, o)
		if dest == nil {
			return
		}
		_, err := d.traced(dest).Commit(nil)
		d.noteProbe(dest, o, err)
		next = d.now().Add(probeEvery)
	}
}

// noteProbe records the result of a probe in its outage.
func (d *Dispatcher) noteProbe(dest Destination, o *outage, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil && d.hasOverdueCall(dest) {
		err = errSilent // the probe needs no disk, so it proves nothing while a commit hangs
	}
	if err == nil {
		o.probedAt = min(o.probedAt, d.now())
	} else {
		o.fail(d.now(), err)
	}
}

// toProbe returns the destination of an outage, or nil when the outage is over.
func (d *Dispatcher) toProbe(at Address, o *outage) Destination {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.outages[at] != o {
		return nil
	}
	dest, err := d.route(at)
	if err != nil || d.now() >= o.probedAt.Add(probation) {
		// The partition is gone, or has passed its probation. But probes carry no records, so those
		// that it may have stored can still be waiting for their retry.
		d.doubtBelow = max(d.doubtBelow, o.doubtBelow)
		d.endOutage(at)
		return nil
	}
	return dest
}
