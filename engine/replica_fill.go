package engine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"narad/env/vfs"
	"narad/internal/ledger"
	"narad/internal/routing"
	"narad/internal/topicdir"
	"narad/segment"
)

// A replica that is behind its group's log, or damaged, is filled from another, one partition at a
// time. It first notes the source's consumer state, then copies the runs and the records which that
// covers, and installs the state last (R3). The source holds nothing back meanwhile:
//
//   - If retention overtakes the copy, the log starts again at the source's oldest offset.
//   - If a run is merged away, the fill fails, and the next one keeps what has been copied.
//   - If the topic is purged or deleted, the partition is left out. Its successor's entries are all
//     later than the start of the fill.
//
// Partitions thus end up at different points of the log, and its entries bring them together (R4).

const (
	// fillMark is in a partition's directory from before anything is removed until the fill ends.
	// The group's log may be intact meanwhile, and the replica must not lead with a short copy.
	fillMark = "filling"
	// discardedDir holds a partition's former files until a fill has replaced them.
	discardedDir = "discarded"
	// fillPatience is how long a fill waits for the metastore before it fails.
	fillPatience = time.Second
)

var errPartial = errors.New("a fill has not finished")

// fillSource sends a request to the replica that a fill copies. It returns at least one entry.
type fillSource func(request entry) ([]entry, error)

// Fill implements [routing.Replica].
func (g *replicaGroup) Fill(fetch func(request []byte) ([]byte, error)) error {
	e := g.engine
	if !e.gate.enter() {
		return ErrClosed
	}
	defer e.gate.leave()
	source := func(request entry) ([]entry, error) {
		if e.gate.isClosed() {
			return nil, ErrClosed
		}
		b, err := fetch(request.encode(0))
		if err != nil {
			return nil, err
		}
		reply, err := parseEntries(b)
		if err != nil || reply[0].kind != replyVersion {
			return reply, err
		}
		if !e.AwaitApplied(reply[0].version, e.env.Now().Add(fillPatience)) {
			return nil, fmt.Errorf("%w: the metastore is behind the source's", routing.ErrNotReady)
		}
		return nil, errRetired
	}

	// The partitions that the source has entries for are those of its metastore version.
	if _, err := source(entry{kind: askVersion}); err != errRetired {
		return errors.Join(err, routing.ErrNotReady)
	}
	for _, r := range g.all() {
		if err := r.fill(source); err != nil && err != errRetired {
			return err
		}
	}
	return nil
}

// all returns the group's partitions, whether or not they have a directory here.
func (g *replicaGroup) all() (all []*replica) {
	for _, t := range g.engine.allTopics() {
		for _, p := range t.partitions() {
			if p.replica != nil && p.replica.group.Load() == g {
				all = append(all, p.replica)
			}
		}
	}
	return all
}

func (r *replica) fill(source fillSource) error {
	state, err := source(r.entry(askState, 0))
	if err != nil {
		return err
	}
	if state[0].kind != replyEnd {
		return errBadEntry
	}
	// The source describes the clocks of its leaders by what they would read now.
	nowMs := r.p.topic.engine.env.Wall().UnixMilli()
	clocks := leaderClocks{SlowestMs: max(nowMs-state[0].stampMs, 0), Own: r.p.topic.engine.ownClock()}
	end, state := state[0].offset, state[1:]
	for _, x := range state {
		if x.kind == entryCheckpoint {
			clocks.Journal.AheadMs = nowMs - x.stampMs
		}
	}

	// A damaged copy is given up only now that an intact one is known to exist.
	var next int64
	err = r.fenced(func() error {
		log, _, err := r.openPartial()
		if errors.Is(r.check(err), routing.ErrReplicaDamaged) {
			return r.restart(0, true)
		}
		if err == nil {
			next = log.HighWatermark()
		}
		return err
	})
	if err != nil {
		return err
	}

	// The runs come first because they do not last, and again in case the log has restarted.
	var runs []uint64
	if runs, err = r.fillRuns(source, state); err != nil {
		return err
	}
	for next < end {
		if next, err = r.fillRecords(source, next); err != nil {
			return err
		}
	}
	if _, err = r.fillRuns(source, state); err != nil {
		return err
	}

	r.p.topic.engine.env.Point("engine: records filled, consumer state not")
	return r.fenced(func() error {
		state = slices.DeleteFunc(state, func(x entry) bool { return x.kind == replyRunSize })
		if err := r.apply(state, routing.UnknownClock); err != nil {
			return err
		}
		log, _, err := r.openPartial()
		if err != nil {
			return err
		}
		if err := r.verifyRuns(); err != nil { // not wrapped, since the damage may be the source's
			r.fetched = nil
			return fmt.Errorf("%w: %s: a copied run: %s", routing.ErrNotReady, r.p.key, err.Error())
		}
		r.probed.Store(true) // older entries may follow, whose runs the source no longer had
		isJournal := func(id uint64) bool { return r.state.journal.Prefix(id) != nil }
		r.state.arriving, r.fetched = slices.DeleteFunc(runs, isJournal), nil
		r.state.clocks, r.state.clocksChanged = clocks, true
		if err := r.save(); err != nil {
			return err
		}
		err = r.inDir(func(dir vfs.Dir) error { return r.endFill(dir, log.Oldest()) })
		r.partial = r.partial && err != nil
		return err
	})
}

