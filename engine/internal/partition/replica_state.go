package partition

import (
	"errors"
	"slices"
	"time"

	"narad/committer"
	"narad/engine/ending"
	"narad/engine/event"
	"narad/engine/internal/skew"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
)

// appliedState is a replica's consumer state as of the last entry applied. The partition's openMu
// guards it.
//
// Apply changes this state only in memory, and also keeps small commits of records in a buffer. A
// crash loses nothing, because the group's log can replay both. Sync saves them, and only then may
// the group's log drop the entries:
//
//	closed (nil) ──load──► saved ──Apply──► unsaved ──save──► saved ──idle──► closed
type appliedState struct {
	acks    inflight.State
	journal ledger.Mirror
	endings ending.Set
	clocks  skew.Bounds
	// acksIndex is a Raft index by which the group had reached these acks. It is 0 if they come
	// from a fill or from the file, because a replay of older entries may then move them back (R4).
	acksIndex uint64
	// ledgerMs is a reading of the ledger's clock that the group had reached by the Raft index
	// ledgerIndex.
	ledgerMs    int64
	ledgerIndex uint64
	// arriving lists the runs of which chunks have been applied since the last checkpoint. The next
	// checkpoint will name them.
	arriving []uint64
	// end is the offset after the records that were last applied, or 0. Only the simulator's
	// checkers use it.
	end int64
	// removeBelow is the offset of a removal that has not succeeded yet, or 0.
	removeBelow int64
	// borrowed is the leader's consumer state as of the last trim. Compaction uses it until
	// borrowedUntil; see borrowState.
	borrowed      settledState
	borrowedUntil env.Instant

	// A partition that has lost all its files would look like a new one. The used mark tells them
	// apart: it is a file next to the partition's directory, which lists the files that must be in
	// that directory; see [topicdir.UsedName].
	used       bool     // the log has had records, so the partition needs the mark
	marked     []string // the files that the mark lists now
	hasEndings bool     // there is a file of endings, or the next save writes one
	hasCursors bool     // there is a file of cursors; they are not kept in memory

	// unsaved is set by every change, and cleared by a save that completes. The other flags select
	// the optional steps of that save. Each is cleared once its step is done, so a save that fails
	// is resumed by the next.
	unsaved        bool
	endChanged     bool // flush the log, and sync its bounds
	acksChanged    bool // write the acks
	endingsChanged bool // write the endings
	clocksChanged  bool // write the clocks
	removeRuns     bool // remove the runs that are no longer needed
}

// noteRecords has the next save record the end of the log in its bounds.
func (s *appliedState) noteRecords() {
	s.endChanged = true
	s.unsaved = true
}

// noteFirstRecord has the next save write the bounds and the acks, and then the used mark.
func (s *appliedState) noteFirstRecord() {
	s.used = true
	s.acksChanged = true
	s.noteRecords()
}

// setAcks replaces the acks. A caller that knows their index sets acksIndex afterwards.
func (s *appliedState) setAcks(acks inflight.State) {
	s.acks = acks
	s.acksIndex = 0
	s.acksChanged = true
	s.unsaved = true
}

// setEndings replaces the endings, if they differ.
func (s *appliedState) setEndings(endings ending.Set) {
	if endings != s.endings {
		s.replaceEndings(endings)
	}
}

func (s *appliedState) replaceEndings(endings ending.Set) {
	s.endings = endings
	s.hasEndings, s.endingsChanged, s.unsaved = true, true, true
}

// noteClocks has the next save write the clocks.
func (s *appliedState) noteClocks() {
	s.clocksChanged = true
	s.unsaved = true
}

// noteCheckpoint records that a checkpoint has been applied to the journal. Any run that it does
// not name is now garbage, even one that was arriving.
func (s *appliedState) noteCheckpoint() {
	s.arriving = nil
	s.removeRuns = true
	s.unsaved = true
}

// noteCursors has the next save add the file of cursors to the used mark, if it is new.
func (s *appliedState) noteCursors() {
	if !s.hasCursors {
		s.hasCursors = true
		s.unsaved = true
	}
}

// progressFiles returns the files of consumer state that the used mark must list after a save.
func (s *appliedState) progressFiles() []string {
	names := []string{committer.AheadFile}
	if s.journal.Bytes() != nil {
		names = append(names, ledger.JournalName)
	}
	if s.hasEndings {
		names = append(names, ending.FileName)
	}
	if s.hasCursors {
		names = append(names, topicdir.CursorsName)
	}
	return names
}

// Sync implements [routing.Replica].
func (g *replicaGroup) Sync() error {
	for next := g.BeginSync(); ; {
		if done, err := next(); done {
			return err
		}
	}
}

// syncPart is the time after which one part of a sync starts no further partition. The group can
// apply entries between the parts.
const syncPart = 100 * time.Millisecond

