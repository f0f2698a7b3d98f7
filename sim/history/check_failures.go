package history

import "slices"

// This file has the rules about failures: that they are counted, and that the last one ends a
// copy's deliveries. They rest on the same consumer state as acks, and so have the same waivers.

// checkFailures checks the deliveries of a copy against the failures that came before them.
func (c *checker) checkFailures(k *storedCopy) {
	for _, l := range k.leases {
		d := l.delivery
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
