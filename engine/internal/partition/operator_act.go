package partition

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/segment"
)

// An operator can delete, run, dead-letter or redrive individual messages. The request identifies
// each by a name: its partition, its offset and a checksum of its record. The action has three
// steps:
//
//   - It checks each name against the record at that offset (MSG-02).
//   - It changes the ledger entries, once tracked_fetch.go has brought them into memory. A deletion
//     saves a doubt first (endings_deletion.go).
//   - It saves the consumer state. Unlike an ack, the action fails if the save does (MSG-03).
//
// In an ordered topic, a request that removes several messages of one key removes the latest first,
// and stops at one that it cannot remove. Otherwise that message would be delivered in place of the
// earlier ones, although the operator wanted it gone too (MSG-05).

// maxActTime is how long an action may take before it leaves its remaining messages to the next
// call.
const maxActTime = time.Second

// rejectedText is the error of a dead letter that has no other.
const rejectedText = "dead-lettered on request"

var (
	errBlocked = fmt.Errorf("%w: it waits for an earlier message of its key", private.ErrWrongState)
	errDying   = fmt.Errorf("%w: it is on its way to the dead-letter topic", private.ErrWrongState)
	errNotDue  = fmt.Errorf("%w: it is not due, so only force redrives it", private.ErrWrongState)
	errTooDeep = fmt.Errorf("%w: too many open messages are ahead of it; pause the topic, "+
		"and include those or deal with them first", private.ErrWrongState)
	errFollowed = fmt.Errorf("%w: a later message of its key could not be removed, and would run in "+
		"its place", private.ErrWrongState)
	errPlainFull = fmt.Errorf("%w: a plain topic has no room to remember this deletion; "+
		"set tracked on the topic", private.ErrWrongState)
	errNoLease  = fmt.Errorf("%w: the partition is at its limit of leases", private.ErrUnavailable)
	errUnlinked = fmt.Errorf("%w: the topic's settings are changing", private.ErrUnavailable)
)

// namedAction is the state of one call to ActOn.
type namedAction struct {
	private.NamedAction
	p        *Partition
	log      *segment.Log
	table    *inflight.Table
	tracker  *tracker // nil in a plain topic
	deadline env.Instant

	results []private.NamedResult
	pending []int   // the indexes of the names that have no result yet, in the order to act
	jobs    []int   // the indexes of the names that match a record other than a dead letter
	wanted  []int64 // the offsets of the pending names whose entries are not in memory
	acks    []int64 // settled offsets that only the lease table knows of

	// These are by the index of the name.
	hasID []bool
	keys  []ledger.Key // 0 unless the action removes messages from an ordered topic

	staying     map[ledger.Key]refusedMessage
	farWithheld int
}

// refusedMessage is a message that could not be removed. The earlier messages of its key must then
// stay too.
type refusedMessage struct {
	offset int64
	err    error // the result for those earlier messages
}

// step changes one open message that is not leased, or returns ErrOutOfReach. It requires
// p.queue.mu.
type step func(offset int64, now env.Instant) (inflight.Nonce, error)

// ActOn applies an action that is valid in the topic to messages of this partition, and returns one
// result for each name. After an error it has changed nothing. It waits for the disk.
func (p *Partition) ActOn(request private.NamedAction) ([]private.NamedResult, error) {
	log, err := p.use()
	if err != nil {
		return nil, err
	}
	if request.Verb == private.VerbDoubt {
		var offsets []int64
		for _, name := range request.Names {
			offsets = append(offsets, name.Offset)
		}
		return make([]private.NamedResult, len(offsets)), doubtError(p.doubt(offsets))
	}
	a := namedAction{NamedAction: request, p: p, log: log, deadline: p.shared.env.Now().Add(maxActTime)}
	var first int64
	err = p.onServed(func(table *inflight.Table, _ env.Instant) inflight.Effect {
		a.table, a.tracker, first = table, p.queue.tracker, table.Committed()+1
		return 0
	})
	if err != nil {
		return nil, err
	}
	if oldest := log.Oldest(); oldest > first {
		p.jump(oldest)
	}
	if err := a.checkNames(); err != nil {
		return nil, err
	}

	if a.Verb == private.VerbDelete && len(a.jobs) > 0 {
		offsets := a.offsetsOf(func(error) bool { return true })
		if err := p.beginDeletion(offsets); err != nil {
			return nil, doubtError(err)
		}
		defer a.endDeletion(offsets)
	}
	if a.Verb == private.VerbDelete && a.tracker != nil && slices.Contains(a.hasID, true) {
		end := log.HighWatermark()
		a.deleteAndFreeIDs()
		a.passDeletionRecords(end)
	} else {
		a.forPending(a.apply)
	}
	a.save()
	return a.results, nil
}

// offsetsOf returns the offsets of the jobs whose results match.
func (a *namedAction) offsetsOf(match func(error) bool) (offsets []int64) {
	for _, i := range a.jobs {
		if match(a.results[i].Err) {
			offsets = append(offsets, a.Names[i].Offset)
		}
	}
	return offsets
}

