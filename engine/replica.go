package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"

	"narad/committer"
	"narad/engine/event"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/ledger"
	"narad/internal/metastore"
	"narad/internal/routing"
	"narad/internal/topicdir"
	"narad/segment"
)

// A replicated partition has ordinary files on three nodes, which only the entries of its group's
// log change (replica_apply.go). To the rest of the engine it is Elsewhere, unless this node leads
// the group. It is then Serving and is consumed like any other, except that its lease table and
// ledger are proposed to the log instead of written (replica_lead.go).
//
//	produce ─► entry ─► the leader assigns offsets ─► committed ─► Apply ─► partition log
//	lease table, ledger ─► Tick ─► entries ─► committed ─► Apply ─► memory ─► Sync ─► files
//
//	R1  An offset has one record and commit time on all replicas, which the leader assigns. Apply
//	    skips what a log has and stops at a hole. Only a duplicate's verdict is a replica's own.
//	R2  The files hold only committed state, so a deposed leader has nothing to repair. The
//	    exceptions are harmless: a run that no journal names, and the removal or compaction of old
//	    records.
//	R3  Consumer state is applied after the records that it covers, and a checkpoint after its runs.
//	R4  Entries converge: after any state, the entries from an earlier one on lead to the same end.
//	R5  A replica never skips a corrupt record and never clamps its state. It reports the damage,
//	    and neither leads nor serves as a source until a fill has replaced it (replica_fill.go).
//	R6  A new leader takes every time that it inherits to be as late as it can have been
//	    (replica_clock.go).
//	R7  A copy is set aside by one rename, and is never compared with another. Only its group knows
//	    when it may be removed (replica_aside.go).
//	R8  A replica is damaged if its files are behind what it had synced, or if a record that it
//	    skips differs from the entry's (replica_witness.go).

// replica is what a replicated partition adds to an ordinary one.
type replica struct {
	p      *partition
	group  atomic.Pointer[replicaGroup] // nil until the assignment is known
	held   atomic.Bool                  // it has a directory here; changes under queueState.fence
	tenure atomic.Pointer[tenure]       // nil unless it is led here; likewise
	damage atomic.Pointer[error]        // wraps routing.ErrReplicaDamaged; nil once replaced
	probed atomic.Bool                  // Probe or a fill has found all its files
	// removeAt is the [env.Instant] at which a failed removal is tried again, or 0.
	removeAt atomic.Int64

	// queueState.fence guards the fields below.
	state   *appliedState    // nil until it is needed
	partial bool             // a fill has emptied it, and has not finished
	fetched map[uint64]int64 // how many bytes of each run an unfinished fill has copied
	// cursors are those that were saved in cursorsTerm. They stay current if a failed handover
	// gives this node another tenure in that term.
	cursors     []savedCursor
	cursorsTerm uint64
}

// newReplica returns nil for a partition of an ordinary topic.
func newReplica(p *partition) *replica {
	if !p.topic.info.Replicated() {
		return nil
	}
	r, e := &replica{p: p}, p.topic.engine
	at := metastore.PartitionEpoch{Topic: p.key.Topic, Incarnation: p.topic.info.ID, Partition: p.index}
	if a, _ := e.meta.State().Assignment(at); a.Replicated() {
		r.group.Store(e.group(a.Group))
	}
	return r
}

// leads reports whether this node serves the partition as its leader.
func (r *replica) leads() bool { return r.tenure.Load() != nil }

// hold starts using the partition's directory. It requires e.changing.
func (r *replica) hold(a metastore.Assignment) {
	if r.held.Load() {
		return
	}
	g := r.p.topic.engine.group(a.Group)
	r.group.Store(g)
	r.p.queue.fence.Lock()
	defer r.p.queue.fence.Unlock()
	g.mu.Lock()
	r.held.Store(true)
	if !slices.Contains(g.members, r) {
		g.members = append(slices.Clip(g.members), r)
	}
	g.mu.Unlock()
	_ = r.check(r.lead()) // the next tick tries again
}

// release closes a partition whose directory does not belong here. It requires e.changing.
func (r *replica) release() {
	if !r.held.Load() {
		return
	}
	r.p.queue.fence.Lock()
	defer r.p.queue.fence.Unlock()
	r.held.Store(false)
	r.forget()
}

// forget closes the partition, and drops all that is known about its files. It requires the fence.
func (r *replica) forget() {
	r.follow()
	_ = r.p.shut(event.Elsewhere) // all records are durable
	r.p.forgetLog()
	r.p.hadJournal.Store(false)
	r.state, r.partial, r.fetched = nil, false, nil
	r.damage.Store(nil)
}

