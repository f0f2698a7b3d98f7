package fanout

import (
	"errors"
	"io/fs"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

// saveEvery bounds how far the cursor file lags, and so how much work a crash repeats.
const saveEvery = time.Second

// A moving partition is frozen while its feed drains, so the timeout must stay well below the 5 s
// after which a source aborts the move.
const (
	drainTimeout = time.Second
	drainPoll    = 2 * time.Millisecond
)

var errForeign = errors.New("the file belongs to another partition")

// feed serves the links of one parent partition for one assignment epoch. Its task starts, wakes
// and stops the workers, and saves their cursors.
type feed struct {
	fanout        *Fanout
	at            dispatch.Address
	assignment    metastore.Assignment
	term          uint64           // of the group's leader, if the partition is replicated
	before        *metastore.State // the last state applied before this feed started
	afterCrash    bool             // the previous run did not stop gracefully
	loop          *env.Loop
	noLingerUntil atomic.Int64 // env.Instant until which the workers do not linger
	quietUntil    atomic.Int64 // env.Instant until which they send nothing to remote children

	// Owned by the loop.
	found    *topicdir.Cursors // the cursor file at startup; nil until read
	followed *metastore.State  // the state whose links the workers reflect
	retry    backoff
	saveAt   env.Instant

	saving *env.Mutex // serializes writes to the cursor file

	mu      sync.Mutex // guards the fields below and the workers' progress
	workers []*worker  // copy-on-write
	version uint64     // metastore version of followed
	unsaved bool
	// These are for the finisher.
	fanoutOnly bool        // the topic's setting, as of followed
	finishFrom base.Offset // where it continues; math.MaxInt64 while it is at work
	ended      []delivered // by the links that have ended, as far as it has yet to pass them
}

func startFeed(f *Fanout, at dispatch.Address, state *metastore.State) *feed {
	a := assignmentOf(state, keyOf(at))
	d := &feed{
		fanout: f, at: at, assignment: a, term: state.Leader(a.Group).Term,
		before: f.last, afterCrash: f.crashed,
		loop: f.env.NewLoop(), saving: f.env.NewMutex(), finishFrom: math.MaxInt64,
	}
	d.loop.Start("fan-out feed", d.round)
	return d
}

func (d *feed) epoch() metastore.PartitionEpoch {
	return metastore.PartitionEpoch{
		Topic: d.at.Topic, Incarnation: d.at.Incarnation, Partition: d.at.Partition,
		Epoch: d.assignment.Epoch,
	}
}

// current reports whether the partition is still the one that the feed was started for.
func (d *feed) current(state *metastore.State) bool {
	t, _ := state.Topic(d.at.Topic)
	return t.ID == d.at.Incarnation && assignmentOf(state, keyOf(d.at)).Epoch == d.assignment.Epoch
}

// status describes the partition's log. A replicated one may have had another leader, and so other
// cursors, before the metastore's state shows that the feed's epoch has ended.
func (d *feed) status() (private.PartitionView, error) {
	log, err := d.fanout.engine.PartitionStatus(d.at)
	if err == nil && log.Term != d.term {
		err = private.ErrElsewhere
	}
	return log, err
}

// round is the body of the feed's loop. It runs after each commit to the parent, each metastore
// change that concerns it, and each cursor's first unsaved move. It wakes the workers even while it
// is backing off, because they do not depend on the cursor file.
func (d *feed) round() env.Instant {
	now := d.fanout.env.Now()
	var err error
	if now >= d.retry.until {
		err = d.follow()
	}
	for _, w := range d.workers {
		w.loop.Wake()
	}
	if now < d.retry.until {
		return d.retry.until
	}

	// Save the cursors, at most once per saveEvery.
	if err == nil && d.isUnsaved() {
		if now < d.saveAt {
			return d.saveAt
		}
		if err = d.save(); err == nil {
			d.saveAt = now.Add(saveEvery)
		}
	}

	if d.retry.note(d.fanout.env.Now(), err) {
		d.fanout.opts.Event(CursorsFailed{d.at, err})
	}
	if err != nil {
		return d.retry.until
	}
	return env.Forever
}

// follow gives each link a worker, and stops the workers of links that have ended.
func (d *feed) follow() error {
	if d.found == nil {
		if err := d.load(); err != nil {
			return err
		}
	}
	state := d.fanout.store.State()
	if state == d.followed || !d.current(state) {
		return nil
	}
	// The feed is not woken for a change to other topics, so such a change must give it no work.
	links := state.Children(d.at.Topic)
	serves := func(w *worker, l metastore.Link) bool { return w.name.Epoch == l.Epoch }
	var log private.PartitionView
	if !slices.EqualFunc(d.workers, links, serves) {
		var err error
		if log, err = d.status(); err != nil {
			return err
		}
	}

	var workers, added []*worker
	for _, link := range links {
		at := slices.IndexFunc(d.workers, func(w *worker) bool { return serves(w, link) })
		if at >= 0 {
			workers = append(workers, d.workers[at])
			continue
		}
		w := newWorker(d, link, d.firstCursor(state, link, log))
		workers = append(workers, w)
		added = append(added, w)
	}
	ended := slices.DeleteFunc(slices.Clone(d.workers), func(w *worker) bool {
		return slices.Contains(workers, w)
	})

	d.mu.Lock()
	d.workers = workers
	d.followed = state
	d.version = state.Sequence()
	if len(added) > 0 || len(ended) > 0 {
		d.unsaved = true
	}
	d.noteLinksLocked(added, ended)
	d.mu.Unlock()

	for _, w := range added {
		w.loop.Start("fan-out worker", w.round)
	}
	stopWorkers(ended)
	return nil
}

// load reads the cursor file into d.found. A damaged or foreign file is reported and counts as
// empty, so its links restart at their attach points.
func (d *feed) load() error {
	d.fanout.env.Point("fanout: feed started, cursors not read")
	if !d.fanout.awaitApplied(d.fanout.store.Version(), d.fanout.env.Now().Add(maxBackoff)) {
		return errBehind // the directory may still belong to an earlier epoch
	}
	// Opening the log clamps the file. Until it opens, the operator may replace the directory.
	log, err := d.status()
	if err != nil {
		return err
	}
	if log.Sealed && !d.assignment.Replicated() { // an earlier run may have handed the cursors over
		d.fanout.seal(d.epoch())
	}

	var file topicdir.Cursors
	err = d.fanout.engine.InDirectory(d.at, func(dir vfs.Dir) (err error) {
		file, err = d.read(dir)
		return err
	})
	if errors.Is(err, topicdir.ErrDamaged) || err == errForeign {
		d.fanout.opts.Event(CursorsFailed{d.at, err})
		err = nil
	}
	if err != nil {
		return err
	}

	// An older state lacks links that have a cursor, and the next save would drop those cursors.
	if file.Version > d.fanout.store.Version() {
		if err := d.fanout.store.Confirm(); err != nil {
			return err
		}
	}
	d.found = &file
	return nil
}

func (d *feed) read(dir vfs.Dir) (topicdir.Cursors, error) {
	file, err := topicdir.ReadCursors(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return topicdir.Cursors{}, nil
	}
	if err == nil && (file.Incarnation != d.at.Incarnation || file.Partition != d.at.Partition) {
		return topicdir.Cursors{}, errForeign
	}
	return file, err
}

// firstCursor returns a link's saved cursor, or else its attach point. A log that has lost its tail
// reuses offsets, so the cursor is then rewound: duplicates are better than a gap.
func (d *feed) firstCursor(
	s *metastore.State, l metastore.Link, log private.PartitionView,
) topicdir.Cursor {
	c := topicdir.InitialCursor(l, d.at.Partition)
	lineage, saved := l.Start(d.at.Partition).Lineage, false
	for _, found := range d.found.Cursors {
		if found.Epoch == l.Epoch {
			c, lineage = found, d.found.Lineage
			saved = true
		}
	}

	// A replica's cursors match its log, but an attach point may be past the end of a founder's.
	if a := assignmentOf(s, keyOf(d.at)); !saved && a.Refounded() {
		if lineage == a.LogLineage() {
			lineage = a.TruncatedIn // it was attached since
		} else {
			c.Next = min(c.Next, log.Oldest)
		}
	}

	// Below this offset, the log still has the records that the cursor was counting.
	agreed := s.Common(metastore.PartitionEpoch{
		Topic: d.at.Topic, Incarnation: d.at.Incarnation, Partition: d.at.Partition, Epoch: lineage,
	})
	// The metastore does not know where a restored log ends, but its own cursor file matches it.
	restored := saved && agreed == 0 && !d.assignment.Copied
	if !restored {
		c.Next = min(c.Next, max(agreed, log.Oldest))
	}
	if c.Next > log.HighWatermark {
		c.Next = log.Oldest
	}

	// Messages that came and went while the link was being attached were never owed to the child.
	if t, _ := s.Topic(d.at.Topic); t.DeleteAcked && !saved {
		c.Next = max(c.Next, log.Oldest)
	}

	name := Cursor{d.at, l.Child, l.Epoch}
	current := layoutOf(s, name)
	// An older metastore may lack partitions of the child, and copies for them would fail forever.
	if max(c.Layout.Partitions, c.Grown.Partitions) > current.Partitions {
		c.Layout = current
		c.Grown, c.GrownFrom = metastore.Layout{}, 0
	}
	// The link's layout may be long out of date for a partition that was added or purged after the
	// attach. As a note, the current one is saved before its first use (F4). If the cursor was lost
	// instead, records may be resent to other partitions, which is reported below.
	if hasAttachPoint := int(d.at.Partition) < len(l.Starts); !saved && !hasAttachPoint {
		c.Grown, c.GrownFrom = current, 0
	}

	if c.Next != log.HighWatermark {
		if reason := d.replayReason(l, lineage, saved); reason != "" {
			d.fanout.opts.Event(Replaying{name, c.Next, reason})
		}
	}
	return c
}

// replayReason returns why a child may receive duplicates from a link's first cursor, or "".
// lineage is the cursor's, and saved says whether it came from the file.
func (d *feed) replayReason(l metastore.Link, lineage uint64, saved bool) string {
	switch {
	case lineage != d.assignment.TruncatedIn:
		return "the partition was restored or promoted"
	case !d.ranBefore(l):
		return ""
	case !saved: // even a local child, if it has grown, was purged, or its copies have expired
		return "its cursor is missing"
	case d.afterCrash && l.Remote != nil: // a local child deduplicates (F3)
		return "the node did not stop gracefully"
	case d.assignment.Replicated() && l.Remote != nil:
		return "the partition has a new leader"
	}
	return ""
}

// ranBefore reports whether an earlier feed, on any node, served a link for this partition.
func (d *feed) ranBefore(l metastore.Link) bool {
	t, _ := d.before.Topic(d.at.Topic)
	was, _ := d.before.Link(d.at.Topic, l.Child)
	return was.Epoch == l.Epoch && t.ID == d.at.Incarnation && d.at.Partition < t.Partitions
}

func (d *feed) isUnsaved() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.unsaved
}

