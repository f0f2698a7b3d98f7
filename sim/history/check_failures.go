package history

import (
	"cmp"
	"slices"
	"time"
)

// This file has the rules about failures: that they are counted, that nothing else is, and that the
// last one ends a copy's deliveries. They rest on the same consumer state as acks, and so have the
// same waivers.

// checkFailures checks the deliveries of a copy against the failures that came before them.
func (c *checker) checkFailures(k *storedCopy) {
	c.checkDeath(k)
	for i, l := range k.leases {
		d := l.delivery
		if d.Count > 1 && !c.mayHaveFailedBy(k, d.Count-1, l, i) {
			c.report(l.claim(AckStays, d), "RTY-08", d.End,
				"had the delivery count %d, although it cannot have failed so often", d.Count)
			return
		}
		if limit := k.deliveryLimit(d); limit > 0 && d.Count > limit {
			c.report(l.claim(AckStays, d), "RTY-09", d.End, "had the delivery count %d, although its topic allows %d",
				d.Count, limit)
			return
		}
		for _, call := range l.calls {
			// A plain topic counts nothing.
			if d.Count > 0 && call.Outcome == OK && (call.Op == Nack || call.Op == Reject) &&
				!l.mayForgive(call) {
				c.checkFailureStays(l, call)
			}
		}
	}
}

// mayForgive reports whether call is a nack that reports a crash in what may be a last delivery.
// Unless that delivery was isolated, which a history does not show, the nack is no failure and is
// followed by no backoff (RTY-09).
func (l *lease) mayForgive(call *Call) bool {
	isLast := func(t Topic) bool { return t.MaxDeliveries >= 2 && l.delivery.Count >= t.MaxDeliveries }
	return call.Crashed && slices.ContainsFunc(l.copy.topic.during(l.granted, call.latestEffect()), isLast)
}

// checkFailureStays checks the first delivery that has certainly followed a nack or a rejection.
// checkCounts sees to it that the later ones know as much.
func (c *checker) checkFailureStays(l *lease, failure *Call) {
	k := l.copy
	after := k.leaseAfter(failure)
	if after == nil {
		return
	}
	next := after.delivery
	limit := k.deliveryLimit(next)
	died := limit > 0 && (failure.Op == Reject || l.delivery.Count >= limit)
	if !died && next.Count > l.delivery.Count {
		return
	}
	switch claim := l.claim(AckStays, failure); {
	case c.rule(claim).void <= next.End:
	case died:
		c.report(claim, "RTY-09", next.End, "was delivered again after the %s that made it a dead letter", failure.Op)
	default:
		c.report(claim, "RTY-08", next.End, "had the delivery count %d after a %s of delivery %d",
			next.Count, failure.Op, l.delivery.Count)
	}
}

// deliveryLimit returns the max_deliveries that has held for k up to its delivery d. It returns 0
// if there is none, or if an edit or an operator may have spared the message.
func (k *storedCopy) deliveryLimit(d *Call) int {
	if slices.ContainsFunc(k.message.actions, func(a *Call) bool { return a.Op == Run && a.Start <= d.End }) {
		return 0
	}
	versions := k.topic.during(min(k.message.sent, d.Start), d.End)
	for i := range versions {
		if versions[i].DeadLetterTopic == "" || versions[i].MaxDeliveries != versions[0].MaxDeliveries {
			return 0
		}
	}
	return versions[0].MaxDeliveries
}

// checkDeath checks that a copy in a dead-letter topic has had a cause to get there.
func (c *checker) checkDeath(letter *storedCopy) {
	m, first := letter.message, letter.leases[0]
	var source *topic
	for _, p := range m.produces {
		t := c.topics[p.Topic]
		// It may also have come directly, through a child, or by way of a third topic.
		isOnlyWay := t != letter.topic && len(t.reach) == 2 && slices.Contains(t.letters, letter.topic)
		if !isOnlyWay || source != nil && source != t {
			return
		}
		source = t
	}
	if source == nil || len(m.actions) > 0 {
		return
	}
	limit := source.lastDelivery()
	if 1+c.unseenFailures(source, m.sent, first.delivery.End) > limit {
		return
	}
	isRejection := func(call *Call) bool { return call.Op == Reject && call.Outcome != Gone }
	for _, k := range m.copies {
		if k.topic != source {
			continue
		}
		isRejected := func(l *lease) bool { return slices.ContainsFunc(l.calls, isRejection) }
		if slices.ContainsFunc(k.leases, isRejected) || c.mayHaveFailedBy(k, limit, first, len(k.leases)) {
			return
		}
	}
	c.report(first.claim(AckStays, first.delivery), "RTY-09", first.delivery.End,
		"became a dead letter, although it was not rejected, and cannot have failed %d times in %s", limit, source.name)
}

