package partition

import (
	"errors"
	"time"

	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/segment"
)

// A partition is refused while its files cannot be used, because of damage or an I/O error. This
// file records the refusal, so that consumes skip the partition for a while instead of all hitting
// the same error. The next use that succeeds ends the refusal.

// refusalBackoff is how long consumes that do not ask for a particular partition skip a refused
// one, before they try its files again.
const refusalBackoff = SweepInterval / 2

// reopenBackoff is the time between attempts to open a refused partition that nobody uses.
const reopenBackoff = 10 * time.Second

// refusal records why a partition was last refused.
type refusal struct {
	err   error       // wraps ErrRefused
	until env.Instant // earliest time to recheck the files
}

// refusedError wraps both ErrRefused and a cause.
type refusedError struct{ cause error }

func (e *refusedError) Error() string   { return private.ErrRefused.Error() + ": " + e.cause.Error() }
func (e *refusedError) Unwrap() []error { return []error{private.ErrRefused, e.cause} }

// IsRefusal reports whether err comes from the partition's files, rather than from the request, the
// topic or a transient condition.
func IsRefusal(err error) bool {
	others := []error{
		topicdir.ErrClosed, ErrRetired, ErrLeaseExpired, private.ErrEmpty, private.ErrNotPlaced, private.ErrElsewhere, private.ErrFrozen,
		private.ErrOffsetGone, segment.ErrClosed,
	}
	for _, other := range others {
		if errors.Is(err, other) {
			return false
		}
	}
	return err != nil
}

// NoteOutcome records the outcome of a use of the partition, and returns the error for the caller.
func (p *Partition) NoteOutcome(err error) error {
	last := p.refusal.Load()
	if !IsRefusal(err) {
		if last != nil && err == nil && p.refusal.CompareAndSwap(last, nil) {
			p.shared.emit(event.PartitionServed{Key: p.key})
			p.topic.Notify() // consumers may be waiting for its messages
			// The refusal may have kept the ledger from opening although it has work to do, and the
			// use that succeeded may have been a replay, which does not open it.
			p.shared.trackers.wantIfBusy(p)
		}
		return err
	}
	if p.replica != nil {
		err = p.replica.check(err)
	}
	if !errors.Is(err, private.ErrRefused) {
		err = &refusedError{err}
	}
	sh := p.shared
	p.refusal.Store(&refusal{err: err, until: sh.env.Now().Add(refusalBackoff)})
	if last == nil || last.err.Error() != err.Error() {
		sh.emit(event.PartitionRefused{Key: p.key, Err: err})
	}
	p.retryLater(err)
	return err
}

// retryLater schedules an attempt to open a refused partition. An I/O error may be transient, and
// without this a partition that nobody uses would count as refused forever. Damage is not retried
// before the next commit or consume, and a replica is left to its group.
func (p *Partition) retryLater(cause error) {
	if sh := p.shared; !isDataLoss(cause) && p.replica == nil && !p.retrying.Swap(true) {
		sh.alarms.set(sh.trackers.opens.NewJob(p.retryOpen), sh.env.Now().Add(reopenBackoff))
	}
}

func (p *Partition) retryOpen() {
	p.retrying.Store(false)
	last := p.refusal.Load()
	if last == nil {
		return
	}
	if isDataLoss(last.err) || p.RefusedNow() != nil {
		p.retryLater(last.err) // a successful open would not show that the cause is gone
		return
	}
	if p.NoteOutcome(p.OpenFilled(false)) != nil {
		return
	}
	if t := p.tracker(); t != nil {
		t.refillJob.Request()
	}
}

// RefusedNow returns the cause of a refusal that is too recent to recheck, or nil.
func (p *Partition) RefusedNow() error {
	if r := p.refusal.Load(); r != nil && p.shared.env.Now() < r.until {
		return r.err
	}
	return nil
}

// IsRefused reports whether the last use was refused, however long ago.
func (p *Partition) IsRefused() bool { return p.refusal.Load() != nil }

// Refuse marks the partition as refused along with its topic, until its next use succeeds.
func (p *Partition) Refuse(err error) { p.refusal.Store(&refusal{err: err}) }
