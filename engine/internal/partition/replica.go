package partition

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/ledger"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/segment"
)

// A replicated partition has the same files as any other, on each of three nodes. Many partitions
// share one Raft group (replica_group.go), and together they are its state machine: records and
// consumer state reach their files when committed entries are applied. In these comments, "the
// group's log" is the Raft log, and "the log" alone is the partition's log of records.
//
// To the rest of the engine the partition is Elsewhere, unless this node leads the group. On the
// leader it is Serving, and is consumed like any other partition. The difference is that changes to
// its lease table and ledger are proposed to the group instead of being written to files
// (replica_lead.go).
//
//	produce ─► the leader assigns offsets ─► committed ─► Apply ─► log's buffer ─► Sync ─► files
//	lease table, ledger ─► Tick ─► entries ─► committed ─► Apply ─► memory ─► Sync ─► files
//
// Records are proposed through [Partition.Proposal], or in replica_fanout.go if they come from a
// parent topic. Apply is in replica_apply.go, and Sync in replica_state.go.
//
// A replica whose files are corrupt or incomplete is damaged, and there are three remedies. A mend
// fetches only the unreadable records from its peers. A fill copies the partition from a peer, and
// is also how a Raft snapshot is installed. A recovery is an operator's last resort once a group
// has lost its majority: it starts the group again from one replica, the survivor.
//
// The invariants are:
//
//	R1  An offset has the same record and commit time on all replicas. The leader assigns both.
//	    Apply skips the records that the log already has, and fails rather than leave a hole. Only
//	    the verdict on whether a record is a duplicate (dedup.go) is made by each replica itself.
//	R2  The files hold only committed state, so a deposed leader has nothing to roll back. The
//	    exceptions are harmless: a run that no journal names, and the removal or compaction of old
//	    records.
//	R3  Consumer state is applied and saved after the records that it refers to, and a ledger's
//	    checkpoint after the runs that it names.
//	R4  Replay converges: applying the group's log again from an earlier index leads to the same
//	    state.
//	R5  A replica never skips a corrupt record and never clamps its state, because a peer has a
//	    better copy. It reports the damage, and does not lead until it is mended (replica_mend.go)
//	    or filled (replica_fill.go). Only the survivor of a recovery gives up records that a
//	    consumer may need (replica_survivor.go).
//	R6  A new leader converts each timestamp of an earlier leader to the latest value that clock
//	    skew allows, so that nothing becomes due or expires early (package skew).
//	R7  A copy that is replaced is set aside by a single rename, and is never compared with another
//	    copy. Only the group decides when it may be removed (replica_aside.go).
//	R8  A replica is damaged if its files hold less than it had synced, or if an entry has a
//	    different record for an offset that its log already has (replica_witness.go).

// replica is the state that a replicated partition has in addition to an ordinary one. It exists on
// every node, whether or not that node stores the partition. It is in one of these states:
//
//	absent     !held           it has no directory here; left by hold, entered by release
//	following  held            it applies entries
//	leading    tenure != nil   it also serves consumers; entered by lead, left by follow
//	damaged    damage != nil   open fails, so it applies nothing until a mend or a fill
//	filling    partial         a fill has started it over; only openPartial succeeds
type replica struct {
	p     *Partition
	group atomic.Pointer[replicaGroup] // nil until the assignment is known

	// These change under openMu, and may be read without it.
	held   atomic.Bool
	tenure atomic.Pointer[tenure]

	// damage is nil, or an error that wraps routing.ErrReplicaDamaged. Any task that reads the
	// files may set it, even without openMu. Setting it does not end a leader's tenure: that
	// happens when the group steps down.
	damage atomic.Pointer[error]
	probed atomic.Bool // Probe or a fill has confirmed that no file is missing
	// recoveries is incremented whenever a recovery verifies this copy; see [finding.refresh].
	recoveries atomic.Uint32
	// removeAt is the [env.Instant] at which to retry a failed removal of old segments, or 0.
	removeAt atomic.Int64
	// unsavedFrom is the Raft index at which the oldest call of Apply ended whose effects are not
	// saved yet. It is 0 if everything is saved.
	unsavedFrom atomic.Uint64

	// mendingSince is when the first attempt to mend the damage began, or 0. It belongs to the
	// group's task.
	mendingSince env.Instant

	// openMu guards the fields below.
	state   *appliedState  // nil while the partition is closed
	buffer  segment.Buffer // records that are applied but not written; used by the open log
	partial bool
	fetched map[uint64]int64 // how many bytes of each run an unfinished fill has copied
	// borrowed holds the records that the last mend fetched from peers, if it could not finish.
	// Should a recovery follow, it uses them instead of giving them up.
	borrowed map[int64]segment.Record
	// cursors are the fan-out cursors that this node last saved as the leader of cursorsTerm. If a
	// handover of the leadership fails, the node resumes leading in the same term, and they are
	// still current.
	cursors     []savedCursor
	cursorsTerm uint64
}

