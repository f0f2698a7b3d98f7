package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// This file has the model of one stored copy, which is waiting, leased or settled:
//
//	deliver                waiting and due, or leased and expired → leased
//	ack                    leased with that handle → settled
//	nack, release, reject  leased with that handle → waiting, for its backoff
//	extend                 leased with that handle → leased, for a new length
//	any of these, gone     not certainly leased with that handle; no change
//	delete                 any state → settled
//	change-visibility      not settled → waiting, for that time
//
// Each state remembers from when a waiver may have undone the call that led to it. From then on it
// forbids no delivery.

type phase uint8

const (
	waiting phase = iota
	leased
	settled
)

// copyState is a state of the model.
type copyState struct {
	phase phase
	by    *step  // the call that led to it, or nil at first
	lease *lease // the one whose handle works, or nil
	// anyHandle is set after a change of visibility, which may keep or revive any lease.
	anyHandle bool
	// The copy is hidden at least until then, unless a waiver allows it earlier.
	until, void time.Duration
}

// freeFrom returns the earliest time at which the copy may be delivered.
func (s *copyState) freeFrom() time.Duration { return min(s.until, s.void) }

// step is a call on a copy, with all that the model needs to know about it. Porcupine has no clock,
// so that includes the times.
type step struct {
	*Call
	lease *lease
	// claim is what it entitles its client to if it succeeds, and void the ruling on that.
	claim *claim
	void  time.Duration
	// mayBeStale is set if a waiver lets it succeed although its lease has ended.
	mayBeStale bool
}

// next appends the states that may follow s if the call has had its outcome.
func (st *step) next(states []copyState, s copyState) []copyState {
	if st.Outcome == Unknown {
		states = append(states, s)
	}
	after := copyState{by: st, until: st.claim.deadline(), void: st.void}

	switch st.Op {
	case Deliver:
		if st.End < s.freeFrom() {
			return states
		}
		// It cannot have been granted before the copy was free.
		after.until += max(s.freeFrom()-st.claim.from, 0)
		after.phase, after.lease = leased, st.lease
		return append(states, after)

	case Delete, ChangeVisibility:
		switch {
		case st.Outcome == Gone && !st.isSettledIfGone():
			return append(states, s)
		case st.Op == Delete || st.Outcome == Gone:
			if s.phase == settled && s.void >= st.void {
				return append(states, s)
			}
			after.phase, after.until = settled, Never
		case s.phase == settled && st.latestEffect() < s.void:
			return states
		case s.phase == leased && s.lease == st.lease && st.End < s.freeFrom() && st.Visibility > 0:
			after.phase, after.lease = leased, s.lease
		default:
			after.anyHandle = st.Visibility > 0
		}
		return append(states, after)
	}

	holds := s.lease == st.lease || s.anyHandle
	switch {
	case st.Outcome == Gone && s.phase == leased && holds && st.End < s.freeFrom():
		return states
	case st.Outcome == Gone:
		return append(states, s)
	case !holds && (!st.mayBeStale || st.Outcome == Unknown):
		return states
	case !holds: // a deposed leader has taken it, and its successor knows nothing of that
		states = append(states, s)
	}
	switch st.Op {
	case Ack:
		after.phase, after.until = settled, Never
	case Extend:
		after.phase, after.lease = leased, st.lease
	}
	return append(states, after)
}

// isSettledIfGone reports whether a receipt's Gone shows that the copy is settled. A copy that is
// on its way to the dead-letter topic is gone too, but may return.
func (st *step) isSettledIfGone() bool { return st.lease.copy.topic.lastDelivery() == 0 }

var initialCopy = copyState{until: beginning, void: Never}

var copyModel = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{initialCopy} },
	Step: func(state, input, _ any) (next []any) {
		for _, s := range input.(*step).next(nil, state.(copyState)) {
			next = append(next, s)
		}
		return next
	},
	Equal:             func(a, b any) bool { return a == b },
	DescribeOperation: func(input, _ any) string { return input.(*step).describe() },
	DescribeState: func(state any) string {
		s := state.(copyState)
		if s.phase == settled || s.by == nil {
			return [...]string{waiting: "waiting", settled: "settled"}[s.phase]
		}
		return fmt.Sprintf("%s until %v", [...]string{waiting: "waiting", leased: "leased"}[s.phase], s.until)
	},
}).ToModel()