// mayHaveFailedBy reports whether k may have failed n times before next was granted. The lease
// before next is most likely k.leases[at-1], so the search begins there.
func (c *checker) mayHaveFailedBy(k *storedCopy, n int, next *lease, at int) bool {
	by := next.delivery.End
	for i := range k.leases {
		l := k.leases[(at-1-i+len(k.leases))%len(k.leases)]
		if l == next || l.granted > by {
			continue
		}
		failures := max(l.delivery.Count, 1) - 1 + c.mostFailures(l, by)
		if failures >= n || failures+c.unseenFailures(k.topic, l.granted, by) >= n {
			return true
		}
	}
	return c.unseenFailures(k.topic, k.message.sent, by) >= n
}

// unseenFailures returns how often a message of t may have failed between two times, in deliveries
// that the history lacks.
func (c *checker) unseenFailures(t *topic, from, to time.Duration) (n int) {
	if c.Complete {
		for _, call := range t.consumes {
			// A server's lease cannot fail unless its response was sent (RTY-16). An embedded
			// consume takes no lease after its End, because it ends with its process.
			if call.Outcome == Unknown && call.Embedded && call.Start <= to && from <= call.End {
				n++
			}
		}
		return n
	}
	// Each takes a whole lease, unless a clock cuts that short.
	shortest := t.leaseLengths().shortest
	if slices.ContainsFunc(c.faultsBesideStalls(), func(f *Fault) bool { return f.Kind == Clock && f.Start <= to }) {
		shortest = time.Millisecond
	}
	return int(min((to-from)/max(shortest-drift(shortest), time.Millisecond), 1<<30))
}

// mostFailures returns how many failures l may have added by the given time.
func (c *checker) mostFailures(l *lease, by time.Duration) (n int) {
	var ended *Call
	for _, call := range l.calls {
		switch {
		case call.Outcome == Gone || call.Start > by:
		case call.Op == ChangeVisibility: // it may revive the lease, which then expires again
			n++
		case call.Op == Nack || call.Op == Reject:
			return n + 1 + l.revivals(call)
		case call.Outcome == OK && call.endsLease() && !call.usesReceipt():
			ended = cmp.Or(ended, call)
		}
	}
	if ended != nil && c.rule(l.claim(LeaseEnds, ended)).void > by || n == 0 && c.isSparedByOutage(l, by) {
		return n
	}
	return n + 1
}

// revivals counts the changes of visibility with l's receipt that follow call.
func (l *lease) revivals(call *Call) (n int) {
	for _, later := range l.calls[slices.Index(l.calls, call):] {
		if later.Op == ChangeVisibility {
			n++
		}
	}
	return n
}

// isSparedByOutage reports whether the expiry of l is certainly no failure, because its partition
// went out of service while it was live. That spares a durable lease only if it runs out before the
// outage ends, and any other unless it is extended afterwards.
func (c *checker) isSparedByOutage(l *lease, by time.Duration) bool {
	d := l.delivery
	shortest, longest := cmp.Or(d.Visibility, l.shortest), cmp.Or(d.Visibility, l.longest)
	expires, extended := l.granted+shortest, beginning // at the earliest, and at the latest
	for _, call := range l.calls {
		if call.Op == Extend && call.Outcome != Gone {
			expires = min(expires, call.Start+cmp.Or(call.Visibility, shortest))
			longest, extended = max(longest, call.Visibility), max(extended, call.Start)
		}
	}
	expires -= drift(longest)
	isDurable := func(v Topic) bool { return v.Kind.rank() >= DurableLeases.rank() }
	mayBeDurable := slices.ContainsFunc(l.copy.topic.during(l.granted, by), isDurable)

	here := Partition{d.Topic, d.Partition}
	var outage *Fault
	var steps time.Duration
	var left *Fault // the last move before l: its source may go down before it has let go
	for _, f := range c.faultsBesideStalls() {
		switch {
		case f.End < l.granted && f.Kind == Move && slices.Contains(f.Partitions, here):
			left = f
		case f.Kind == Outage && left != nil && f.Node == left.Node:
		case f.Start > by || f.End < l.granted:
		case f.Kind == Clock:
			steps = min(steps+cmp.Or(f.By.Abs(), Never), Never)
		case f.Kind == Move && slices.Contains(f.Partitions, here):
			return false // it may have been served elsewhere
		case f.Kind == Outage && outage == nil && f.Start > max(d.End, extended) && slices.Contains(f.Partitions, here):
			outage = f
		}
	}
	if outage == nil || outage.Start+steps >= expires || c.mayRestoreBy(by) {
		return false
	}
	return !mayBeDurable || outage.Start+longest+drift(longest)+steps < outage.End
}
