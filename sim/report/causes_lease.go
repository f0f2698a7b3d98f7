package report

import (
	"cmp"
	"fmt"
	"slices"

	"narad/committer"
	"narad/engine/event"
	"narad/env"
	"narad/sim/scenario"
)

// leaseEnd is what had become of a lease by some observation.
type leaseEnd struct {
	cause  string      // "" if it was live
	ack    *Event      // if that ended it
	expiry env.Instant // unless a request ended it
}

// follow follows a lease up to an observation, through every process that resumes it.
func (h *history) follow(g grant, until int) leaseEnd {
	lease := g.inner().(event.Leased).Lease
	holder := g.Event // the last event that showed it to be live
	var end leaseEnd
	for _, e := range between(g.events, g.Order, until) {
		switch v := e.inner().(type) {
		case event.LeaseExtended:
			if v.Lease.Nonce == lease.Nonce {
				holder, lease = e, v.Lease
			}
		case event.LeaseResumed:
			if v.Lease.Nonce == lease.Nonce {
				holder, lease, end.cause = e, v.Lease, ""
			}
		case event.Acked:
			if v.Nonce == lease.Nonce {
				end.cause, end.ack = "it had been acked at "+when(e.At), &e
			}
		case event.LeaseEnded:
			if v.Nonce == lease.Nonce {
				end.cause = givenBack(v.Cause) + " at " + when(e.At)
			}
		}
	}
	if end.cause == "" {
		end.expiry = h.trueTime(holder, lease.Expiry)
		end.cause = h.lapse(g.logRecord, holder, end.expiry, until)
	}
	return end
}

func givenBack(c event.Cause) string {
	switch c {
	case event.CauseNack:
		return "it was nacked"
	case event.CauseRelease:
		return "it was released"
	}
	return fmt.Sprintf("its node gave the lease back (%v)", c)
}

// lapse says how a lease that no request has ended was over by an observation, or returns "".
func (h *history) lapse(r *logRecord, holder Event, expiry env.Instant, until int) string {
	if cause := h.removal(r, min(until, h.orderAt(expiry))); cause != "" {
		return cause
	}
	durable := h.run.Topic(r.key.Topic).Spec.DurableLeases
	ranOut := "its lease ran out at " + when(expiry)
	s, next := h.interruption(r, holder, until), h.reopening(r, holder, until)
	switch {
	case s == nil && h.timeOf(until) < expiry:
		return ""
	case s == nil || expiry <= s.at:
		return ranOut
	case !h.hasLedger(r):
		return fmt.Sprintf("its lease was only in memory, and ended with %v", s)
	case !durable && s.abrupt:
		return fmt.Sprintf("its lease was not durable, and ended with %v", s)
	case next == nil:
		return fmt.Sprintf("no node had resumed its lease since %v", s)
	case expiry <= next.At:
		return fmt.Sprintf("%s, before the partition was reopened after %v", ranOut, s)
	case h.wasSkewedForward(holder.At, next.At):
		// A stored lease ends by the wall clock, and no event tells that from a lost one.
		return fmt.Sprintf("its lease was not resumed after %v%s", s, h.faultsBefore(next.At))
	case durable && !h.replicated(r.key.Topic) && h.saved(r, holder, s.order).written != nil:
		// An early batch leaves out new leases, and no event tells it from a full one.
		return fmt.Sprintf("its lease at %s was not in the journal that was recovered after %v",
			when(holder.At), s)
	case durable:
		return h.undone("its lease", r, holder, until)
	}
	return fmt.Sprintf("its lease was not durable, and ended with %v", s)
}

// wasSkewedForward reports whether a step has set some wall clock forward between two instants.
func (h *history) wasSkewedForward(from, to env.Instant) bool {
	return slices.ContainsFunc(h.run.Steps, func(st *scenario.Step) bool {
		res := h.run.Results[st]
		return st.Word == "skew" && st.Duration > 0 && res != nil && from <= res.StruckAt && res.StruckAt < to
	})
}

// reopening returns the first event after e with which a node loaded the partition's state, or nil.
func (h *history) reopening(r *logRecord, e Event, until int) *Event {
	return first(between(h.ofPartition[r.key], e.Order, until), func(_ Event, v event.LeaseTableOpened) bool {
		return v.Incarnation == r.incarnation
	})
}

// interruption returns what first took a partition from the process that reported e, or nil.
func (h *history) interruption(r *logRecord, e Event, until int) *stop {
	s := h.findStop(e.Node, func(s stop) bool { return e.Order < s.order && s.order <= until })
	if s != nil {
		until = s.order
	}
	name := "the move of %v away from %s"
	if h.replicated(r.key.Topic) {
		name = "the change of %v's leader from %s"
	}
	for _, later := range between(h.ofPartition[r.key], e.Order, until) {
		dropped, isDrop := later.inner().(event.LeaseTableDropped)
		opened, isOpen := later.inner().(event.LeaseTableOpened)
		left := isDrop && dropped.Why == event.DropLeft && later.Node == e.Node
		taken := isOpen && opened.Incarnation == r.incarnation && later.Node != e.Node
		if left || taken {
			return &stop{at: later.At, order: later.Order, name: fmt.Sprintf(name, r.key, e.Node)}
		}
	}
	return s
}