// endDeletion records the endings that the results show.
func (a *namedAction) endDeletion(offsets []int64) {
	a.p.endDeletion(offsets, a.offsetsOf(func(err error) bool { return err == nil }),
		a.offsetsOf(func(err error) bool { return err == private.ErrNotSaved }))
}

// forPending gives each pending message a result: a refusal, or that of do.
func (a *namedAction) forPending(do step) {
	err := a.applyPending(do)
	if err == nil && len(a.wanted) > 0 {
		a.tracker.prepareSearch(a.wanted[0])
	}
	for err == nil && len(a.pending) > 0 {
		if err = a.fetchPending(do); err == nil && a.p.shared.env.Now() > a.deadline {
			err = private.ErrNotReached
		}
	}
	for _, i := range a.pending {
		a.results[i].Err = err
	}
}

// checkNames reads the named records. It adds each name that matches its record to a.pending, and
// gives the others an error.
func (a *namedAction) checkNames() error {
	a.results = make([]private.NamedResult, len(a.Names))
	a.hasID, a.keys = make([]bool, len(a.Names)), make([]ledger.Key, len(a.Names))
	a.staying = map[ledger.Key]refusedMessage{}
	order := make([]int, len(a.Names))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(a.Names[i].Offset, a.Names[j].Offset) })
	if a.p.info.Ordered && a.Verb.Removes() {
		slices.Reverse(order)
	}
	kept := 0
	for k, i := range order {
		name, r := a.Names[i], &a.results[i]
		if kept >= private.PageBytes || (k > 0 && a.p.shared.env.Now() > a.deadline) {
			r.Err = private.ErrNotReached
			continue
		}
		rec, found, err := viewDeliverable(a.log, name.Offset)
		if err != nil {
			return err
		}
		if !found || a.p.sumOf(name.Offset, &rec) != name.Sum {
			r.Err = private.ErrNotOpen
			continue
		}
		if a.Verb == private.VerbRedrive {
			r.Message = detached(openMessageOf(&rec))
			r.Message.Name = name
			kept += r.Message.Bytes()
		}
		if a.Verb.Removes() {
			a.keys[i] = a.p.orderKey(&rec)
		}
		a.hasID[i] = isIdempotent(rec)
		if rec.Attributes().DeadLetter == nil { // a dead letter is never taken for finished
			a.jobs = append(a.jobs, i)
		}
		a.pending = append(a.pending, i)
	}
	return nil
}

// applyPending acts on the pending messages, except those whose entries must first be fetched.
func (a *namedAction) applyPending(do step) (err error) {
	p := a.p
	served := p.onServed(func(table *inflight.Table, now env.Instant) (effect inflight.Effect) {
		if table != a.table || p.queue.tracker != a.tracker {
			err = segment.ErrClosed
			return 0
		}
		version, before := table.Version(), len(a.pending)
		a.applyInOrder(do, now)
		if len(a.pending) < before {
			effect |= inflight.Freed
		}
		if table.Version() != version {
			effect |= inflight.Advanced
		}
		return effect | p.sweepLocked(now) // lets the frontier advance
	})
	return cmp.Or(served, err)
}

// applyInOrder makes one pass over the pending messages. It requires p.queue.mu.
func (a *namedAction) applyInOrder(do step, now env.Instant) {
	a.wanted = nil
	unreached := map[ledger.Key]bool{}
	a.pending = slices.DeleteFunc(a.pending, func(i int) (done bool) {
		r, offset, key := &a.results[i], a.Names[i].Offset, a.keys[i]
		if key != 0 && unreached[key] {
			return false
		}
		if r.Err = a.claim(offset, key); r.Err == nil {
			r.Nonce, r.Err = do(offset, now)
		}
		switch r.Err {
		case ErrOutOfReach:
			a.wanted, unreached[key] = append(a.wanted, offset), true
			return false
		case errWithheld: // the caller retries this one, and the earlier ones of its key
			a.staying[key] = refusedMessage{offset, errWithheld}
		case nil, private.ErrNotOpen, errDying, errFollowed:
		default:
			a.staying[key] = refusedMessage{offset, errFollowed}
		}
		return true
	})
	slices.Sort(a.wanted)
}

// fetchPending brings some of the pending messages into memory, and acts on them.
func (a *namedAction) fetchPending(do step) error {
	a.tracker.spilling.Lock()
	defer a.tracker.spilling.Unlock()
	settled, err := a.tracker.fetch(a.log, a.wanted, a.deadline)
	if err == errNoRoom {
		err = errTooDeep
	}
	a.pending = slices.DeleteFunc(a.pending, func(i int) bool {
		_, found := slices.BinarySearch(settled, a.Names[i].Offset)
		if found {
			a.results[i].Err = private.ErrNotOpen
		}
		return found
	})
	return cmp.Or(a.applyPending(do), err)
}

// ledger returns nil in a plain topic.
func (a *namedAction) ledger() *ledger.Ledger {
	if a.tracker == nil {
		return nil
	}
	return a.tracker.ledger
}