// BeginSync implements [routing.Replica]. It goes on after a partition has failed, and reports all
// failures at the end.
func (g *replicaGroup) BeginSync() func() (done bool, err error) {
	sh := g.shared
	left := g.held()
	index := g.applied.Load()
	var failed error
	return func() (bool, error) {
		if !sh.gate.Enter() {
			return true, topicdir.ErrClosed
		}
		defer sh.gate.Leave()
		// The ledgers' timer normally does this, but it does not run on a node that leads nothing.
		if resized := sh.trackers.dedupResized.Swap(false); resized {
			sh.trackers.shareDedup()
		}

		until := sh.env.Now().Add(time.Duration(sh.env.Limit(int(syncPart))))
		errs := g.spread(sh.env.Limit(diskTasks), len(left), until, func(i int) error {
			return left[i].locked(func() error { return left[i].sync(index) })
		})
		failed = errors.Join(failed, errors.Join(errs...))
		left = left[len(errs):]
		if len(left) > 0 {
			return false, nil
		}
		g.pruneWitness()
		return true, failed
	}
}

// Durable implements [routing.Replica].
func (g *replicaGroup) Durable(index uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !slices.ContainsFunc(g.members, func(r *replica) bool {
		from := r.unsavedFrom.Load()
		return from != 0 && from <= index && r.held.Load() && r.p.Phase() != event.Retired
	})
}

// sync saves the partition for a sync that began at an index of the group's log, and closes it if
// it is an idle follower. It requires openMu.
func (r *replica) sync(index uint64) error {
	if err := r.save(); err != nil {
		return err
	}
	if r.state == nil || r.partial {
		return nil
	}
	r.noteExtent(index)
	if r.isIdleFollower() {
		r.closeSaved()
	}
	return nil
}

// isIdleFollower reports whether the partition is led elsewhere, has been unused for a while, and
// has no removal to retry. A leader's idle partitions are closed like ordinary ones (idle.go).
func (r *replica) isIdleFollower() bool {
	sh := r.p.shared
	unused := env.Instant(r.p.used.Load()) < sh.env.Now().Add(-sh.opts.IdleAfter)
	return unused && r.removeAt.Load() == 0 && !r.leads()
}

// closeSaved closes a partition whose state has been saved. It requires openMu.
func (r *replica) closeSaved() {
	r.state = nil
	_ = r.p.shut(r.p.Phase()) // all records are durable
}

// save makes the applied state durable, and removes the runs that it no longer names. It requires
// openMu.
func (r *replica) save() error {
	s := r.state
	if s == nil || !s.unsaved {
		return nil
	}
	// Sync the log and its bounds file, which records where the log ends. Once the group's log has
	// dropped these records, only that file can show that the partition's log has lost its tail
	// (R5).
	if s.endChanged {
		log, _, err := r.openPartial()
		if err != nil {
			return err
		}
		if err := log.SyncBounds(); err != nil {
			r.dropIfFailed(log)
			return err
		}
		s.endChanged = false
	}
	return r.inDir(func(dir vfs.Dir) error { return r.saveFiles(dir, s) })
}

// saveFiles writes the consumer state, in an order that is safe against crashes. The used mark is
// written after the files that it lists, and a run is removed only after the journal that no longer
// names it is durable.
func (r *replica) saveFiles(dir vfs.Dir, s *appliedState) error {
	p, sh := r.p, r.p.shared
	if s.endingsChanged { // before the acks that they qualify
		if err := s.endings.Write(dir, p.identity()); err != nil {
			return err
		}
		s.endingsChanged = false
	}
	if s.acksChanged {
		acks := committer.State{Committed: s.acks.Committed, Ahead: s.acks.Ahead}
		if err := committer.Seed(dir, p.identity(), acks); err != nil {
			return err
		}
		s.acksChanged = false
	}
	if s.clocksChanged {
		if err := skew.File.Write(dir, topicdir.LeaderClockName, s.clocks); err != nil {
			return err
		}
		s.clocksChanged = false
	}
	if err := s.journal.Save(dir); err != nil {
		return err
	}
	if files := s.progressFiles(); s.used && !slices.Equal(files, s.marked) {
		if err := r.markUsed(files); err != nil {
			return err
		}
		s.marked = files
	}
	if s.removeRuns {
		sh.env.Point("engine: replicated ledger saved, runs not removed")
		_ = ledger.RemoveRuns(dir, r.needsRun) // a failure leaves garbage for the next time
		s.removeRuns = false
	}
	s.unsaved = false
	r.unsavedFrom.Store(0)
	sh.emit(event.ReplicaSaved{
		Key: p.key, Incarnation: p.info.ID, End: s.end, Acks: s.acks, Journal: s.journal.Bytes(),
	})
	return nil
}

// needsRun reports whether a run is named by the applied journal, or may be by a later one.
func (r *replica) needsRun(id uint64) bool {
	s := r.state
	if hasRun(s.journal.Runs(), id) || slices.Contains(s.arriving, id) || r.fetched[id] > 0 {
		return true
	}
	if t := r.tenure.Load(); t != nil {
		// Hold t.mu until the ledger has been checked too. Otherwise a run could move from the
		// ledger to a waiting checkpoint between the two checks, and both would miss it.
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.names(id) {
			return true
		}
	}
	q := r.p.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.tracker != nil && q.tracker.ledger.Uses(id)
}

func hasRun(runs []ledger.Run, id uint64) bool {
	return slices.ContainsFunc(runs, func(r ledger.Run) bool { return r.ID == id })
}
