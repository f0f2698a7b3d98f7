package ledger

import (
	"maps"
	"slices"
	"time"

	"narad/env"
	"narad/inflight"
	"narad/internal/invariant"
)

// A lease normally lives only in memory, and a crash ends it. In a topic with durable leases, the
// caller reports each lease to [Ledger.Hold]. The journal then stores the lease next to its entry,
// and [New] resumes it. In such a topic a consumer may also ack or hide a message after its lease
// has expired, so [Ledger.Seize] can take an entry out of whichever queue it waits in.
//
// Any other topic stores leases only across a graceful stop or a change of the partition's owner:
// from [Ledger.SaveLeases] until [Ledger.ForgetSaved].

// Lease is the stored form of a lease.
type Lease struct {
	Nonce        inflight.Nonce
	UntilMs      int64 // on the ledger's clock
	VisibilityMs int64 // its length; 0 marks an adopted lease in an older release's journal
	Confirmed    bool  // see [Ledger.Confirm]
}

// Hold makes an offered lease durable. It returns when the message was first received, which is
// wallMs if this is the first time.
func (l *Ledger) Hold(lease inflight.Lease, wallMs int64) (firstMs int64) {
	e := l.open[lease.Offset]
	if e.FirstMs == 0 {
		e.FirstMs = wallMs
		l.open[lease.Offset] = e
	}
	if l.unstored == nil {
		l.unstored = map[int64]struct{}{}
	}
	l.unstored[lease.Offset] = struct{}{}
	l.setLease(lease.Offset, Lease{Nonce: lease.Nonce, VisibilityMs: e.visibility.Milliseconds()})
	l.Renew(lease.Offset, lease.Expiry)
	return e.FirstMs
}

// HasNewLeases reports whether there is a durable lease that no batch or checkpoint has included.
func (l *Ledger) HasNewLeases() bool { return len(l.unstored) > 0 }

// Renew records the new expiry of an offset's lease, if that is durable.
func (l *Ledger) Renew(offset int64, expiry env.Instant) {
	if lease, durable := l.leases[offset]; durable {
		lease.UntilMs = l.untilMs(expiry)
		l.setLease(offset, lease)
		l.noteLeaseChange(offset)
	}
}

// untilMs converts an expiry to the ledger's clock, rounding up.
func (l *Ledger) untilMs(expiry env.Instant) int64 {
	return l.openedMs + (expiry.Sub(l.opened) + time.Millisecond - 1).Milliseconds()
}

// SaveLeases is called when a partition stops accepting acks, before it closes or moves. It adds
// the leases of remote consumers to the stored state, so that the next ledger resumes them and
// their jobs can finish. A lease may expire while its ack is refused, which is not the consumer's
// fault, so SaveLeases also undoes Confirm.
//
// The ledger does not know who holds the leases that it has adopted, so the caller says whether
// those consumers are remote.
func (l *Ledger) SaveLeases(table *inflight.Table, adoptedAreRemote bool) {
	for offset, e := range l.open { // order-free: each entry is updated on its own
		if !e.offered && !e.adopted {
			continue
		}
		e.remote = e.remote || e.adopted && adoptedAreRemote
		e.confirmed, e.saved = false, l.isSaved(offset)
		l.open[offset] = e
		if _, stored := l.leases[offset]; e.remote && !stored {
			lease, _ := table.Lookup(offset)
			l.setLease(offset, Lease{
				Nonce: lease.Nonce, UntilMs: l.untilMs(lease.Expiry),
				VisibilityMs: l.Visibility(offset).Milliseconds(),
			})
		}
	}
}

// ForgetSaved removes the leases that SaveLeases added from the stored state, so that their acks
// need not each wait for the journal. The leases themselves stay valid. The removal is a change for
// [Ledger.TakeLeaseChanged], because a crash before it is durable would restore acked leases.
func (l *Ledger) ForgetSaved() {
	for offset := range l.leases { // order-free: touched is sorted before its use
		if l.isSaved(offset) {
			delete(l.leases, offset)
			l.touch(offset)
			l.leaseChanged = true
		}
	}
}

// isSaved reports whether an offset's stored lease comes from SaveLeases, and not from Hold.
func (l *Ledger) isSaved(offset int64) bool { return l.open[offset].FirstMs == 0 }

func (l *Ledger) setLease(offset int64, lease Lease) {
	if l.leases == nil {
		l.leases = map[int64]Lease{}
	}
	l.leases[offset] = lease
	l.touch(offset)
}

// endLease forgets an offset's durable lease, if it has one.
func (l *Ledger) endLease(offset int64) {
	if l.dropLease(offset) {
		l.touch(offset)
	}
}

// dropLease is like endLease, but leaves it to the caller to include the entry in the next batch.
// It reports whether there was a stored lease.
func (l *Ledger) dropLease(offset int64) bool {
	_, durable := l.leases[offset]
	if durable {
		l.noteLeaseChange(offset)
		delete(l.leases, offset)
		delete(l.unstored, offset)
	}
	return durable
}

func (l *Ledger) noteLeaseChange(offset int64) {
	if _, unstored := l.unstored[offset]; !unstored && !l.isSaved(offset) {
		l.leaseChanged = true
	}
}