func newReplica(p *Partition) *replica {
	sh := p.shared
	r := &replica{p: p}
	at := metastore.PartitionEpoch{
		Topic: p.key.Topic, Incarnation: p.info.ID, Partition: p.index,
	}
	if a, _ := sh.meta.State().Assignment(at); a.Replicated() {
		r.group.Store(sh.group(a.Group))
	}
	return r
}

// leads reports whether this node serves the partition as its leader.
func (r *replica) leads() bool { return r.tenure.Load() != nil }

// hold starts using the partition's directory. The caller must exclude other changes to topics.
func (r *replica) hold(a metastore.Assignment) {
	if r.held.Load() {
		return
	}
	g := r.p.shared.group(a.Group)
	r.group.Store(g)
	r.p.queue.openMu.Lock()
	defer r.p.queue.openMu.Unlock()
	g.add(r)
	// The partition may arrive while this node leads the group. If it cannot be served yet, the
	// next tick tries again.
	_ = r.check(r.lead())
}

// release closes a partition whose directory does not belong here. The caller must exclude other
// changes to topics.
func (r *replica) release() {
	if !r.held.Load() {
		return
	}
	r.p.queue.openMu.Lock()
	defer r.p.queue.openMu.Unlock()
	r.held.Store(false)
	r.forget()
}

// forget closes the partition, and drops all that is known about its files. It requires openMu.
func (r *replica) forget() {
	r.follow()
	_ = r.p.shut(event.Elsewhere) // the group's log has any record that this fails to write
	r.buffer = segment.Buffer{}
	r.p.ForgetLog()
	r.p.hadJournal.Store(false)
	r.state = nil
	r.unsavedFrom.Store(0)
	r.partial = false
	r.fetched, r.borrowed = nil, nil
	r.damage.Store(nil)
}

// locked runs do under openMu, and passes its error through check. It fails without calling do if
// the partition has no directory here, or if the incarnation has ended. In the latter case the
// error is ErrRetired, which is never wrapped, so callers compare it with ==.
//
// If do runs out of disk space, some of the node's reserved space is released and do is called
// again.
func (r *replica) locked(do func() error) error {
	p := r.p
	p.queue.openMu.Lock()
	defer p.queue.openMu.Unlock()
	switch phase := p.Phase(); {
	case phase == event.Retired || phase == event.Closed:
		return p.absent()
	case !r.held.Load():
		return r.notHeld()
	}
	return r.check(p.shared.space.Retry(0, do))
}

func (r *replica) notHeld() error {
	return fmt.Errorf("%w: %s has no directory here", routing.ErrNotReady, r.p.key)
}

// check marks the partition as damaged if err shows a loss of data, and then returns the damage.
// It returns any other err as it is.
func (r *replica) check(err error) error {
	if err == nil || errors.Is(err, routing.ErrReplicaDamaged) {
		return err
	}
	if isDataLoss(err) {
		return r.damaged(err)
	}
	return err
}

// isDataLoss reports whether err means that stored data is corrupt or missing. An I/O error does
// not, because it may be transient.
func isDataLoss(err error) bool {
	_, inLog := errors.AsType[*segment.DamageError](err)
	_, inLedger := errors.AsType[*ledger.DamageError](err)
	_, inFiles := errors.AsType[*topicdir.CorruptError](err)
	missing := errors.Is(err, segment.ErrHole) || errors.Is(err, fs.ErrNotExist)
	return inLog || inLedger || inFiles || missing
}