// fileLocked returns the current cursors in the form of their file. d.mu must be held.
func (d *feed) fileLocked() topicdir.Cursors {
	file := topicdir.Cursors{
		Incarnation: d.at.Incarnation, Partition: d.at.Partition, Lineage: d.assignment.TruncatedIn,
		Version: d.version,
	}
	for _, w := range d.workers {
		file.Cursors = append(file.Cursors, w.cursor)
	}
	return file
}

// save makes the current cursors durable.
func (d *feed) save() error {
	d.saving.Lock()
	defer d.saving.Unlock()
	d.mu.Lock()
	file := d.fileLocked()
	sources := make([]uint32, len(d.workers))
	for i, w := range d.workers {
		if sink, local := w.sink.(*localSink); local {
			sources[i] = sink.source
		}
	}
	d.unsaved = false // before the write, so that a cursor that moves during it is saved later
	d.mu.Unlock()
	err := d.fanout.engine.SaveCursors(d.at, d.term, file, sources)
	if err != nil {
		d.mu.Lock()
		d.unsaved = true
		d.mu.Unlock()
	}
	return err
}

// stop stops the feed's tasks, and saves the cursors if the partition is still local.
func (d *feed) stop() {
	d.loop.Stop()
	if d.found != nil && len(d.fanout.store.State().Children(d.at.Topic)) == 0 {
		_ = d.follow() // removes the last cursors from the file; a stale one is harmless
	}
	d.quietUntil.Store(int64(env.Forever)) // or a worker with a backlog would outlast the drain
	d.drain()
	stopWorkers(d.workers)
	for _, w := range d.workers {
		w.reportUnfinished()
	}
	if !d.isUnsaved() || !d.stillHere() {
		return
	}
	if err := d.save(); err != nil {
		d.fanout.opts.Event(CursorsFailed{d.at, err})
	}
}

