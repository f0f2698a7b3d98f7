package engine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/committer"
	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/ledger"
	"narad/internal/routing"
	"narad/internal/topicdir"
	"narad/segment"
)

// changes is what a call of Apply has for one partition.
type changes struct {
	replica *replica
	entries []entry
}

// Apply implements [routing.Replica]. Each partition gets one commit, however many entries it has.
func (g *replicaGroup) Apply(entries [][]byte, last uint64, from routing.Clock) error {
	if !g.engine.gate.enter() {
		return ErrClosed
	}
	defer g.engine.gate.leave()

	var all []changes
	for _, b := range entries {
		x, err := parseEntry(b)
		if err != nil {
			return err
		}
		r, err := g.find(x.at, x.version)
		if errors.Is(err, routing.ErrNotReady) && g.isFromLostMetadata(x) {
			r, err = g.find(x.at, g.engine.meta.Version())
		}
		if err == errRetired {
			continue
		}
		if err != nil {
			return err
		}
		i := slices.IndexFunc(all, func(c changes) bool { return c.replica == r })
		if i < 0 {
			i, all = len(all), append(all, changes{replica: r})
		}
		all[i].entries = append(all[i].entries, x)
	}

	errs := g.spread(diskTasks, len(all), env.Forever, func(i int) error {
		return all[i].replica.fenced(func() error { return g.applyChanges(all[i], last, from) })
	})
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	g.applied.Store(last)
	return nil
}

// applyChanges applies a partition's entries, unless they continue a log that a purge or a delete
// has removed, and that a recovery has since forgotten. The founder finds such a partition empty,
// but not damaged as it would be after any other loss. It requires the fence.
func (g *replicaGroup) applyChanges(c changes, last uint64, from routing.Clock) error {
	r := c.replica
	log, s, err := r.open()
	if err != nil {
		return err
	}
	err = r.check(r.apply(c.entries, from))
	if errors.Is(err, routing.ErrReplicaDamaged) && log.HighWatermark() == 0 && g.foundsAlone() {
		r.forget()
		return nil
	}
	isAcks := func(x entry) bool { return x.kind == entryAcks }
	if err == nil && slices.ContainsFunc(c.entries, isAcks) {
		s.acksIndex = last
	}
	return err
}

// isFromLostMetadata reports whether an entry names a version beyond the end of the metastore. The
// founder of a recovered group may have such entries, and would wait for that version in vain.
func (g *replicaGroup) isFromLostMetadata(x entry) bool {
	meta := g.engine.meta
	return g.foundsAlone() && meta.Confirm() == nil && x.version > meta.Version()
}

// foundsAlone reports whether the group is being founded again from this replica.
func (g *replicaGroup) foundsAlone() bool {
	e := g.engine
	wanted := e.meta.State().Group(g.number)
	return wanted != nil && wanted.Converging && len(wanted.Founders) == 1 &&
		wanted.Founders[0].Volume == e.opts.Cluster.Volume()
}

// ApplyRecords implements [routing.Replica]. An older checkpoint may name runs that a fill has
// removed, whereas any state that was once true is safe to keep.
func (g *replicaGroup) ApplyRecords(entries [][]byte, last uint64, from routing.Clock) error {
	isState := func(b []byte) bool {
		x, err := parseEntry(b)
		return err == nil && x.kind != entryRecords
	}
	return g.Apply(slices.DeleteFunc(slices.Clone(entries), isState), last, from)
}

// apply applies a partition's entries, the records first (R3). It requires the fence.
func (r *replica) apply(entries []entry, from routing.Clock) error {
	log, s, err := r.openPartial()
	if err != nil {
		return err
	}
	var records []segment.Record
	var base int64
	for _, x := range entries {
		r.noteClock(s, x, from)
		if x.kind != entryRecords {
			continue
		}
		s.endChanged, s.unsaved = true, true
		if x.offset != base+int64(len(records)) {
			if err := r.commit(log, base, records); err != nil {
				return err
			}
			base, records = x.offset, nil
		}
		if records, err = x.appendRecords(records); err != nil {
			return err
		}
	}
	if err := r.commit(log, base, records); err != nil {
		return err
	}

	if !s.used && log.HighWatermark() > 0 {
		s.used, s.endChanged, s.acksChanged, s.unsaved = true, true, true, true
	}

	r.p.topic.engine.env.Point("engine: records applied, consumer state not")
	r.p.progress.Add(1)
	for _, x := range entries {
		if err := r.applyState(log, s, x); err != nil {
			return err
		}
	}
	return nil
}