// damageError describes damage to the partition.
func (r *replica) damageError(cause error) error {
	return &routing.DamageError{
		Key: r.p.key, Incarnation: r.p.info.ID, Cause: cause.Error(),
		Diverged: errors.Is(cause, errDiverged),
	}
}

// damaged marks the partition as damaged, and asks for a fill (R5).
func (r *replica) damaged(cause error) error {
	err := r.damageError(cause)
	if r.p.Phase() == event.Retired || !r.held.Load() {
		return err // its files are being removed
	}
	r.damage.Store(&err)
	r.p.replacements.Add(1)
	r.askForFill(err)
	return err
}

func (r *replica) askForFill(cause error) {
	if groups := r.p.shared.Groups(); groups != nil {
		groups.RequestFill(r.group.Load().number, cause)
	}
}

// open returns the log and the applied state, in any phase. It requires openMu.
func (r *replica) open() (*segment.Log, *appliedState, error) {
	if r.partial {
		return nil, nil, r.damageError(errPartial)
	}
	return r.openPartial()
}

// openPartial is like open, but also succeeds on the incomplete copy of a fill in progress.
func (r *replica) openPartial() (*segment.Log, *appliedState, error) {
	if err := r.damage.Load(); err != nil {
		return nil, nil, *err
	}
	log, err := r.openLog()
	if err != nil {
		return nil, nil, err
	}
	if r.state == nil {
		err := r.inDir(func(dir vfs.Dir) error { return r.load(dir, log.HighWatermark()) })
		if err != nil {
			return nil, nil, err
		}
	}
	if err := r.checkExtent(log); err != nil {
		return nil, nil, err
	}
	return log, r.state, nil
}

// openLog returns the log, and counts as a use of the partition. It requires openMu.
func (r *replica) openLog() (*segment.Log, error) {
	p := r.p
	p.stamp(p.shared.env.Now())
	p.queue.mu.Lock()
	log := p.log
	p.queue.mu.Unlock()
	if log == nil {
		return p.loadLog()
	}
	return log, nil
}

// load sets r.state from the files, given the log's high watermark. It requires openMu.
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
	s.arriving, err = unnamedRuns(dir, s.journal.Runs())
	if err != nil {
		return err
	}
	hadRecords, marked, err := r.readUsed()
	if err != nil {
		return err
	}
	s.marked = marked
	s.used = slices.Contains(marked, committer.AheadFile) // if not, the next entry renews the mark
	s.hasCursors = slices.Contains(marked, topicdir.CursorsName)

	if hadRecords && hw == 0 {
		// The partition has had records, but its log is empty. As a leader it would assign offsets
		// that the other replicas already have, and they would skip its new records (R1).
		return r.damaged(errors.New("its log is missing"))
	}
	if err := r.checkLoaded(s, report, hw); err != nil {
		return r.damaged(err)
	}
	if s.journal.Bytes() != nil {
		p.seenTracked.Store(true)
		s.unsaved = true // the journal's tail may be torn, or only in the page cache
	}
	if err := r.loadCursors(dir, s, hw); err != nil {
		return err
	}
	if err := r.loadEndings(dir, s, hw); err != nil {
		return err
	}
	p.ownsJournal.Store(true) // so that nothing else rewrites it
	r.state = s
	return nil
}

// checkLoaded returns an error if the acks or the journal are lost, or refer to records that the
// log lacks. An ordinary partition would clamp them and go on. A replica reports damage instead,
// because it can get the correct state from a peer (R5).
func (r *replica) checkLoaded(s *appliedState, acks committer.Report, hw int64) error {
	if acks.Clamped || s.journal.Mark() > hw {
		return fmt.Errorf("its consumer state passes the end of its log at offset %d", hw)
	}
	// A save replaces the file of acks atomically, so one without a valid slot is corrupt, not
	// torn.
	hadAcks := slices.Contains(s.marked, committer.AheadFile) || acks.Slots.Exists
	if hadAcks && acks.Slots.Newest < 0 {
		return errLostFile(committer.AheadFile)
	}
	hadJournal := slices.Contains(s.marked, ledger.JournalName) || r.p.hadJournal.Load()
	if hadJournal && s.journal.Bytes() == nil {
		return errLostFile(ledger.JournalName)
	}
	return nil
}

