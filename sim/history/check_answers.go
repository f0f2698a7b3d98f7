package history

import (
	"slices"
	"time"
)

// This file judges what searches have said about a message against what clients did to it (MSG-10,
// MSG-11). No fault lets a search report an ending that has not happened.

// checkAnswers checks each [Find].
func (c *checker) checkAnswers() {
	removals := map[string]bool{} // even a refused one may leave a doubt, if a fault interrupts it
	sharing := map[string]int{}   // how many produces have each ID
	for i := range c.Calls {
		switch call := &c.Calls[i]; {
		case call.Op == Remove:
			removals[call.Message] = true
		case call.Op == Produce && call.ID != "":
			sharing[call.ID]++
		}
	}
	for _, m := range c.messages {
		for _, find := range m.finds {
			a := answer{c, c.topics[find.Topic], m, find}
			switch find.State {
			case Finished:
				a.require(a.ackedFrom() <= find.End, "was called finished, although no worker had acked it")
			case Deleted:
				a.require(a.mayBeRemoved(), "was called deleted, although nobody had deleted it")
			case Dead:
				a.require(a.mayHaveDied(), "was called dead, although it cannot have died")
				a.checkNotReturned()
			case Open:
				a.checkNotAcked()
			case Absent:
				a.checkNotOpen(sharing)
			case Untold:
				a.checkUntold(removals[m.name])
			}
		}
	}
}

// answer is what one search has said about one message.
type answer struct {
	*checker
	topic   *topic
	message *message
	find    *Call
}

func (a answer) claim() *claim {
	return &claim{
		promise: RightAnswers, topic: a.topic, partition: anyPartition, message: a.message,
		from: a.message.sent, to: a.message.sent,
	}
}

// require counts a claim that has no waiver.
func (a answer) require(isKept bool, otherwise string) {
	if a.violates(a.claim(), a.find.End, !isKept) {
		a.report(a.claim(), "MSG-10", a.find.End, "%s", otherwise)
	}
}

// requireUnless counts a claim that the waivers of another promise apply to, with the ruling r.
func (a answer) requireUnless(r ruling, isKept bool, otherwise string) {
	if a.count(a.claim(), r, a.find.End+1, !isKept); !isKept && r.void > a.find.End {
		a.report(a.claim(), "MSG-11", a.find.End, "%s", otherwise)
	}
}

// leases returns the message's leases in the searched topic.
func (a answer) leases() (leases []*lease) {
	for _, k := range a.message.copies {
		if k.topic == a.topic {
			leases = append(leases, k.leases...)
		}
	}
	return leases
}

// ackedFrom returns the time from which the message may have been acked or handed on, or Never.
func (a answer) ackedFrom() time.Duration {
	from := Never
	for _, l := range a.leases() {
		from = min(from, l.copy.settled)
	}
	for _, p := range a.message.produces {
		from = min(from, a.handedOnFrom(a.topic, a.message, p))
	}
	return from
}

// earlierAck returns an ack of l that was confirmed before the search began, or nil.
func (a answer) earlierAck(l *lease) *Call {
	for _, call := range l.calls {
		if call.hasSettled() && call.End < a.find.Start {
			return call
		}
	}
	return nil
}

// actions counts the operators' calls in the searched topic that may have had an effect in time.
func (a answer) actions(op Op) (n int) {
	for _, call := range a.message.actions {
		if call.Op == op && call.Topic == a.topic.name && call.Start <= a.find.End {
			n++
		}
	}
	return n
}

func (a answer) mayBeRemoved() bool { return a.actions(Remove) > 0 }

func (a answer) mayHaveDied() bool {
	return a.message.mayDieFrom(a.topic) <= a.find.End || a.mayHaveFailedForGood()
}

// mayHaveFailedForGood reports whether the message may have used up its deliveries.
func (a answer) mayHaveFailedForGood() bool {
	failures := a.unseenFailures(a.topic, a.message.sent, a.find.End)
	for _, l := range a.leases() {
		failures += a.mostFailures(l, a.find.End)
	}
	last := a.topic.lastDelivery()
	return last > 0 && failures >= last
}

// checkNotReturned checks that a dead job has had fewer redrives than deaths. A fault can double a
// dead letter, and so it claims nothing after one.
func (a answer) checkNotReturned() {
	deaths, returns := a.actions(DeadLetter), 0
	for _, l := range a.leases() {
		for _, call := range l.calls {
			if call.Op == Reject && call.Outcome != Gone && call.Start <= a.find.End {
				deaths++
			}
		}
	}
	for _, call := range a.message.actions {
		if call.Op == Redrive && call.Outcome == OK && call.End < a.find.Start {
			returns++
		}
	}
	mayDouble := func(f Fault) bool {
		isBrief := f.Kind == Stall && f.End-f.Start < longStall && len(f.Partitions) == 0
		return !isBrief && f.Start <= a.find.End && f.End+remeasuredAfter >= a.message.sent
	}
	switch {
	case returns == 0:
	case a.mayHaveFailedForGood() || slices.ContainsFunc(a.Faults, mayDouble):
		a.skip(RightAnswers, lacksFate)
	default:
		a.require(returns < deaths, "was called dead, although it had been redriven")
	}
}

// checkNotAcked checks that the stored copy which the search has called open had not been acked.
func (a answer) checkNotAcked() {
	r, isAcked := ruling{void: Never}, false
	for _, l := range a.leases() {
		isNamed := l.delivery.Partition == a.find.Partition && l.delivery.Offset == a.find.Offset
		if ack := a.earlierAck(l); isNamed && ack != nil {
			r, isAcked = a.rule(l.claim(AckStays, ack)), true
		}
	}
	a.requireUnless(r, !isAcked, "was called open after its ack")
}

// checkNotOpen checks that a search without gaps has not missed a message that was open throughout.
// It leaves out one that may have been dropped as a duplicate.
func (a answer) checkNotOpen(sharing map[string]int) {
	for _, p := range a.message.produces {
		switch {
		case p.Outcome != OK || p.End >= a.find.Start || p.Topic != a.topic.name:
			continue
		case a.find.Partial:
			a.skip(RightAnswers, lacksSearch)
		case sharing[p.ID] > 1:
			a.skip(RightAnswers, lacksFate)
		default:
			mayHaveLeft := a.ackedFrom() <= a.find.End || a.mayBeRemoved() || a.mayHaveDied()
			a.requireUnless(a.mayBeLost(a.topic, a.message, p), mayHaveLeft,
				"was open, but a search that reported no gap has not found it")
		}
		return
	}
}

// checkUntold checks that a search knows of an ordinary ack. The guarantees list when it may not.
func (a answer) checkUntold(mayBeRemoved bool) {
	isAcked := slices.ContainsFunc(a.leases(), func(l *lease) bool { return a.earlierAck(l) != nil })
	mayBeGone := slices.ContainsFunc(a.topic.during(a.message.sent, a.find.End), func(v Topic) bool {
		return v.DeleteAcked || (v.Retention > 0 && a.message.sent+v.Retention <= a.find.End)
	})
	switch {
	case a.find.Partial:
		a.skip(RightAnswers, lacksSearch)
	case !isAcked || mayBeRemoved || mayBeGone || a.mayBeDamagedBy(a.find.End) || a.mayHaveDied():
		a.skip(RightAnswers, lacksFate)
	default:
		a.require(false, "was called unknown, although a worker had acked it")
	}
}