// fillRecords copies some records from next on, and returns the new end of the log.
func (r *replica) fillRecords(source fillSource, next int64) (int64, error) {
	reply, err := source(r.entry(askRecords, next))
	if err != nil {
		return 0, err
	}
	x := reply[0]
	end := x.offset + int64(x.id)
	if x.kind != entryRecords || end <= next {
		return 0, fmt.Errorf("%w: the source has no records from offset %d", routing.ErrNotReady, next)
	}
	return end, r.fenced(func() error {
		if x.offset > next { // the records in between have expired, and so have all earlier ones
			if err := r.restart(x.offset, false); err != nil {
				return err
			}
		}
		return r.apply(reply[:1], routing.UnknownClock)
	})
}

// fillRuns copies the runs that a state lists, and returns their IDs.
func (r *replica) fillRuns(source fillSource, state []entry) (ids []uint64, err error) {
	for _, run := range state {
		if run.kind != replyRunSize {
			continue
		}
		ids = append(ids, run.id)
		var at int64 // an arriving run may have grown since an earlier fill
		err = r.fenced(func() error {
			at = r.fetched[run.id]
			return nil
		})
		for ; err == nil && at < run.offset; at += r.chunkSize() {
			err = r.fillChunk(source, run, at)
		}
		if err != nil {
			return nil, err
		}
	}
	return ids, nil
}

func (r *replica) fillChunk(source fillSource, run entry, at int64) error {
	request := r.entry(askRun, at)
	request.id = run.id
	reply, err := source(request)
	if err != nil {
		return err
	}
	x := reply[0]
	size := min(r.chunkSize(), run.offset-at)
	if x.kind != entryRun || x.id != run.id || x.offset != at || int64(len(x.body)) < size {
		return errBadEntry
	}
	return r.fenced(func() error {
		if err := r.writeChunk(x); err != nil {
			return err
		}
		if r.fetched == nil {
			r.fetched = map[uint64]int64{}
		}
		r.fetched[run.id] = at + size
		return nil
	})
}

// restart replaces the partition with an empty one whose next offset is base, for a fill. It
// requires the fence.
func (r *replica) restart(base int64, keep bool) error {
	p := r.p
	r.forget()
	r.dropExtent()
	r.partial = true
	r.damage.Store(new(fmt.Errorf("%w: %w", routing.ErrReplicaDamaged, errPartial))) // until it is empty
	if err := r.remakeDir(); err != nil {
		return err
	}
	err := r.inDir(func(dir vfs.Dir) error {
		if err := vfs.ReplaceFile(dir, fillMark, nil); err != nil {
			return err
		}
		p.topic.engine.env.Point("engine: fill marked, files not removed")
		if err := r.markUsed(nil); err != nil {
			return err
		}
		if err := r.empty(dir, keep); err != nil {
			return err
		}
		return segment.StartAt(dir, base)
	})
	if err == nil {
		r.state = &appliedState{journal: ledger.Mirror{Identity: p.identity()}}
		r.state.acks.Committed = -1
		p.ownsJournal.Store(true)
		r.damage.Store(nil)
	}
	return err
}

