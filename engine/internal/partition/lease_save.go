package partition

import (
	"cmp"
	"fmt"
	"time"

	"narad/engine/private"
	"narad/env"
)

// A durable lease is stored in the journal at the next tick. Suppose that its consumer then acks
// it, and a crash undoes the ack. The lease would be restored although no consumer holds it. It
// would block its message, and the message's key, until it expired, and would then count as a
// failure.
//
// A change to a stored lease is therefore saved at once, and calls on the partition's leases wait
// for that save before they respond (SQS-16). Calls that are refused wait too, because a client
// that retries an ack takes "the lease is gone" to mean that its first attempt succeeded.
//
// The change itself takes effect in memory as any other does, so no delivery waits. A lease that
// begins and ends between two ticks is never stored, and needs no save.

const (
	// leaseSyncTimeout bounds the wait for a save with one copy. A healthy disk needs far less.
	leaseSyncTimeout = 250 * time.Millisecond
	// leaseCommitTimeout bounds the wait for a save with replicas. It leaves an ack that another
	// node has forwarded enough time to return within its timeout of 2 s.
	leaseCommitTimeout = 1500 * time.Millisecond
)

var errNotCommitted = fmt.Errorf("%w: its replicas have not confirmed the change",
	private.ErrOwnerSilent)

// leaseSave is one sync or Raft commit, shared by the changes that were made before it began.
type leaseSave struct {
	requested env.Instant
	done      *env.Event
	failed    bool // valid once done is set
}

// leaseSaves is the state of a tracker's saves. p.queue.mu guards it.
type leaseSaves struct {
	running, next *leaseSave // nil if there is none
	failed        bool       // the last one was not committed, so the next call needs another
}

// result is the last step of every call on a lease. It requests the work that cannot wait for a
// tick: forwarding dead letters, and saving a change to a stored lease. It returns err together
// with the save that the caller must wait for, if any. t may be nil. It requires p.queue.mu.
func (t *tracker) result(err error) private.Result {
	if t == nil {
		return private.Result{Err: err}
	}
	t.forwardEarly()
	sh := t.p.shared
	if unsaved := t.ledger.TakeLeaseChanged() || t.saves.failed; unsaved && t.saves.next == nil {
		t.saves.next = &leaseSave{requested: sh.env.Now(), done: sh.env.NewEvent()}
		t.saveJob.Request()
	}
	s := cmp.Or(t.saves.next, t.saves.running)
	if s == nil {
		return private.Result{Err: err}
	}
	return private.Result{Err: err, Await: t.p.durability.awaitSave(s)}
}

// saveLeases runs the next save.
func (t *tracker) saveLeases() {
	q := t.p.queue
	q.mu.Lock()
	s := t.saves.next
	t.saves = leaseSaves{running: s}
	q.mu.Unlock()

	s.failed = !t.p.durability.saveEarly(t)

	q.mu.Lock()
	t.saves.running = nil
	t.saves.failed = s.failed
	q.mu.Unlock()
	s.done.Set()
}

// syncEarly makes the ledger's changes durable without waiting for the timer, and reports whether
// it succeeded. It does not try if the journal is failing, because the ticker retries that with a
// backoff.
func (t *tracker) syncEarly() bool {
	t.syncing.Lock()
	defer t.syncing.Unlock()
	if t.p.tracker() != t || t.journalRetry.failing.Load() || t.flush(earlyBatch) != nil {
		return false // noteWrite has reported any error
	}
	t.writing.Lock()
	defer t.unlockWriting()
	return !t.rewrite // if a concurrent append has failed, flush has skipped the sync
}

// commitEarly proposes the changes to the consumer state ahead of the next tick, and reports
// whether they were committed. isOpen reports whether that state is still the partition's.
func (r *replica) commitEarly(isOpen func() bool) bool {
	sh := r.p.shared
	led := r.tenure.Load()
	// The changes may have to wait for an earlier checkpoint, whose runs can take several calls of
	// ship to propose.
	deadline := sh.env.Now().Add(leaseCommitTimeout)
	for ; sh.env.Now() < deadline; sh.env.Sleep(drainPoll) {
		proposed := led != nil && r.ship(led, chunksPerTick, earlyBatch)
		if !isOpen() {
			return false
		}
		if proposed {
			return led.term.AwaitCommit() == nil
		}
	}
	return false
}
