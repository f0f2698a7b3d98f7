package partition

import (
	"slices"
	"time"

	"narad/engine/ending"
	"narad/engine/internal/task"
	"narad/engine/private"
	"narad/env/vfs"
	"narad/inflight"
	"narad/segment"
)

// durability is the way in which a partition's consumer state becomes durable. That state changes
// in memory first. The two implementations are ownFiles and groupLog:
//
//	             acks                                   the ledger of a tracked topic
//	one copy     package committer: consumer.ahead      tracked_journal.go
//	replicated   the group's log (replica.ship), and from there the files (replica_state.go)
//
// Both write on a timer, so a crash can undo the most recent acks. Only a change to a stored lease
// (lease_save.go) and an operator's action on a message (operator_act.go) are saved at once.
type durability interface {
	// tableChanged schedules a write of the lease table. p.queue.mu must not be held.
	tableChanged()
	// ledgerChanged schedules a write of the ledger.
	ledgerChanged(*tracker)

	// saveEarly makes the ledger's changes durable now, without waiting for the timer. It runs in a
	// job of savePool. It returns false if the calls that made the changes must fail.
	saveEarly(*tracker) bool
	savePool() *task.Pool
	// awaitSave returns the function with which a call on a lease waits for a save before it
	// responds.
	awaitSave(*leaseSave) func() error

	// saveNow makes the ledger's changes and the given acks of the lease table durable, and reports
	// whether it succeeded. t is nil in a plain topic.
	saveNow(table *inflight.Table, t *tracker, acks []int64) bool

	// isSaved reports whether the files match the open lease table. It requires p.queue.openMu and
	// p.queue.mu.
	isSaved() bool
	// readSettled opens the partition, and returns the consumer state that no crash can undo.
	readSettled() (settledState, error)

	// loadEndings returns the stored endings, and a function that durably replaces them. That fails
	// if another node may have changed them in between.
	loadEndings() (_ ending.Set, store func(ending.Set) error, _ error)
}

// ownFiles is the durability of a partition with one copy.
type ownFiles struct{ p *Partition }

func (d ownFiles) tableChanged() {
	d.p.emitLate()
	d.p.shared.committer.Dirty(d.p.key)
}

func (ownFiles) ledgerChanged(t *tracker) { t.appendJob.Request() }

// saveEarly reports success even if the sync fails, so that workers can go on while the disk is
// full or failing. No other node could take over the partition, and their calls are undone only if
// the node also crashes.
func (ownFiles) saveEarly(t *tracker) bool {
	t.syncEarly()
	return true
}

func (d ownFiles) savePool() *task.Pool { return d.p.shared.trackers.syncs }

// awaitSave never fails, for the reason given at saveEarly. It stops waiting for a slow disk after
// leaseSyncTimeout, counted from the request of the save, so all of its waiters share one deadline.
func (ownFiles) awaitSave(s *leaseSave) func() error {
	return func() error {
		s.done.WaitUntil(s.requested.Add(leaseSyncTimeout))
		return nil
	}
}

// ackSyncTimeout bounds the wait for the committer, which needs two or three ticks.
const ackSyncTimeout = 4 * time.Second

func (d ownFiles) saveNow(table *inflight.Table, t *tracker, acks []int64) bool {
	p, sh := d.p, d.p.shared
	if t != nil && !t.syncEarly() {
		return false
	}
	deadline := sh.env.Now().Add(ackSyncTimeout)
	for len(acks) > 0 && !settlesAll(p.syncedAcks(), acks) {
		if !p.hasTable(table) || sh.env.Now() > deadline {
			return false
		}
		sh.committer.Hurry(p.key)
		sh.env.Sleep(10 * time.Millisecond)
	}
	return true
}

func settlesAll(s inflight.State, offsets []int64) bool {
	return !slices.ContainsFunc(offsets, func(offset int64) bool {
		_, acked := slices.BinarySearch(s.Ahead, offset)
		return offset > s.Committed && !acked
	})
}

func (p *Partition) hasTable(table *inflight.Table) bool {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.queue.table == table
}

func (d ownFiles) isSaved() bool {
	p := d.p
	return p.queue.table.Version() == p.queue.stored && p.shared.committer.Exact(p.key)
}

func (d ownFiles) readSettled() (s settledState, err error) {
	p := d.p
	p.stamp(p.shared.env.Now())
	if s.log, err = p.Open(); err != nil {
		return s, err
	}
	s.acks = p.syncedAcks()
	if t := p.tracker(); t != nil {
		s.end = t.syncedEnd()
	}
	return s, nil
}

func (d ownFiles) loadEndings() (s ending.Set, store func(ending.Set) error, err error) {
	p := d.p
	var loaded vfs.ID
	err = p.InDirectory(func(dir vfs.Dir) (err error) {
		loaded = dir.ID()
		s, err = p.readEndingsFile(dir)
		return err
	})
	return s, func(s ending.Set) error {
		err := p.InDirectory(func(dir vfs.Dir) error {
			if dir.ID() != loaded {
				return segment.ErrClosed
			}
			return s.Write(dir, p.identity())
		})
		if vfs.IsNoSpace(err) {
			p.shared.space.RequestRoom()
		}
		return err
	}, err
}

// groupLog is the durability of a replicated partition. It schedules nothing, because each tick of
// the group proposes whatever has changed.
type groupLog struct{ r *replica }

func (groupLog) tableChanged()          {}
func (groupLog) ledgerChanged(*tracker) {}

func (d groupLog) saveEarly(t *tracker) bool {
	return d.r.commitEarly(func() bool { return t.p.tracker() == t })
}

func (d groupLog) saveNow(table *inflight.Table, _ *tracker, _ []int64) bool {
	return d.r.commitEarly(func() bool { return d.r.p.hasTable(table) })
}

// savePool is not the pool that syncs journals, because saves that wait for other nodes could
// otherwise take all of its workers.
func (d groupLog) savePool() *task.Pool { return d.r.p.shared.trackers.commits }

func (d groupLog) awaitSave(s *leaseSave) func() error {
	deadline := d.r.p.shared.env.Now().Add(leaseCommitTimeout)
	return func() error {
		if s.done.WaitUntil(deadline) && !s.failed {
			return nil
		}
		return errNotCommitted
	}
}

func (d groupLog) isSaved() bool { return d.r.isSaved() }

func (d groupLog) readSettled() (s settledState, err error) {
	err = d.r.locked(func() (err error) {
		s, err = d.r.settled()
		return err
	})
	return s, err
}

func (d groupLog) loadEndings() (s ending.Set, store func(ending.Set) error, err error) {
	r := d.r
	var t *tenure
	err = r.locked(func() error {
		if t = r.tenure.Load(); t == nil {
			return private.ErrElsewhere
		}
		_, applied, err := r.open()
		if err == nil {
			s = applied.endings
		}
		return err
	})
	return s, func(s ending.Set) error { return r.proposeAndApply(t, r.endingsEntry(s).Encode(0)) }, err
}