// commit stores the records that belong at the offsets from base on.
func (r *replica) commit(log *segment.Log, base int64, records []segment.Record) error {
	if len(records) == 0 {
		return nil
	}
	if err := r.checkSkipped(log, base, records); err != nil {
		return err
	}
	p, e := r.p, r.p.topic.engine
	size := diskSize(records)
	if err := e.space.acquire(size, true); err != nil {
		return err
	}
	defer e.space.release(size)

	for i := range records {
		// A message gets its ID from its origin if its topic becomes tracked later.
		if o := &records[i].Origin; o.IsZero() {
			*o = segment.Origin{Log: p.identity(), Seq: uint64(base) + uint64(i)}
		}
	}
	p.noteFields(records)
	t := r.tenure.Load()
	if t != nil {
		r.restartDelays(records)
	}
	if err := log.CommitAt(base, records); err != nil {
		return r.logFailed(log, err)
	}
	if t != nil {
		e.trackers.want(p, false) // delays run, and are counted, without a consumer
	}
	return nil
}

// logFailed returns the error of a write, and has a poisoned log recovered before the next.
func (r *replica) logFailed(log *segment.Log, err error) error {
	if log.Err() != nil {
		r.p.dropLog(log)
	}
	return err
}

// removeOld removes the segments that the leader has removed. If that fails, Probe tries again: a
// file that cannot be deleted must not keep the group from applying its entries. It requires the
// fence.
func (r *replica) removeOld(log *segment.Log, s *appliedState) error {
	e := r.p.topic.engine
	_, err := log.RemoveBelow(s.removeBelow)
	if err == nil {
		s.removeBelow = 0
		r.removeAt.Store(0)
		return nil
	}
	r.removeAt.Store(int64(e.env.Now().Add(reclaimBackoff)))
	if log.Err() != nil || errors.Is(r.check(err), routing.ErrReplicaDamaged) {
		return r.logFailed(log, err)
	}
	e.emit(event.RetentionFailed{Key: r.p.key, Err: err})
	return nil
}

// applyState applies an entry other than records.
func (r *replica) applyState(log *segment.Log, s *appliedState, x entry) (err error) {
	p := r.p
	switch x.kind {
	case entryRecords:
		return nil
	case entryAcks:
		return r.applyAcks(log, s, x)
	case entryOldest:
		// A failed removal raises Oldest too, but leaves files. A leader has tasks that retry it,
		// and that this call might have to wait for.
		if leads := r.tenure.Load() != nil; leads && x.offset <= log.Oldest() {
			return nil
		}
		// Trim may be ahead of this log, and a refound would give those offsets to new records.
		s.removeBelow = max(s.removeBelow, min(x.offset, log.HighWatermark()))
		return r.removeOld(log, s)
	case entryCheckpoint:
		p.seenTracked.Store(true)
		if len(x.body) > 0 {
			err = s.journal.Reset(x.body)
		} else {
			err = r.inDir(func(dir vfs.Dir) error { return s.journal.ResetFromRun(dir, x.id) })
		}
		if err == nil {
			s.arriving, s.removeRuns = nil, true
		}
	case entryBatch:
		err = s.journal.Append(ledger.Position{Checkpoint: uint32(x.id), At: x.offset}, x.body)
	case entryRun:
		return r.applyChunk(s, x)
	case entryCursors:
		var file topicdir.Cursors
		if json.Unmarshal(x.body, &file) != nil {
			return errBadEntry
		}
		if err := r.inDir(file.Write); err != nil || s.hasCursors {
			return err
		}
		s.hasCursors = true // for the mark
	default:
		return errBadEntry
	}

	s.unsaved = true
	if hw := log.HighWatermark(); err == nil && s.journal.Mark() > hw {
		return r.damaged(fmt.Errorf("its ledger passes the end of its log at offset %d", hw))
	}
	return err
}

func (r *replica) applyAcks(log *segment.Log, s *appliedState, x entry) error {
	acks, end, err := x.acks()
	if err != nil {
		return err
	}
	if hw := log.HighWatermark(); end > hw {
		return r.damaged(fmt.Errorf("its acks pass the end of its log at offset %d", hw))
	}
	s.acks, s.acksChanged, s.unsaved = acks, true, true
	s.acksIndex = 0

	q := r.p.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.table != nil {
		q.durable = x.offset // a majority has synced the entry
	}
	return nil
}