// stillHere reports whether this node still has the directory that the feed was started for. An
// aborted move ends the epoch, and with it the feed, but the next feed reads the same file.
func (d *feed) stillHere() bool {
	state := d.fanout.store.State()
	if d.assignment.Replicated() {
		_, err := d.status()
		return err == nil
	}
	t, _ := state.Topic(d.at.Topic)
	return t.ID == d.at.Incarnation && assignmentOf(state, keyOf(d.at)).Since == d.assignment.Since
}

// drain waits for the batches that a sealed or stopping feed is sending to remote children, because
// another cluster cannot deduplicate resent records. They get drainTimeout to finish.
func (d *feed) drain() {
	e := d.fanout.env
	for until := e.Now().Add(drainTimeout); ; e.Sleep(drainPoll) {
		busy := d.sendingWorkers()
		if len(busy) == 0 {
			return
		}
		if e.Now() >= until { // cancel the requests, and keep polling until Send has returned
			for _, w := range busy {
				w.sink.Close()
			}
		}
	}
}

func (d *feed) sendingWorkers() []*worker {
	d.mu.Lock()
	defer d.mu.Unlock()
	idle := func(w *worker) bool { return !w.sending }
	return slices.DeleteFunc(slices.Clone(d.workers), idle)
}

// stopWorkers closes all sinks first, because a worker's loop cannot stop while it is in Send.
func stopWorkers(workers []*worker) {
	for _, w := range workers {
		w.sink.Close()
	}
	for _, w := range workers {
		w.loop.Stop()
	}
}
