package torture

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"narad/client"
)

// These rules check the deliveries of tracked topics. None relies on the order in which clients
// recorded them, which a slow client can change.

type (
	// lostConsume is a consume that may have leased a message without its client learning so.
	lostConsume struct {
		topic     string
		call, ret time.Duration
	}
	redriveOp struct {
		call, ret time.Duration
		outcome   outcome
		moved     int
	}
)

// retries checks the delivery counts of one copy.
func (c *checker) retries(leases []*lease) {
	for _, l := range leases {
		d := l.delivery
		if d.count == 0 {
			continue
		}
		leases := leasesOf(leases, d.message)
		if d.copy.topic == QueueTopic { // it has no limit
			c.receiveCounts(leases, d)
			continue
		}
		if d.count > maxDeliveries && d.copy.topic != DeadLetterTopic {
			c.violation("RTY-09: %v has delivery count %d, above the limit of %d",
				d.copy, d.count, maxDeliveries)
		}
		if d.count > 1 && !c.mayHaveFailed(leases, d.count-1, d.ret) && !c.countedApart(leases, d) &&
			!c.evidence.diverged(leases, "count too high") {
			c.violation("RTY-08: %v has delivery count %d at %v, but cannot have failed so often:%s",
				d.copy, d.count, d.ret, describeLeases(leases))
		}
		for _, other := range leases {
			if other != l && other.delivery.count > 0 {
				c.follows(other, d)
			}
		}
	}
}

// countedApart reports whether d's count is possible without the leases that another leader can
// have granted at the same time. A deposed leader goes on counting expiries that its successor
// never learns of, so the successor's lower count says nothing about d.
func (c *checker) countedApart(leases []*lease, d *delivery) bool {
	var cause string
	own := slices.DeleteFunc(slices.Clone(leases), func(l *lease) bool {
		if l.delivery == d {
			return false
		}
		split := c.evidence.deposesDuring(l.delivery, d)
		cause = cmp.Or(cause, split)
		return split != ""
	})
	return cause != "" && c.mayHaveFailed(own, d.count-1, d.ret) &&
		c.evidence.waive("counted by two leaders", cause)
}

// describeLeases lists deliveries with their settles. A run on real processes cannot be replayed,
// so its violation must carry the evidence.
func describeLeases(leases []*lease) (text string) {
	for _, l := range leases {
		d := l.delivery
		text += fmt.Sprintf("\n    count %d, from %v to %v", d.count, d.call, d.ret)
		for _, s := range l.settles {
			text += fmt.Sprintf("; %s from %v to %v: %s",
				verbNames[s.verb], s.call, s.ret, outcomeNames[s.outcome])
		}
	}
	return text
}

// leasesOf returns the leases of a message. An offset holds several only after a divergence.
func leasesOf(leases []*lease, message int) []*lease {
	return slices.DeleteFunc(slices.Clone(leases), func(l *lease) bool {
		return l.delivery.message != message
	})
}

// follows checks that d reflects the failure of another lease of its copy, if that came first.
func (c *checker) follows(l *lease, d *delivery) {
	p := l.delivery
	undisturbed := !c.disturbed(d.copy, min(p.call, d.call), max(p.ret, d.ret))
	repeats := undisturbed && d.count == p.count && p.handle < d.handle
	if repeats && !c.mayBeUncounted(l) && !c.mayBeUncounted(c.leases[d.handle]) {
		c.violation("RTY-08: %v has delivery count %d at both %v and %v", d.copy, d.count, p.ret, d.ret)
	}
	for _, s := range l.settles {
		// Without a fault, a higher count shows the order even if the requests overlap.
		later := d.call >= s.ret || (undisturbed && d.count > p.count)
		failed := s.verb.fails() && s.outcome == ok
		if !later || !failed {
			continue
		}
		switch {
		case s.verb == reject:
			c.redelivered(s, d, "RTY-09", "rejected")
		case d.count <= p.count:
			c.redelivered(s, d, "RTY-08", fmt.Sprintf("count %d follows count %d: nacked",
				d.count, p.count))
		}
	}
}

func (l *lease) released() bool {
	return slices.ContainsFunc(l.settles, func(s *settleOp) bool {
		return s.verb == release && s.outcome == ok
	})
}