// fenced runs do under the fence if the partition has a directory here, and notes any damage. It
// returns errRetired, as is, if the incarnation has ended.
func (r *replica) fenced(do func() error) error {
	p := r.p
	p.queue.fence.Lock()
	defer p.queue.fence.Unlock()
	switch phase := p.phase(); {
	case phase == event.Retired || phase == event.Closed:
		return p.absent()
	case !r.held.Load():
		return r.notHeld()
	}
	return r.check(do())
}

func (r *replica) notHeld() error {
	return fmt.Errorf("%w: %s has no directory here", routing.ErrNotReady, r.p.key)
}

// check returns err, or the partition's damage if err shows that it has lost something.
func (r *replica) check(err error) error {
	if err == nil || errors.Is(err, routing.ErrReplicaDamaged) {
		return err
	}
	_, inLog := errors.AsType[*segment.DamageError](err)
	_, inLedger := errors.AsType[*ledger.DamageError](err)
	_, inFiles := errors.AsType[*CorruptError](err)
	if inLog || inLedger || inFiles || errors.Is(err, segment.ErrHole) || errors.Is(err, fs.ErrNotExist) {
		return r.damaged(err)
	}
	return err
}

// damageError describes damage to the partition.
func (r *replica) damageError(cause error) error {
	return &routing.DamageError{Key: r.p.key, Incarnation: r.p.topic.info.ID, Cause: cause.Error()}
}

// damaged marks the partition as damaged, and asks for a fill (R5).
func (r *replica) damaged(cause error) error {
	err := r.damageError(cause)
	if r.p.phase() == event.Retired || !r.held.Load() {
		return err // its files are being removed
	}
	r.damage.Store(&err)
	r.askForFill(err)
	return err
}

func (r *replica) askForFill(cause error) {
	if log := r.p.topic.engine.replicas.groups.Load(); log != nil {
		(*log).RequestFill(r.group.Load().number, cause)
	}
}

// reportRefusal tells the groups that this node's copies of a refused topic are unusable. It would
// otherwise lead partitions that it cannot serve, and count as one of their three copies.
func (t *topic) reportRefusal(placement metastore.Placement) {
	e := t.engine
	cause, log := t.whyRefused(), e.replicas.groups.Load()
	if cause == nil || log == nil {
		return
	}
	for _, a := range placement.All() {
		if a.Replicated() && a.HeldBy(e.opts.Cluster.Volume()) {
			(*log).RequestFill(a.Group, cause)
		}
	}
}

// open returns the log and the applied state, in any phase. It requires the fence.
func (r *replica) open() (*segment.Log, *appliedState, error) {
	if r.partial {
		return nil, nil, r.damageError(errPartial)
	}
	return r.openPartial()
}

// openPartial is like open, but lets a fill go on with what it has begun.
func (r *replica) openPartial() (*segment.Log, *appliedState, error) {
	if err := r.damage.Load(); err != nil {
		return nil, nil, *err
	}
	log, err := r.openLog()
	if err == nil && r.state == nil {
		err = r.inDir(func(dir vfs.Dir) error { return r.load(dir, log.HighWatermark()) })
	}
	if err == nil {
		err = r.checkExtent(log)
	}
	return log, r.state, err
}

// openLog returns the log, even if the replica is damaged. It requires the fence.
func (r *replica) openLog() (*segment.Log, error) {
	p := r.p
	p.stamp(p.topic.engine.env.Now())
	p.queue.mu.Lock()
	log := p.log
	p.queue.mu.Unlock()
	if log == nil {
		return p.loadLog()
	}
	return log, nil
}