// remakeDir creates the partition's directory again if it is missing. An ordinary partition's never
// is, because that would hide the loss.
func (r *replica) remakeDir() error {
	p, root := r.p, r.p.topic.engine.root
	if _, err := root.Stat(p.path()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// It gets its name only with the mark in it, or a crash would leave it empty and trusted.
	temp := p.path() + "." + fillMark
	if err := errors.Join(vfs.RemoveAll(root, temp), root.Mkdir(temp)); err != nil {
		return err
	}
	dir, err := root.OpenDir(temp)
	if err != nil {
		return err
	}
	if err := errors.Join(vfs.ReplaceFile(dir, fillMark, nil), dir.Close()); err != nil {
		return err
	}
	if err := root.Rename(temp, p.path()); err != nil {
		return err
	}
	parent, err := root.OpenDir(topicdir.Path(p.key.Topic))
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

// emptyReplica durably removes a partition's files other than the fill's mark, or moves them to
// discardedDir. If that already has a file of the same name, the older one stays.
func emptyReplica(dir vfs.Dir, keep bool) error {
	files, err := dir.List()
	if err != nil {
		return err
	}
	// An attempt that failed may have moved files there, and not synced it.
	hasAside := slices.ContainsFunc(files, func(f vfs.Info) bool { return f.Name == discardedDir })
	files = slices.DeleteFunc(files, func(f vfs.Info) bool { return f.Dir || f.Name == fillMark })
	if len(files) == 0 && !hasAside {
		return nil
	}
	if keep {
		if files, err = moveAside(dir, files); err != nil {
			return err
		}
	}
	for _, f := range files { // last, so that no rename follows an unsynced removal (INV-38)
		if err := dir.Remove(f.Name); err != nil {
			return err
		}
	}
	if keep || hasAside {
		kept, err := dir.OpenDir(discardedDir)
		if err != nil {
			return err
		}
		if err := errors.Join(kept.Sync(), kept.Close()); err != nil {
			return err
		}
	}
	return dir.Sync()
}

// moveAside moves files to discardedDir, without a sync. It returns those whose name is taken.
func moveAside(dir vfs.Dir, files []vfs.Info) (left []vfs.Info, _ error) {
	if err := vfs.MakeDir(dir, discardedDir); err != nil {
		return nil, err
	}
	for _, f := range files {
		to := discardedDir + "/" + f.Name
		_, err := dir.Stat(to)
		if err == nil {
			left = append(left, f)
		} else if errors.Is(err, fs.ErrNotExist) {
			err = dir.Rename(f.Name, to)
		}
		if err != nil {
			return nil, err
		}
	}
	return left, nil
}

// checkPlaced fails unless the engine holds all the directories that the group has on this volume.
func (g *replicaGroup) checkPlaced() error {
	e := g.engine
	if !e.follower.cleared.Load() || e.AppliedVersion() < e.meta.Version() {
		return fmt.Errorf("%w: the engine has not caught up with the metastore", routing.ErrNotReady)
	}
	state := e.meta.State()
	for _, r := range g.all() {
		a := state.Placement(r.p.key.Topic).Of(r.p.index)
		if a.Group == g.number && a.HeldBy(e.opts.Cluster.Volume()) && !r.held.Load() {
			return r.notHeld()
		}
	}
	return nil
}

// Verify implements [routing.Replica].
func (g *replicaGroup) Verify() (found routing.Findings, _ error) {
	if err := g.checkPlaced(); err != nil {
		return found, err
	}
	err := g.each(func(r *replica) error {
		log, err := r.openWithoutBounds()
		if err != nil {
			return err
		}
		if err := r.verifyProgress(); r.lostFile != "" {
			found.NeedsReset = true
		} else if err != nil {
			return err
		}
		found.Records += log.HighWatermark()
		found.Scope += uint32(r.p.identity())
		_, marked, err := r.readUsed()
		if slices.Contains(marked, lostBounds) {
			found.LostBounds = true
			err = r.verifyStart(log)
		}
		for offset := log.Oldest(); offset < log.HighWatermark() && err == nil; offset++ {
			_, err = log.View(offset)
			if g.engine.gate.isClosed() {
				return ErrClosed
			}
		}
		return err
	})
	return found, err
}

// ResetProgress implements [routing.Replica].
func (g *replicaGroup) ResetProgress() error {
	if err := g.checkPlaced(); err != nil {
		return err
	}
	return g.each(func(r *replica) error {
		_, err := r.openWithoutBounds()
		if err == nil {
			err = r.verifyProgress()
		}
		for r.lostFile != "" {
			lost := r.lostFile
			if err := r.resetProgress(); err != nil {
				_ = r.lacks(lost) // the new file may be in place, but not durably
				return err
			}
			err = r.verifyProgress()
		}
		if errors.Is(r.check(err), routing.ErrReplicaDamaged) {
			return nil // it must not hide another partition's failure to write
		}
		return err
	})
}

// verifyProgress reads all the consumer state, and sets lostFile if some is lost. A ledger is
// of no use without one of its runs. It requires the fence.
func (r *replica) verifyProgress() error {
	_, _, err := r.open()
	if r.state == nil || r.partial {
		return err
	}
	inRuns := r.verifyRuns() // despite err, which may be about a run
	if _, damaged := errors.AsType[*ledger.DamageError](inRuns); damaged {
		return r.lacks(ledger.JournalName)
	}
	return cmp.Or(err, inRuns)
}

// verifyRuns reads the runs that the applied journal names. It requires the fence.
func (r *replica) verifyRuns() error {
	return r.inDir(func(dir vfs.Dir) error { return ledger.VerifyRuns(dir, r.state.journal.Runs()...) })
}

// Quarantine implements [routing.Replica].
func (g *replicaGroup) Quarantine() error {
	if err := g.checkPlaced(); err != nil {
		return err
	}
	return g.each((*replica).quarantine)
}

// quarantine makes separate copies of the partition and of what it has set aside, so that narad
// inspect reads both. It requires the fence.
func (r *replica) quarantine() error {
	p, root := r.p, r.p.topic.engine.root
	setAside, err := hasRecords(root, p.path()+"/"+discardedDir)
	if err != nil {
		return err
	}
	stored, err := hasRecords(root, p.path()) // the mark follows them by up to a second
	if err != nil {
		return err
	}
	used, _, err := r.readUsed()
	if err != nil {
		return err
	}
	if setAside {
		if err := r.quarantineSetAside(); err != nil {
			return err
		}
	}
	if !stored && !used {
		return nil
	}
	dir, err := root.OpenDir(topicdir.Path(p.key.Topic))
	if err != nil {
		return err
	}
	defer dir.Close()
	r.forget()
	return topicdir.QuarantinePartition(dir, p.index)
}

// hasRecords reports whether a directory exists and has a segment that is not empty.
func hasRecords(root vfs.Dir, path string) (bool, error) {
	dir, err := root.OpenDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer dir.Close()
	files, err := dir.List()
	return slices.ContainsFunc(files, isUsedSegment), err
}

func isUsedSegment(f vfs.Info) bool { return strings.HasSuffix(f.Name, ".log") && f.Size > 0 }

// Discard implements [routing.Replica]. The replica then is one that has applied nothing.
func (g *replicaGroup) Discard(keep bool) error {
	// A directory that is put to use later would bring its old contents along.
	if err := g.checkPlaced(); err != nil {
		return err
	}
	g.setTerm(nil)
	g.Expect(nil)
	return g.each(func(r *replica) error {
		r.forget()
		if err := r.remakeDir(); err != nil {
			return err
		}
		if err := r.markUsed(nil); err != nil {
			return err
		}
		return r.inDir(func(dir vfs.Dir) error {
			if err := r.empty(dir, keep); err != nil {
				return err
			}
			return removeMark(dir, fillMark)
		})
	})
}

// Serve implements [routing.Replica].
func (g *replicaGroup) Serve(request []byte) (reply []byte, err error) {
	e := g.engine
	if !e.gate.enter() {
		return nil, ErrClosed
	}
	defer e.gate.leave()
	x, err := parseEntry(request)
	if err != nil {
		return nil, err
	}
	if x.kind != askVersion {
		var r *replica
		if r, err = g.find(x.at, x.version); err == nil {
			reply, err = r.serve(x)
		}
		if err != errRetired {
			return reply, err
		}
	}
	return appendSized(nil, entry{kind: replyVersion, version: e.meta.Version()}.encode(0)), nil
}

func (r *replica) serve(x entry) (reply []byte, err error) {
	var log *segment.Log
	err = r.fenced(func() (err error) {
		var s *appliedState
		if log, s, err = r.open(); err != nil {
			return err
		}
		switch x.kind {
		case askState:
			reply, err = r.serveState(log, s)
		case askRun:
			reply, err = r.serveChunk(s, x)
		case askRecords:
		default:
			err = errBadEntry
		}
		return err
	})
	if err != nil || x.kind != askRecords {
		return reply, err
	}
	reply, err = r.serveRecords(log, x.offset) // without the fence, which Apply needs
	if r.p.absent() == errRetired {
		return nil, errRetired
	}
	return reply, r.check(err)
}

// serveState describes the applied state. It requires the fence.
func (r *replica) serveState(log *segment.Log, s *appliedState) (reply []byte, err error) {
	add := func(x entry) { reply = appendSized(reply, x.encode(0)) }
	r.followOwnClock(s)
	nowMs := r.p.topic.engine.env.Wall().UnixMilli()
	end := r.entry(replyEnd, log.HighWatermark())
	end.stampMs = nowMs - s.clocks.SlowestMs
	add(end)
	add(r.entry(entryOldest, log.Oldest()))
	add(r.entry(entryAcks, 0).withAcks(s.acks))
	addRun := func(id uint64, size int64) {
		x := r.entry(replyRunSize, size)
		x.id = id
		add(x)
	}
	if journal := s.journal.Bytes(); journal != nil {
		x := r.entry(entryCheckpoint, 0)
		x.body, x.stampMs = journal, nowMs-s.clocks.Journal.AheadMs-clockSlackMs
		if len(journal) > r.limit(entryBytes) {
			x.body, x.id = nil, ledger.RunID(journal)
			addRun(x.id, int64(len(journal)))
		}
		add(x)
	}

	err = r.inDir(func(dir vfs.Dir) error {
		// The receiver never gets the earlier chunks of an arriving run from the log.
		ids := slices.Clone(s.arriving)
		for _, run := range s.journal.Runs() {
			ids = append(ids, run.ID)
			run.Cursor = max(run.Cursor, run.Count-1) // no chunk would show that its end is missing
			if err := ledger.VerifyRuns(dir, run); err != nil {
				return err
			}
		}
		for _, id := range ids {
			info, err := dir.Stat(ledger.Run{ID: id}.Name())
			if err != nil {
				return err
			}
			addRun(id, info.Size)
		}

		cursors, err := r.readCursors(dir, s)
		if cursors == nil {
			return err
		}
		x := r.entry(entryCursors, 0)
		x.body, err = json.Marshal(cursors)
		add(x)
		return err
	})
	return reply, err
}

// serveChunk returns part of a run. It requires the fence.
func (r *replica) serveChunk(s *appliedState, x entry) ([]byte, error) {
	if journal := s.journal.Prefix(x.id); journal != nil {
		return appendSized(nil, r.journalChunk(journal, x.offset).encode(0)), nil
	}
	if !hasRun(s.journal.Runs(), x.id) && !slices.Contains(s.arriving, x.id) {
		return nil, fmt.Errorf("%w: the ledger of %s has dropped a run", routing.ErrNotReady, r.p.key)
	}
	info, err := r.p.topic.engine.root.Stat(r.p.path() + "/" + ledger.Run{ID: x.id}.Name())
	if err != nil {
		return nil, err
	}
	chunk, err := r.readChunk(x.id, x.offset, info.Size)
	for _, run := range s.journal.Runs() {
		if err == nil && run.ID == x.id { // the receiver could only refuse it, again and again (R5)
			err = run.VerifyChunk(x.offset, chunk.body)
		}
	}
	return appendSized(nil, chunk.encode(0)), err
}

// serveRecords returns about entryBytes of records from an offset on, or from the oldest one.
func (r *replica) serveRecords(log *segment.Log, from int64) ([]byte, error) {
	var records []segment.Record
	for size := 0; size < r.limit(entryBytes); {
		rec, err := log.View(from + int64(len(records)))
		if below, removed := errors.AsType[*segment.FloorError](err); removed {
			from, records, size = below.Oldest, nil, 0
			continue
		}
		if errors.Is(err, segment.ErrAboveHW) {
			break
		}
		if err != nil {
			return nil, err
		}
		records, size = append(records, rec), size+rec.Size()+minEntryRecord
	}
	x := r.entry(entryRecords, from)
	if len(records) > 0 {
		x.stampMs = records[0].CommittedMs
	}
	return appendSized(nil, x.encodeRecords(records)), nil
}