// mayBeUncounted reports whether a lease can have ended without a failure on an undisturbed
// partition: it was released, its owner was frozen, or a fault kept its owner from learning that
// the response had been sent (RTY-08).
func (c *checker) mayBeUncounted(l *lease) bool {
	for _, s := range l.settles {
		switch {
		case s.verb == release && s.outcome != refused:
			return true
		case s.verb != extend && s.outcome == ok:
			return false
		}
	}
	d := l.delivery
	from, to := d.call, d.ret+time.Second
	if c.evidence != nil {
		cause := cmp.Or(c.evidence.find(^SkewsClock, from, to, anywhere), c.freezeDuring(l))
		return c.evidence.waive("expiry not counted", cause)
	}
	return d.process < len(c.deaths) && c.deaths[d.process].stopped > c.visibility/2
}

// expiryLatency is how long an owner may take to notice an expiry: one round of its ledger timer.
// If it freezes before that, it cannot tell whether the lease ended before the freeze (RTY-08).
const expiryLatency = 100 * time.Millisecond

// freezeDuring returns a fault that froze a lease's owner before it had to notice the expiry. It
// returns "" if there is none.
func (c *checker) freezeDuring(l *lease) string {
	d, renewed := l.delivery, l.delivery.ret
	for _, s := range l.settles {
		if s.verb == extend && s.outcome != refused {
			renewed = max(renewed, s.ret)
		}
	}
	onOwner := func(f *Fault) bool { return f.hits(d.copy) }
	return c.evidence.find(Freezes, d.call, renewed+c.visibility+expiryLatency, onOwner)
}

// mayHaveFailed reports whether a copy can have failed n times by the given time. It starts from
// the highest delivery count that leaves a failure to explain.
func (c *checker) mayHaveFailed(leases []*lease, n int, by time.Duration) bool {
	d, highest, possible := leases[0].delivery, 0, 0
	for _, l := range leases {
		count := max(l.delivery.count, 1) // 0 before the topic became tracked
		if count > n || count < highest || l.delivery.call > by {
			continue
		}
		if count > highest {
			highest, possible = count, 0
		}
		possible = max(possible, count-1+c.failuresFrom(l, by))
	}
	if highest == 0 {
		possible = c.expiries(d.copy.topic, 0, c.sentAt[d.message], by)
	}
	return possible >= n
}

// failuresFrom returns the most failures that a lease and unseen later ones can have caused.
func (c *checker) failuresFrom(l *lease, by time.Duration) int {
	d := l.delivery
	switch {
	case l.acked() && !c.disturbed(d.copy, d.call, by):
		return 0
	case l.acked(), l.released():
		return c.expiries(d.copy.topic, 0, d.call, by)
	case slices.ContainsFunc(l.settles, func(s *settleOp) bool {
		return s.verb.fails() && s.outcome != refused && s.call <= by
	}):
		return 1 + c.expiries(d.copy.topic, 0, d.call, by)
	case d.process < len(c.deaths) && c.deaths[d.process].over < d.call+c.visibility:
		return c.expiries(d.copy.topic, 0, d.call, by) // a restart ended it
	}
	return c.expiries(d.copy.topic, 1, d.call, by)
}

// expiries returns how many leases of one copy can have expired in an interval, given the number
// that clients saw. Each takes a visibility timeout, and each unseen one a lost response.
func (c *checker) expiries(topic string, seen int, from, to time.Duration) int {
	limit := int((to - from) / c.visibility)
	if c.evidence.losesResponses(from, to) {
		return limit
	}
	// A server may still serve a consume after its client has left.
	first, _ := slices.BinarySearchFunc(c.lostConsumes, from-c.visibility,
		func(l lostConsume, at time.Duration) int {
			return cmp.Compare(l.ret, at)
		})
	for rest := c.lostConsumes[first:]; len(rest) > 0 && seen < limit; rest = rest[1:] {
		if rest[0].topic == topic && rest[0].call <= to {
			seen++
		}
	}
	return min(seen, limit)
}

// disturbed reports whether a fault in an interval may have ended a copy's lease or undone a
// change.
func (c *checker) disturbed(copy copyID, from, to time.Duration) bool {
	if c.evidence != nil {
		hits := func(f *Fault) bool { return f.hits(copy) }
		return c.evidence.first(EndsLeases|UndoesAcks|Diverges, from, to, hits) != nil
	}
	return slices.ContainsFunc(c.deaths, func(d death) bool { return d.over >= from && d.at <= to })
}

func mayBeRejected(leases []*lease, by time.Duration) bool {
	return slices.ContainsFunc(leases, func(l *lease) bool {
		return slices.ContainsFunc(l.settles, func(s *settleOp) bool {
			return s.verb == reject && s.outcome != refused && s.call <= by
		})
	})
}