// TakeLeaseChanged reports whether a lease that may be in the journal has ended, has got a new
// expiry or is no longer to be stored, since the last call. Until the next batch is durable, a
// crash would restore it as it was. So the caller must save that batch before it answers the
// consumer.
func (l *Ledger) TakeLeaseChanged() bool {
	changed := l.leaseChanged
	l.leaseChanged = false
	return changed
}

// resume adds an entry from the journal as leased. If the lease has ended, it adds nothing and
// returns false. A lease that ran out while the ledger was closed is not a failure, because its
// consumer had nowhere to send the ack (RTY-08).
func (l *Ledger) resume(e Entry, lease Lease) bool {
	if lease.UntilMs <= l.nowMs || e.Dying != 0 {
		l.touch(e.Offset)
		return false
	}
	if l.leases == nil {
		l.leases = map[int64]Lease{}
	}
	l.leases[e.Offset] = lease
	l.open[e.Offset] = openEntry{
		Entry:      e,
		visibility: time.Duration(lease.VisibilityMs) * time.Millisecond,
		offered:    lease.VisibilityMs != 0,
		adopted:    lease.VisibilityMs == 0,
		remote:     true,
		confirmed:  lease.Confirmed,
		saved:      e.FirstMs == 0,
		holdsPlace: l.isKeyed(e.Line),
	}
	if l.isKeyed(e.Line) {
		l.lines.leaseResumed(e.Line)
	}
	return true
}

// Leases returns the stored leases in offset order. A new ledger treats their entries as leased, so
// after New the caller must pass each of them to [inflight.Table.Resume].
func (l *Ledger) Leases() (leases []inflight.Lease) {
	if len(l.leases) == 0 {
		return nil
	}
	for _, offset := range slices.Sorted(maps.Keys(l.leases)) {
		lease := l.leases[offset]
		expiry := l.opened.Add(time.Duration(lease.UntilMs-l.openedMs) * time.Millisecond)
		leases = append(leases, inflight.Lease{Offset: offset, Nonce: lease.Nonce, Expiry: expiry})
	}
	return leases
}

// Seize is like Take for a given offset, whether its entry is due, delayed, dying or held. It
// returns false if the offset is leased, settled or not in memory, or is part of the pending spill.
func (l *Ledger) Seize(offset int64) bool {
	e, inMemory := l.open[offset]
	switch {
	case l.IsHeld(offset):
		l.activate(offset)
		return true
	case l.seizeFromLine(offset):
		return true
	case !inMemory:
		return false
	case e.Dying != 0:
		l.dying = slices.DeleteFunc(l.dying, func(o int64) bool { return o == offset })
		return true
	}
	if l.ready.remove(offset) {
		return true
	}
	wasDelayed := l.delayed.remove(offset)
	if wasDelayed {
		l.tally.add(l.open[offset].Entry, -1)
	}
	return wasDelayed
}

// IsDying reports whether an offset waits for the dead-letter topic.
func (l *Ledger) IsDying(offset int64) bool { return l.open[offset].Dying != 0 }

// Hide makes a seized offset due after the given time, however long it had left to wait. It counts
// no failure, because the message's last lease was accounted for when it ended.
func (l *Ledger) Hide(offset int64, delay time.Duration) {
	e := l.open[offset]
	e.DueMs = min(e.DueMs, l.nowMs)
	l.open[offset] = e
	l.touch(offset)
	l.Fail(offset, inflight.Retry{Requeue: true, Delay: delay})
}

// Hidden returns how many of the delayed entries in memory have been received before.
func (l *Ledger) Hidden() int64 { return l.tally.received }

// Mark returns the first offset that the intake has not reached.
func (l *Ledger) Mark() int64 { return l.mark }

// RefillTo is for a caller that needs the entry of an offset at or above the mark. It returns the
// next refill that moves the intake towards that offset, whether or not consumers need one. ok is
// false if the ledger has no room for it (L6).
func (l *Ledger) RefillTo(offset int64) (r Refill, ok bool) {
	r = Refill{From: l.mark, Limit: int(min(int64(l.step()), offset+1-l.mark))}
	hasRoom := l.waiting()+l.held()+r.Limit <= l.maxWaiting() && l.scheduler.roomInLines() > 0
	return r, hasRoom && len(l.dying) < DyingLimit
}

// RunsOver returns the runs that may hold an offset in [from, end).
func (l *Ledger) RunsOver(from, end int64) (runs []Run) {
	for _, r := range l.runs {
		if r.Low < end && from < r.High {
			runs = append(runs, r.Run)
		}
	}
	return runs
}

// BeginRecall brings the entries of some offsets from a run back into memory. A run is immutable
// and is loaded only in order, so this takes a spill that rewrites the run without those entries.
// [Ledger.EndSpill] then adds them to the memory.
//
// offsets must be sorted, and no other spill may be pending. BeginRecall returns nil if the ledger
// no longer has the run.
func (l *Ledger) BeginRecall(runID uint64, offsets ...int64) *Spill {
	invariant.Check(l.spill == nil, "ledger: one spill is pending at a time")
	i := slices.IndexFunc(l.runs, func(r *openRun) bool { return r.ID == runID })
	if i < 0 {
		return nil
	}
	l.runs[i].merging = true
	l.spill = &Spill{
		ID:     l.random.Uint64(),
		Merge:  []Run{l.runs[i].Run},
		key:    l.runs[i].Key,
		recall: offsets,
	}
	l.indexRuns()
	return l.spill
}