// checkCopy checks that the calls on a copy are linearizable, and counts their claims.
func (c *checker) checkCopy(k *storedCopy) {
	var steps []*step
	for _, l := range k.leases {
		steps = c.appendSteps(steps, l)
	}
	c.checkCounts(k)
	slices.SortStableFunc(steps, func(a, b *step) int { return cmp.Compare(a.claim.from, b.claim.from) })

	// Calls that do not overlap have only one order, so they need no search.
	overlap := false
	for i := 1; i < len(steps); i++ {
		overlap = overlap || steps[i-1].latestEffect() > steps[i].claim.from
	}
	if !overlap {
		if stuck, _ := replay(steps); stuck == nil {
			return
		}
	}
	ops := make([]porcupine.Operation, len(steps))
	for i, st := range steps {
		ops[i] = porcupine.Operation{Input: st, Call: int64(st.claim.from), Return: int64(st.latestEffect())}
	}
	if c.isIllegal(LeaseHolds, copyModel, ops) {
		c.explainCopy(steps).drawWith(copyModel, ops)
	}
}

// isIllegal has porcupine search for a legal order of ops, and counts its result.
func (c *checker) isIllegal(p Promise, model porcupine.Model, ops []porcupine.Operation) bool {
	c.tally[p].Searched++
	result := porcupine.CheckOperationsTimeout(model, withoutTies(ops), searchTime)
	if result == porcupine.Illegal {
		result = porcupine.CheckOperationsTimeout(model, ops, searchTime)
	}
	if result == porcupine.Unknown {
		c.verdict.Undecided++
	}
	return result == porcupine.Illegal
}

// withoutTies returns ops with the equal times put in the order of the slice. A simulated call may
// take no time, and porcupine would try every order of the hundreds that share an instant. This
// only rules out orders, so a legal one that remains is legal for ops too.
func withoutTies(ops []porcupine.Operation) []porcupine.Operation {
	ranked := slices.Clone(ops)
	times := make([]*int64, 0, 2*len(ops))
	for i := range ranked {
		times = append(times, &ranked[i].Call, &ranked[i].Return)
	}
	slices.SortStableFunc(times, func(a, b *int64) int { return cmp.Compare(*a, *b) })
	for rank, t := range times {
		*t = int64(rank)
	}
	return ranked
}

// replay takes the steps in the given order. It returns the first that is illegal, with a state
// that forbids it, or nil.
func replay(steps []*step) (stuck *step, in copyState) {
	var buffers [2][4]copyState
	states, next := append(buffers[0][:0], initialCopy), buffers[1][:0]
	for _, st := range steps {
		for _, s := range states {
			next = st.next(next, s)
		}
		if len(next) == 0 {
			return st, states[0]
		}
		for i := len(next) - 1; i > 0; i-- {
			if slices.Contains(next[:i], next[i]) {
				next = slices.Delete(next, i, i+1)
			}
		}
		states, next = next, states[:0]
	}
	return nil, in
}