// loadCursors notes whether the partition has cursors, and checks them against the end of the log.
func (r *replica) loadCursors(dir vfs.Dir, s *appliedState, hw int64) error {
	file, err := r.readCursors(dir, s)
	if err != nil || file == nil {
		return err
	}
	// A cursor past the end of the log must be caught now. New records would make it look valid
	// before fan-out could notice, and the child topic would never get those records.
	pastEnd := func(c topicdir.Cursor) bool { return c.Next > hw }
	if slices.ContainsFunc(file.Cursors, pastEnd) {
		return r.damaged(errLostFile(topicdir.CursorsName))
	}
	s.noteCursors()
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

// unnamedRuns lists the runs in a directory that the journal does not name. Each is either garbage
// or belongs to a checkpoint that has not been applied yet, and only the next checkpoint tells
// which. Empty files are left out, because a fill copies a run chunk by chunk, and so would not
// create them on its receiver.
func unnamedRuns(dir vfs.Dir, named []ledger.Run) (ids []uint64, err error) {
	files, err := dir.List()
	for _, f := range files {
		if id, ok := ledger.ParseRunName(f.Name); ok && f.Size > 0 && !hasRun(named, id) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// readUsed reads the used mark (see appliedState). It reports whether the mark exists, which means
// that the partition has had records, and returns the files that the mark lists. The list may be
// empty, or name only consumer.ahead, although the partition has more files. It requires openMu.
func (r *replica) readUsed() (hadRecords bool, files []string, _ error) {
	const maxSize = 1 << 20
	mark, err := vfs.ReadFile(r.p.shared.root, r.p.path()+topicdir.UsedSuffix, maxSize)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil, nil
	}
	if err == nil && !utf8.Valid(mark) {
		// The mark is corrupt, as after a bad sector. Its existence still shows that the partition
		// has had records, so rewrite it with the list that is in memory, if any.
		if r.state != nil {
			files = r.state.marked
		}
		_ = r.markUsed(files) // the next read tries again
		return true, files, nil
	}
	return err == nil, strings.Fields(string(mark)), err
}

// markUsed durably writes the used mark with the given list of files. Those files, the log's bounds
// file and at least one record must be durable first. Otherwise a crash could leave the mark
// without them, and they would seem to have been lost. It requires openMu.
func (r *replica) markUsed(files []string) error {
	return r.inTopicDir(func(topic vfs.Dir) error {
		list := strings.Join(files, "\n") + "\n"
		return vfs.ReplaceFile(topic, topicdir.UsedName(r.p.index), []byte(list))
	})
}

// unmarkUsed durably removes the used mark of a partition that starts over. It requires openMu.
func (r *replica) unmarkUsed() error {
	return r.inTopicDir(func(topic vfs.Dir) error {
		return removeMark(topic, topicdir.UsedName(r.p.index))
	})
}

// removeMark durably removes a file. It syncs the directory even if the file is already gone,
// because an earlier attempt may have removed this file or others, and failed before its sync (vfs
// D6).
func removeMark(dir vfs.Dir, name string) error {
	if err := dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return dir.Sync()
}

// inDir runs do on the partition's directory, under its naming lock. It requires openMu.
func (r *replica) inDir(do func(vfs.Dir) error) error {
	p := r.p
	dir, err := p.shared.root.OpenDir(p.path())
	if err != nil {
		return err
	}
	defer dir.Close()
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	return do(dir)
}

// entry returns an entry for the partition, stamped with the current metastore version.
func (r *replica) entry(kind entry.Kind, offset int64) entry.Entry {
	version := r.p.shared.meta.Version()
	return entry.Entry{Kind: kind, Offset: offset, Version: version, At: r.p.Address()}
}

// limit returns one of the sizes at which an entry or a chunk ends; see [env.Env.Limit].
func (r *replica) limit(n int) int { return r.p.shared.env.Limit(n) }

// HoldsReplica reports whether the partition is replicated and has a directory here.
func (p *Partition) HoldsReplica() bool {
	return p.replica != nil && p.replica.held.Load()
}