// applyChunk lists a run as arriving only once it has a file. A fill's request would take a listed
// run without one for damage.
func (r *replica) applyChunk(s *appliedState, x entry) error {
	t := r.tenure.Load()
	readFromThisFile := t != nil && t.names(x.id)
	if !readFromThisFile {
		if err := r.writeChunk(x); err != nil {
			return err
		}
	}
	if !slices.Contains(s.arriving, x.id) {
		s.arriving = append(s.arriving, x.id)
	}
	return nil
}

func (r *replica) writeChunk(x entry) error {
	return r.inDir(func(dir vfs.Dir) error { return ledger.WriteChunk(dir, x.id, x.offset, x.body) })
}

// Sync implements [routing.Replica].
func (g *replicaGroup) Sync() error {
	for next := g.BeginSync(); ; {
		if done, err := next(); done {
			return err
		}
	}
}

// syncPart is the time after which a part of a sync begins no further partition.
const syncPart = 100 * time.Millisecond

// BeginSync implements [routing.Replica]. A partition that fails holds up no other.
func (g *replicaGroup) BeginSync() func() (done bool, err error) {
	e, left, index := g.engine, g.held(), g.applied.Load()
	var failed error
	return func() (bool, error) {
		if !e.gate.enter() {
			return true, ErrClosed
		}
		defer e.gate.leave()
		if e.trackers.dedupResized.Swap(false) {
			e.trackers.shareDedup() // a node that leads nothing has no ledger, and so no timer
		}
		errs := g.spread(diskTasks, len(left), e.env.Now().Add(syncPart), func(i int) error {
			return left[i].fenced(func() error { return left[i].sync(index) })
		})
		failed = errors.Join(failed, errors.Join(errs...))
		if left = left[len(errs):]; len(left) > 0 {
			return false, nil
		}
		g.pruneWitness()
		return true, failed
	}
}

// sync saves the partition for a sync that began at an index. It also closes one that a follower
// has not used for a while; a leader's are left to the idle closer. It requires the fence.
func (r *replica) sync(index uint64) error {
	if err := r.save(); err != nil || r.state == nil || r.partial {
		return err
	}
	r.noteExtent(index)
	e := r.p.topic.engine
	idle := env.Instant(r.p.used.Load()) < e.env.Now().Add(-e.opts.IdleAfter) && r.removeAt.Load() == 0
	if idle && r.tenure.Load() == nil {
		r.state = nil
		_ = r.p.shut(r.p.phase()) // all records are durable
	}
	return nil
}

// save makes the applied state durable, and removes the runs that it no longer names. It requires
// the fence.
func (r *replica) save() error {
	s := r.state
	if s == nil || !s.unsaved {
		return nil
	}
	if s.endChanged { // the group's log is about to drop the records (R5)
		log, _, err := r.openPartial()
		if err != nil {
			return err
		}
		if err := log.SyncBounds(); err != nil {
			return err
		}
		s.endChanged = false
	}
	return r.inDir(func(dir vfs.Dir) error {
		if s.acksChanged {
			acks := committer.State{Committed: s.acks.Committed, Ahead: s.acks.Ahead}
			if err := committer.Seed(dir, r.p.identity(), acks); err != nil {
				return err
			}
			s.acksChanged = false
		}
		if s.clocksChanged {
			if err := clockFile.Write(dir, topicdir.LeaderClockName, s.clocks); err != nil {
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
			r.p.topic.engine.env.Point("engine: replicated ledger saved, runs not removed")
			_ = ledger.RemoveRuns(dir, r.needsRun) // a failure leaves garbage for the next time
		}
		s.unsaved, s.removeRuns = false, false
		r.p.topic.engine.emit(event.ReplicaSaved{
			Key: r.p.key, Incarnation: r.p.topic.info.ID, Acks: s.acks, Journal: s.journal.Bytes(),
		})
		return nil
	})
}

// needsRun reports whether a run is named by the applied journal, or may be by a later one.
func (r *replica) needsRun(id uint64) bool {
	s := r.state
	if hasRun(s.journal.Runs(), id) || slices.Contains(s.arriving, id) || r.fetched[id] > 0 {
		return true
	}
	if t := r.tenure.Load(); t != nil && t.names(id) {
		return true
	}
	q := r.p.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.tracker != nil && q.tracker.ledger.Uses(id)
}

func hasRun(runs []ledger.Run, id uint64) bool {
	return slices.ContainsFunc(runs, func(r ledger.Run) bool { return r.ID == id })
}