// appendSteps appends the steps of a lease, counts their claims, and sets l.liveUntil.
func (c *checker) appendSteps(steps []*step, l *lease) []*step {
	d := l.delivery
	shortest, longest := cmp.Or(d.Visibility, l.shortest), cmp.Or(d.Visibility, l.longest)
	granted := c.newStep(l, d, LeaseHolds, shortest)
	steps = append(steps, granted)
	l.liveUntil = min(granted.claim.deadline(), granted.void)
	expired := d.End + longest // unless a call renews it

	var ended *Call // the first call that has certainly ended the lease
	for i, call := range l.calls {
		// Each call without an outcome doubles the search, and the first can do whatever its retry
		// can.
		if i > 0 && call.retries(l.calls[i-1]) {
			continue
		}
		var st *step
		switch call.Op {
		case Ack, Delete:
			st = c.newStep(l, call, AckStays, 0)
		case Extend, ChangeVisibility:
			length, atMost := call.Visibility, call.Visibility
			if call.Op == Extend && length == 0 {
				length, atMost = shortest, longest
			}
			st = c.newStep(l, call, LeaseHolds, length)
			if call.Outcome == OK && call.End < l.liveUntil {
				l.liveUntil = min(st.claim.deadline(), st.void)
			}
			c.checkEnded(st, ended, expired)
			if call.Outcome != Gone {
				expired = max(expired, call.latestEffect()+atMost)
			}
		default:
			backoff := call.Delay
			if call.Op == Nack && call.Backoff {
				backoff = l.copy.topic.backoff(d.Count, l.granted, call.latestEffect())
			}
			if backoff > 0 && l.mayForgive(call) {
				c.skip(BackoffHolds, lacksIsolation)
				backoff = 0
			}
			st = c.newStep(l, call, BackoffHolds, backoff)
		}
		if call.Op != Extend && call.Op != ChangeVisibility {
			c.checkEnded(st, ended, expired)
		}
		if ended == nil && call.Outcome == OK && call.endsLease() {
			ended = call
		}
		steps = append(steps, st)
	}

	// Any call may have cut the lease short, and so may one with the receipt of another. That can
	// even end a lease that is still on its way to its consumer, and hide the message instead.
	for _, other := range l.copy.leases {
		for _, call := range other.calls {
			applies := other == l || call.usesReceipt() && call.latestEffect() >= l.granted
			switch {
			case !applies || call.Outcome == Gone:
			case call.endsLease() || other != l && call.Start <= d.End:
				l.liveUntil = min(l.liveUntil, call.Start)
			case call.Visibility > 0:
				l.liveUntil = min(l.liveUntil, call.Start+call.Visibility-drift(call.Visibility))
			}
		}
	}
	return steps
}

func (c *Call) usesReceipt() bool { return c.Op == Delete || c.Op == ChangeVisibility }

func (c *Call) endsLease() bool {
	return c.Op != Extend && (c.Op != ChangeVisibility || c.Visibility == 0)
}

// retries reports whether c repeats a call on a lease, and neither has an outcome.
func (c *Call) retries(earlier *Call) bool {
	return c.Outcome == Unknown && earlier.Outcome == Unknown && c.Op == earlier.Op &&
		c.endsLease() && !c.usesReceipt() && c.Delay == earlier.Delay &&
		c.Backoff == earlier.Backoff && c.Crashed == earlier.Crashed
}

// newStep returns the step of a call whose success would claim p for the given time.
func (c *checker) newStep(l *lease, call *Call, p Promise, lasts time.Duration) *step {
	st := &step{Call: call, lease: l, claim: l.claim(p, call), void: Never}
	st.claim.from = min(st.claim.from, st.latestEffect())
	switch {
	case call.Outcome == Gone && call.usesReceipt():
		st.claim.promise = AckStays
	case call.Outcome == Gone || lasts == 0 && p != AckStays:
		return st
	default:
		st.claim.lasts = lasts
	}
	r := c.rule(st.claim)
	st.void = r.void
	if call.Outcome != OK {
		return st
	}

	end := st.claim.deadline()
	switch {
	case p == LeaseHolds:
		// The next call with the handle takes the place of this claim.
		next := slices.IndexFunc(l.calls, func(later *Call) bool {
			return later != call && later.Start >= call.End && later.Outcome == OK
		})
		if next >= 0 {
			end = min(end, l.calls[next].Start)
		}
	case p == AckStays && r.waiver != nil && r.waiver.Purge != nil:
		end = r.void // an ack has done its job once its message is gone
	case p == AckStays:
		end = Never
	}
	c.count(st.claim, r, end, r.waiver != nil && st.isBrokenBefore(end))
	return st
}

// isBrokenBefore reports whether the copy was delivered again between st and the end of its claim,
// or a lease that st has granted or extended was gone by then.
func (st *step) isBrokenBefore(end time.Duration) bool {
	l := st.lease
	isRedelivery := func(other *lease) bool {
		return other != l && st.End <= other.delivery.End && other.delivery.End < end
	}
	isGone := func(call *Call) bool { return call.Outcome == Gone && st.End <= call.Start && call.End < end }
	return slices.ContainsFunc(l.copy.leases, isRedelivery) ||
		st.claim.promise == LeaseHolds && slices.ContainsFunc(l.calls, isGone)
}