// mayHaveDied reports whether a copy in a source topic can have become a dead letter by a time.
func (c *checker) mayHaveDied(leases []*lease, by time.Duration) bool {
	return c.hasLimit[leases[0].delivery.copy.topic] &&
		(mayBeRejected(leases, by) || c.mayHaveFailed(leases, maxDeliveries, by))
}

// mayBeRedriven reports whether a redrive can have seen a dead letter of one of the copies.
func (c *checker) mayBeRedriven(message int, copies []copyID) bool {
	return slices.ContainsFunc(c.redrives, func(op redriveOp) bool {
		if op.outcome == unknown {
			op.ret = math.MaxInt64 / 2
		} else if op.moved == 0 {
			return false
		}
		return slices.ContainsFunc(copies, func(copy copyID) bool {
			return c.mayHaveDied(leasesOf(c.byCopy[copy], message), op.ret)
		})
	})
}

// deadLetters checks that a message's dead letters have a cause (RTY-09).
func (c *checker) deadLetters(message int, sources, letters []copyID) {
	var seen time.Duration
	for _, letter := range letters {
		d := leasesOf(c.byCopy[letter], message)[0].delivery
		seen = max(seen, d.ret)
		if !c.explainsDeath(d.dead, message, sources, d.ret) {
			c.violation("RTY-09: message %d was dead-lettered to %v as %+v, but the history has no such failures",
				message, letter, d.dead)
		}
	}
	died := 0
	for _, source := range sources {
		if c.mayHaveDied(leasesOf(c.byCopy[source], message), seen) {
			died++
		}
	}
	extra := len(letters) - max(died, 1)
	if extra > 0 && !c.mayBeForwardedAgain(message, extra, sources, letters, seen) {
		c.violation("RTY-09: message %d died at most %d times, but has the dead letters %v",
			message, died, letters)
	}
}

func (c *checker) explainsDeath(
	note *client.DeadLetter, message int, sources []copyID, by time.Duration,
) bool {
	if note == nil {
		return false
	}
	exhausted := note.Reason == "max_deliveries" && note.Failures == maxDeliveries
	if len(sources) == 0 {
		return exhausted && c.expiries(note.Topic, 0, c.sentAt[message], by) >= maxDeliveries
	}
	return slices.ContainsFunc(sources, func(source copyID) bool {
		leases := leasesOf(c.byCopy[source], message)
		if exhausted {
			return c.mayHaveFailed(leases, maxDeliveries, by)
		}
		return note.Reason == "rejected" && mayBeRejected(leases, by)
	})
}

// mayBeForwardedAgain reports whether a crash, a failed append or a move explains a second dead
// letter. On its way a dead letter can also be stored twice, like any message.
func (c *checker) mayBeForwardedAgain(
	message, extra int, sources, letters []copyID, seen time.Duration,
) bool {
	sent := c.sentAt[message]
	if c.evidence != nil {
		return c.evidence.explainsLetters(sent, seen, extra, sources, letters)
	}
	return slices.ContainsFunc(c.deaths, func(d death) bool {
		killed := !d.graceful && d.at <= seen
		diskFailed := d.diskFailed && d.at-d.stopped <= seen
		return d.over >= sent && (killed || diskFailed)
	})
}

// endsOnce checks a message that may have been redriven. Clients cannot tell which copy led to
// which, but each passes the message on to one other, so only the last one can be acked.
func (c *checker) endsOnce(message int, copies []copyID) {
	var acked []copyID
	var seen time.Duration
	var returned [][2]*delivery // the first and the acked delivery of copies that may have died
	for _, copy := range copies {
		leases := leasesOf(c.byCopy[copy], message)
		seen = max(seen, leases[0].delivery.ret)
		i := slices.IndexFunc(leases, (*lease).acked)
		if i < 0 {
			continue
		}
		acked = append(acked, copy)
		if last := leases[i].delivery; copy.topic == DeadLetterTopic {
			seen = max(seen, last.ret) // a redrive may have passed it on and failed to ack it
		} else if c.mayHaveDied(leases, last.ret) {
			returned = append(returned, [2]*delivery{leases[0].delivery, last})
		}
	}
	revived := func(d [2]*delivery) bool { return c.evidence.explainsRevival(d[0], d[1]) }
	if len(acked) > 1 && !c.evidence.explainsRedriven(c.sentAt[message], seen) &&
		!slices.ContainsFunc(returned, revived) {
		c.violation("message %d was redriven, and then acked %d times: %v", message, len(acked), acked)
	}
}