// saving is how far a change had got on its way to its node's disk. A nil event did not happen.
type saving struct {
	written, synced *Event
	failure         error // of the last write or sync that failed
	truncated       bool  // the window had no room for the ack
}

// saved follows a change to a record's state up to an observation. A write has the change only if
// its snapshot was taken afterwards, and a sync covers only the writes that preceded its start.
func (h *history) saved(r *logRecord, change Event, until int) (s saving) {
	var read, syncing, journaled, windowed bool
	place := -1 // how many acked-ahead offsets a window needs to have this one; -1: no snapshot has it
	for _, e := range between(h.ofPartition[r.key], change.Order, until) {
		if e.Node != change.Node {
			continue
		}
		synced := false
		switch v := e.unwrapped().(type) {
		case event.ConsumerSnapshot:
			if i, found := slices.BinarySearch(v.State.Ahead, r.offset); found {
				place = i + 1
			} else if r.offset <= v.State.Committed {
				place = 0
			}
		case committer.WindowWritten:
			s.failure = cmp.Or(v.Err, s.failure)
			s.truncated = v.Err == nil && place > v.Stored
			windowed = windowed || v.Err == nil && place >= 0 && !s.truncated
		case committer.WrittenOut:
			s.failure, synced = cmp.Or(v.Err, s.failure), windowed && v.Err == nil
		case committer.Primed:
			s.failure, synced = cmp.Or(v.Err, s.failure), windowed && v.Err == nil
		case event.LedgerRead:
			read = journaled || e.Boot == change.Boot
		case event.LedgerWritten:
			journaled, synced = read, read && v.Checkpoint
		case event.LedgerSyncing:
			syncing = journaled
		case event.LedgerSynced:
			synced = syncing
		case event.LedgerFailed:
			if v.Op == event.OpJournal {
				s.failure = v.Err
			}
		}
		if s.written == nil && (journaled || windowed) {
			s.written = &e
		}
		if synced {
			s.synced = &e
			break
		}
	}
	return s
}

// undone says why a change, such as an ack, was no longer in effect at an observation.
func (h *history) undone(what string, r *logRecord, change Event, until int) string {
	s, next := h.interruption(r, change, until), h.reopening(r, change, until)
	if s == nil || next == nil {
		return ""
	}
	made := fmt.Sprintf("%s at %s", what, when(change.At))
	if h.replicated(r.key.Topic) || next.Node != change.Node {
		if h.reopening(r, *next, until) != nil { // it may have been lost at any of them
			return fmt.Sprintf("%s was not in the state that %v was last opened with%s",
				made, r.key, h.faultsBefore(h.timeOf(until)))
		}
		return fmt.Sprintf("%s was not in the copy that %s served from %s on, after %v",
			made, next.Node, when(next.At), s)
	}

	switch save := h.saved(r, change, s.order); {
	case save.synced == nil && save.failure != nil:
		return fmt.Sprintf("%s could not be saved before %v: %s", made, s, firstLine(save.failure.Error()))
	case save.written == nil && save.truncated:
		return fmt.Sprintf("%s did not fit into consumer.ahead before %v", made, s)
	case save.written == nil:
		return fmt.Sprintf("%s was not written before %v", made, s)
	}

	// What has been written outlives its process, but not the power.
	loss := h.findStop(change.Node, func(s stop) bool {
		return s.lostPower && change.Order < s.order && s.order <= until
	})
	save := h.saved(r, change, cmp.Or(loss, s).order)
	if loss != nil && save.synced == nil && !h.damaged(change.Node, change.Order, until) {
		return fmt.Sprintf("%s was written at %s, and not synced before %v", what, when(save.written.At), loss)
	}
	return fmt.Sprintf("%s was written at %s, but recovery did not find it%s",
		what, when(save.written.At), h.faultsBefore(h.timeOf(until)))
}

// kept says how an ack has outlived the interruption s.
func (h *history) kept(r *logRecord, ack Event, s *stop, next *Event) string {
	save := h.saved(r, ack, s.order)
	switch {
	case h.replicated(r.key.Topic) || next.Node != ack.Node:
		return fmt.Sprintf("its ack at %s was in the copy that %s served after %v", when(ack.At), next.Node, s)
	case save.synced != nil:
		return fmt.Sprintf("its ack was synced at %s, before %v", when(save.synced.At), s)
	case save.written == nil:
		return fmt.Sprintf("its ack at %s was recovered after %v, though no write of it had returned",
			when(ack.At), s)
	case s.lostPower:
		return fmt.Sprintf("its ack was written at %s and not synced, but happened to survive %v",
			when(save.written.At), s)
	}
	return fmt.Sprintf("its ack was written at %s, and the page cache outlived %v", when(save.written.At), s)
}