// load reads the applied state, and checks it against the end of the log.
func (r *replica) load(dir vfs.Dir, hw int64) error {
	p := r.p
	if _, err := dir.Stat(fillMark); err == nil {
		return r.damaged(errPartial)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	acks, report, err := committer.Recover(dir, p.identity(), hw)
	if err != nil {
		return err
	}
	s := &appliedState{acks: inflight.State{Committed: acks.Committed, Ahead: acks.Ahead}}
	s.journal.Identity = p.identity()
	if err := s.journal.Load(dir); err != nil {
		return err
	}
	if err := r.loadClocks(dir, s); err != nil {
		return err
	}
	if s.arriving, err = unnamedRuns(dir, s.journal.Runs()); err != nil {
		return err
	}
	hadRecords, marked, err := r.readUsed()
	if err != nil {
		return err
	}
	hadAcks := slices.Contains(marked, committer.AheadFile)
	hadJournal := slices.Contains(marked, ledger.JournalName) || p.hadJournal.Load()
	s.used, s.marked = hadAcks, marked // without acks, the next entry renews the mark
	found := s.journal.Bytes() != nil
	switch {
	case hadRecords && hw == 0: // as a leader it would assign offsets that the others have, and skip
		return r.damaged(errors.New("its log is missing"))
	case report.Clamped || s.journal.Mark() > hw:
		return r.damaged(fmt.Errorf("its consumer state passes the end of its log at offset %d", hw))
	case report.Slots.Newest < 0 && (hadAcks || report.Slots.Exists): // save tears no file
		return r.damaged(errLostFile(committer.AheadFile))
	case !found && hadJournal:
		return r.damaged(errLostFile(ledger.JournalName))
	case found:
		p.seenTracked.Store(true)
		s.unsaved = true // it may have a torn tail
	}
	s.hasCursors = slices.Contains(marked, topicdir.CursorsName)
	cursors, err := r.readCursors(dir, s)
	if err != nil {
		return err
	}
	// New records would pass such a cursor before its feed could see that it is too high.
	pastEnd := func(c topicdir.Cursor) bool { return c.Next > hw }
	if cursors != nil && slices.ContainsFunc(cursors.Cursors, pastEnd) {
		return r.damaged(errLostFile(topicdir.CursorsName))
	}
	if cursors != nil {
		s.noteCursors()
	}
	p.ownsJournal.Store(true) // so that nothing else rewrites it
	r.state = s
	return nil
}

// readCursors returns the children's cursors, or nil if the partition has never had any.
func (r *replica) readCursors(dir vfs.Dir, s *appliedState) (*topicdir.Cursors, error) {
	cursors, err := topicdir.ReadCursors(dir)
	missing := errors.Is(err, fs.ErrNotExist)
	switch {
	case missing && !s.hasCursors:
		return nil, nil
	case missing || errors.Is(err, topicdir.ErrDamaged):
		return nil, r.damaged(errLostFile(topicdir.CursorsName))
	case err != nil:
		return nil, err
	}
	return &cursors, nil
}

func errLostFile(name string) error { return fmt.Errorf("its %s is missing or corrupt", name) }

// unnamedRuns lists the runs in a directory other than the named ones. Only the next checkpoint
// tells those that were arriving from garbage. Empty ones are left out, since a fill copies chunks.
func unnamedRuns(dir vfs.Dir, named []ledger.Run) (ids []uint64, err error) {
	files, err := dir.List()
	for _, f := range files {
		if id, ok := ledger.ParseRunName(f.Name); ok && f.Size > 0 && !hasRun(named, id) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// readUsed reports whether the partition is marked as having had records, and which files the mark
// lists. Earlier builds listed none, or only the file of acks.
func (r *replica) readUsed() (hadRecords bool, files []string, _ error) {
	const maxSize = 1 << 20
	mark, err := vfs.ReadFile(r.p.topic.engine.root, r.p.path()+topicdir.UsedSuffix, maxSize)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil, nil
	}
	return err == nil, strings.Fields(string(mark)), err
}

// markUsed durably sets that mark, or removes it if files is nil. It must be set only after a
// record, the log's bounds and the files are durable, and removed before they are. It requires the
// fence.
func (r *replica) markUsed(files []string) error {
	p := r.p
	dir, err := p.topic.engine.root.OpenDir(topicdir.Path(p.key.Topic))
	if err != nil {
		return err
	}
	defer dir.Close()
	name := topicdir.UsedName(p.index)
	if files != nil {
		return vfs.ReplaceFile(dir, name, []byte(strings.Join(files, "\n")+"\n"))
	}
	return removeMark(dir, name)
}

// removeMark durably removes a file. It syncs even if there is none, because an attempt that failed
// may have removed this file or others (vfs D6).
func removeMark(dir vfs.Dir, name string) error {
	if err := dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return dir.Sync()
}

// inDir runs do on the partition's directory, under its naming lock. It requires the fence.
func (r *replica) inDir(do func(vfs.Dir) error) error {
	p := r.p
	dir, err := p.topic.engine.root.OpenDir(p.path())
	if err != nil {
		return err
	}
	defer dir.Close()
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	return do(dir)
}

// entry returns an entry for the partition.
func (r *replica) entry(kind entryKind, offset int64) entry {
	version := r.p.topic.engine.meta.Version()
	return entry{kind: kind, offset: offset, version: version, at: r.p.Address()}
}