// claim returns the reason why the action must leave a message alone. If there is none, it ends the
// message's lease, if any, and returns nil. It requires p.queue.mu.
func (a *namedAction) claim(offset int64, key ledger.Key) error {
	l := a.ledger()
	lease, leased := a.table.Lookup(offset)
	withheld := a.p.queue.isWithheld(offset)
	switch {
	case a.table.IsSettled(offset):
		if l == nil || offset >= l.Mark() {
			a.acks = append(a.acks, offset)
		}
		return private.ErrNotOpen
	case l != nil && !l.MayBeOpen(offset):
		return private.ErrNotOpen
	case withheld && a.tracker.withheld[offset] != a:
		return errWithheld
	case leased && !withheld && !a.Force:
		return private.ErrLeased
	case key != 0 && offset < a.staying[key].offset:
		return a.staying[key].err
	}
	if err := a.refusal(l, offset); err != nil {
		return err
	}
	if leased {
		a.p.releaseLocked(lease, event.CauseRelease)
	}
	return nil
}

// apply is the step that does what the verb says.
func (a *namedAction) apply(offset int64, now env.Instant) (inflight.Nonce, error) {
	l := a.ledger()
	// Without a ledger, or if the message is far beyond the mark, settle it in the lease table.
	// That needs no entry, and the intake will pass over it.
	if l == nil || (a.Verb == private.VerbDelete && l.IsFar(offset) && a.table.CanRemove(offset)) {
		if l != nil {
			l.Inherit(offset)
		}
		a.table.Remove(offset)
		a.acks = append(a.acks, offset)
		a.reportDeleted(offset, now)
		return 0, nil
	}
	return a.applyToEntry(l, offset, now)
}

// reportDeleted reports a deletion as an ack without a nonce. It passes no effect, because the
// action responds only once it is saved. Counters get nothing: no consumer has finished the job.
func (a *namedAction) reportDeleted(offset int64, now env.Instant) {
	if a.p.shared.opts.Counters == nil {
		a.p.reportDeleted(private.Receipt{Partition: a.p.index, Offset: offset}, 0, now)
	}
}

// refusal returns why the action cannot apply to an open message, or nil. l may be nil.
func (a *namedAction) refusal(l *ledger.Ledger, offset int64) error {
	switch {
	case l == nil && a.Verb != private.VerbDelete:
		return errUnlinked
	case l == nil && !a.table.CanRemove(offset):
		return errPlainFull
	case l == nil:
	case a.Verb == private.VerbDeadLetter && !l.HasDeadLetters():
		return errUnlinked
	case a.Verb == private.VerbRun || a.Verb == private.VerbRedrive:
		if l.IsBehind(offset) { // MSG-04
			return errBlocked
		}
	}
	return nil
}

// applyToEntry acts on an open message that is not leased.
func (a *namedAction) applyToEntry(l *ledger.Ledger, offset int64, now env.Instant) (inflight.Nonce, error) {
	switch dying := l.IsDying(offset); {
	case dying && a.Verb == private.VerbDeadLetter:
	case dying && !l.IsHeld(offset) && !a.p.queue.isWithheld(offset):
		return 0, errDying // its letter may have been written already
	case a.Verb == private.VerbRedrive && l.IsDelayed(offset) && !a.Force:
		return 0, errNotDue // a redrive takes no more than a consumer could
	case a.Verb == private.VerbRedrive:
		return a.lease(l, offset, now)
	case !l.Seize(offset):
		return 0, ErrOutOfReach
	case a.Verb == private.VerbRun:
		l.Expedite(offset, a.log.HighWatermark())
	case a.Verb == private.VerbDeadLetter:
		l.Reject(offset, rejectedText)
		a.tracker.forwardJob.Request()
	default:
		l.Settle(offset)
		a.reportDeleted(offset, now)
	}
	return 0, nil
}

// lease reserves a message for a redrive, so that no consumer gets it meanwhile. The expiry of this
// lease does not count as a failure.
func (a *namedAction) lease(l *ledger.Ledger, offset int64, now env.Instant) (inflight.Nonce, error) {
	if a.p.halted() {
		return 0, private.ErrFrozen // MOV-02
	}
	lease, outcome := a.table.ReserveWith(now, func() (int64, bool) { return offset, l.Seize(offset) })
	switch outcome {
	case inflight.InFlightCap:
		return 0, errNoLease
	case inflight.Empty:
		return 0, ErrOutOfReach
	}
	a.table.ExtendFor(now, offset, lease.Nonce, private.RedriveLease)
	return lease.Nonce, nil
}

// save makes the action's changes durable. If that fails, it replaces each successful result with
// ErrNotSaved. ErrNotOpen counts as a success here, because a caller that retries a deletion whose
// save failed gets that result, and takes it to mean that the message is gone for good.
func (a *namedAction) save() {
	promises := func(r private.NamedResult) bool { return r.Err == nil || errors.Is(r.Err, private.ErrNotOpen) }
	if a.Verb == private.VerbRedrive || !slices.ContainsFunc(a.results, promises) {
		return
	}
	if a.p.durability.saveNow(a.table, a.tracker, a.acks) {
		return
	}
	for i, r := range a.results {
		if promises(r) {
			a.results[i].Err = private.ErrNotSaved
		}
	}
}