// checkEnded rules on a call whose lease may be over: because ended has ended it, or because it had
// run out at expired, or because the copy was delivered again. The model finds out whether such a
// call can have succeeded, except that it does not know the latest time of an expiry.
func (c *checker) checkEnded(st *step, ended *Call, expired time.Duration) {
	l := st.lease
	if st.usesReceipt() || st.Outcome == Unknown {
		return
	}
	revivable := slices.ContainsFunc(l.copy.leases, func(other *lease) bool {
		return slices.ContainsFunc(other.calls, func(call *Call) bool { return call.Op == ChangeVisibility })
	})
	expired += c.Slack + drift(expired-l.granted)
	isLate := st.Start > expired && !revivable
	if ended == nil && st.Start <= expired && len(l.copy.leases) == 1 && len(l.calls) == 1 {
		return // nothing else can have ended it
	}

	claim := st.endClaim(ended)
	claim.lacks = lacksLeaseEnd.when(revivable)
	r := c.rule(claim)
	st.mayBeStale = r.void <= st.End
	switch {
	case ended != nil && ended.End < st.Start:
		claim.to = ended.End
		c.count(claim, r, st.End+1, st.Outcome == OK)
	case isLate:
		claim.clause, claim.overdue = Expiry, st.Start-expired
		if c.violates(claim, st.End, st.Outcome == OK) {
			c.report(claim, "INV-06", st.End, "got a successful %s at least %v after its lease had expired",
				st.Op, claim.overdue)
		}
	case st.Start > expired:
		c.skip(LeaseEnds, lacksLeaseEnd)
	}
}

// endClaim returns the claim that st's lease stays over. ended is the call that ended it, or nil.
func (st *step) endClaim(ended *Call) *claim {
	claim := st.lease.claim(LeaseEnds, cmp.Or(ended, st.lease.delivery))
	claim.from, claim.to = min(claim.from, st.Start), st.End
	return claim
}

// checkCounts checks that a later delivery knows what an earlier one has reported.
func (c *checker) checkCounts(k *storedCopy) {
	for i := 1; i < len(k.leases); i++ {
		earlier, was, is := k.leases[i-1], k.leases[i-1].delivery, k.leases[i].delivery
		forgotten := was.FirstReceived != 0 && is.FirstReceived != was.FirstReceived
		if was.End >= is.Start || is.Count >= was.Count && !forgotten {
			continue
		}
		switch claim := earlier.claim(AckStays, was); {
		case c.rule(claim).void <= is.End:
		case is.Count < was.Count:
			c.report(claim, "RTY-08", is.End, "had the delivery count %d after %d", is.Count, was.Count)
		default:
			c.report(claim, "SQS-13", is.End, "had another time of its first receive than before")
		}
	}
}

// explainCopy reports the steps of a copy that have no legal order. Since no order is legal,
// neither is that of their responses, and its first illegal step is usually the one to blame.
func (c *checker) explainCopy(steps []*step) *Violation {
	respondedAt := func(st *step) time.Duration {
		if st.Outcome == Unknown {
			return st.Start
		}
		return st.End
	}
	steps = slices.Clone(steps)
	slices.SortStableFunc(steps, func(a, b *step) int { return cmp.Compare(respondedAt(a), respondedAt(b)) })
	st, s := replay(steps)

	switch early := s.freeFrom() - st.End; {
	case st.Outcome == OK && st.Op != Deliver && !st.usesReceipt():
		rule := "INV-06"
		if st.lease.kind.rank() >= DurableLeases.rank() {
			rule = "SQS-16"
		}
		return c.report(st.endClaim(nil), rule, st.End, "got a successful %s with a lease that had ended", st.Op)
	case s.phase == settled:
		rule := "INV-07"
		if st.lease.replicated {
			rule = "REP-04"
		}
		return c.report(s.by.claim, rule, st.End, "came back %v after it was settled", st.End-s.by.End)
	case st.Outcome == Gone:
		return c.report(s.by.claim, "INV-06", st.End, "had its %s refused %v before the end of its lease", st.Op, early)
	case s.by.claim.promise == BackoffHolds:
		return c.report(s.by.claim, "RTY-06", st.End, "was delivered %v before the end of its backoff", early)
	default:
		return c.report(s.by.claim, "INV-05", st.End, "was delivered again %v before the end of its lease", early)
	}
}
