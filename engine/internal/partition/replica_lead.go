package partition

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/internal/skew"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
)

// This file is the leader's side of a replicated partition. The leader assigns offsets to records
// as they are proposed (Sequence). It serves consumers from a lease table and a ledger in memory,
// and on every tick proposes what has changed in them (ship). Those entries update the files of all
// replicas, including its own. A new leader therefore starts from its files, once it has applied
// all earlier entries (Lead).

const (
	// A run is replicated in entries of chunkBytes each. A tick proposes at most chunksPerTick of
	// them.
	chunkBytes    = 256 << 10
	chunksPerTick = 4
	// maxBatchChanges keeps a batch of ledger changes within one entry, given that a change takes
	// under 400 bytes. If there are more changes, a checkpoint is proposed instead.
	maxBatchChanges = 32 << 10
	// handoverTimeout is how long a handover waits for batches on their way to remote children.
	handoverTimeout = 500 * time.Millisecond
)

var errQuorumFull = fmt.Errorf("%w on a node that must store a copy", private.ErrDiskFull)

// tenure is the state that a partition has while this node serves it as the leader. It ends with
// the Raft term, or earlier if the node steps down.
type tenure struct {
	term        routing.Term
	clocks      skew.Conversion
	inheritedMs int64 // the wall clock reading in the journal that the tenure began with, or 0

	doubted atomic.Bool // a request was held back by inDoubt, so Tick must wake the pump

	// queueState.mu guards the fields from here to copying.
	next    int64 // the offset for the next record that is proposed
	stampMs int64 // the commit time of the last one

	table    *inflight.Table // the lease table whose state was proposed last
	version  uint64          // of that state
	shipping bool            // some changes have been collected, but not all are proposed yet
	index    uint64          // the Raft index of the last entry with consumer state

	copying map[uint32]*env.Mutex // by source; see commitOnce

	// mu guards the fields below, and keeps the proposals of state in order. It comes after
	// openMu and before queueState.mu.
	mu      *env.Mutex
	oldest  int64    // the log's oldest offset, as last proposed
	tracker *tracker // the tracker whose ledger is encoded in chain
	chain   ledger.Chain
	runs    []ledger.Run // named by the last checkpoint that was proposed or inherited
	waiting *checkpoint  // a checkpoint whose runs are still being proposed, or nil
}

// checkpoint is an encoded ledger state that waits to be proposed, after its runs (R3).
type checkpoint struct {
	data   []byte
	wallMs int64 // the wall clock reading in data
	runs   []ledger.Run
	unsent []ledger.Run // those that the other replicas lack
	at     int64        // how many bytes of unsent[0] have been proposed
}

// names reports whether a checkpoint of this term, proposed or not, names a run. It requires t.mu.
func (t *tenure) names(id uint64) bool {
	return hasRun(t.runs, id) || t.waiting != nil && hasRun(t.waiting.runs, id)
}

func (g *replicaGroup) setTerm(term routing.Term) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.term = term
}

func (g *replicaGroup) currentTerm() routing.Term {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.term
}

// Lead implements [routing.Replica].
func (g *replicaGroup) Lead(term routing.Term) error {
	// First open and check every partition, and only then serve any. A leader that has to give up
	// has then served nothing.
	err := g.eachOn(diskTasks, func(r *replica) error {
		_, s, err := r.open()
		// Check that the cursors are intact. Fan-out would take missing cursors for those of a new
		// link.
		if err == nil && s.hasCursors {
			err = r.inDir(func(dir vfs.Dir) error {
				_, err := r.readCursors(dir, s)
				return err
			})
		}
		if err == nil { // a missing run would otherwise show only when its messages fall due
			err = r.findRuns()
		}
		if err != nil {
			return err
		}
		return r.save()
	})
	if err != nil {
		return err
	}
	g.setTerm(term)
	if err = g.each((*replica).lead); err != nil {
		g.StepDown()
	}
	return err
}

// lead starts serving the partition from its files, if this node leads its group and it is not
// served yet. It requires openMu.
func (r *replica) lead() error {
	p, sh := r.p, r.p.shared
	term := r.group.Load().currentTerm()
	if term == nil || r.tenure.Load() != nil {
		return nil
	}
	log, s, err := r.open()
	if err == nil {
		err = r.save()
	}
	if err != nil {
		return err
	}

	r.followOwnClock(s)
	t := &tenure{
		term: term, clocks: s.clocks.Conversion(sh.replicas.clock),
		next: log.HighWatermark(), stampMs: log.LastMs(), runs: s.journal.Runs(),
		mu: sh.env.NewMutex(),
	}
	if b := s.journal.Bytes(); b != nil {
		inherited, _, err := ledger.End{}.Decode(p.identity(), b)
		if err != nil {
			return err
		}
		t.inheritedMs = inherited.WallMs
	}
	shift := t.clocks.Records(term.AheadMs())
	p.queue.mu.Lock()
	r.tenure.Store(t)
	if r.cursors != nil && r.cursorsTerm == term.Number() {
		p.reclaimInfo().cursors = r.cursors
	}
	p.cached = cachedState{}
	p.shift = shift
	p.enter(event.Serving)
	p.queue.mu.Unlock()
	p.refusal.Store(nil)
	p.topic.Notify()
	p.notifyWatcher()
	if log.HighWatermark() > s.journal.Mark() {
		// Open the ledger now, so that it records the delays of the records that it has not
		// reached. Otherwise each new leader might start those delays again.
		sh.trackers.want(p)
	} else {
		sh.trackers.wantIfBusy(p)
	}
	return nil
}

// localWallMs converts the wall clock reading in a journal, which may be an earlier leader's, to
// this node's clock.
func (r *replica) localWallMs(ms int64) int64 {
	if t := r.tenure.Load(); t != nil && ms == t.inheritedMs {
		return t.clocks.Journal(ms)
	}
	return ms // this node's own
}

// StepDown implements [routing.Replica].
func (g *replicaGroup) StepDown() {
	g.setTerm(nil)
	_ = g.each(func(r *replica) error { // it fails only if the engine has closed
		r.follow()
		return nil
	})
}

// follow stops serving the partition. Its log stays open. It requires openMu.
func (r *replica) follow() {
	p := r.p
	t := r.tenure.Load()
	if t == nil {
		return
	}
	p.queue.mu.Lock()
	r.tenure.Store(nil)
	p.enter(event.Elsewhere)
	p.queue.mu.Unlock()
	p.drop(event.DropLeft)

	p.queue.mu.Lock()
	p.cached = cachedState{}
	if info := p.reclaimed; info != nil {
		r.cursors, r.cursorsTerm = info.cursors, t.term.Number()
		info.cursors, info.pin = nil, private.DiskPin{}
	}
	p.queue.mu.Unlock()
	p.refusal.Store(nil)
	p.topic.Notify() // requests waiting on this partition must go elsewhere
}

// Sequence implements [routing.Replica].
func (g *replicaGroup) Sequence(b []byte) error {
	x, err := entry.Parse(b)
	if err != nil || x.Kind != entry.Records {
		return err
	}
	sh := g.shared
	r, err := g.find(x.At, x.Version)
	switch {
	case err == ErrRetired:
		return private.ErrTopicChanged
	case err != nil:
		return err
	case sh.space.Full() && !isDeletion(x):
		return private.ErrDiskFull
	}

	q := r.p.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	t := r.tenure.Load()
	if t == nil {
		return routing.ErrNotReady
	}
	if t.term.QuorumFull() && !isDeletion(x) {
		return errQuorumFull
	}
	t.stampMs = max(t.stampMs, sh.env.Wall().UnixMilli())
	entry.Place(b, t.next, t.stampMs)
	t.next += int64(x.ID)
	return nil
}

// isDeletion reports whether x has only a deletion record (operator_ids.go). Like an ack, such a
// record may use the disk space below the free-space floor, because deleting messages is a way out
// of a full disk.
func isDeletion(x entry.Entry) bool {
	if x.ID != 1 {
		return false
	}
	records, err := x.AppendRecords(nil)
	return err == nil && records[0].Fields.Deleted() != nil
}

// Awaited implements [routing.Replica]. Topics with durable leases always count as awaited, because
// their clients expect a receive that follows a send to return the message without waiting.
func (g *replicaGroup) Awaited() bool {
	now := g.shared.env.Now()
	return g.waiters.Load() > 0 || slices.ContainsFunc(g.held(), func(r *replica) bool {
		return r.p.topic.Awaited(now) || r.p.topic.Settings().DurableLeases
	})
}

// Hurry asks the groups to apply the committed records of t's partitions without delay. It affects
// only the partitions that this node leads.
func Hurry(t Topic) {
	for _, p := range t.Partitions() {
		if led, behind := p.replica.unapplied(math.MaxInt64); behind {
			led.term.Hurry()
		}
	}
}

// unapplied reports whether the partition is led here, and has proposed records below end that are
// not in its log yet.
func (r *replica) unapplied(end int64) (*tenure, bool) {
	t := r.tenure.Load()
	if t == nil {
		return nil, false
	}
	r.p.queue.mu.Lock()
	defer r.p.queue.mu.Unlock()
	return t, r.p.highWatermark() < min(t.next, end)
}

// AwaitProposed waits until the records that this node has proposed as a leader are visible. It
// returns false if the deadline passes first.
func (sh *Shared) AwaitProposed(until env.Instant) bool {
	for topic := range sh.host.Topics() {
		for _, p := range topic.Partitions() {
			if p.replica != nil && !p.replica.awaitProposed(until, drainPoll) {
				return false
			}
		}
	}
	return true
}

// awaitProposed waits until the records that r has proposed so far are in its log.
func (r *replica) awaitProposed(until env.Instant, poll time.Duration) bool {
	p, sh := r.p, r.p.shared
	t := r.tenure.Load()
	if t == nil {
		return true
	}
	p.queue.mu.Lock()
	end := t.next
	p.queue.mu.Unlock()
	for ; sh.env.Now() < until; sh.env.Sleep(poll) {
		t, behind := r.unapplied(end)
		if !behind {
			return true
		}
		t.term.Hurry()
	}
	return false
}

// Tick implements [routing.Replica].
func (g *replicaGroup) Tick() {
	if !g.shared.gate.Enter() {
		return
	}
	defer g.shared.gate.Leave()
	g.saveClockStep()
	for _, r := range g.held() {
		if t := r.tenure.Load(); t != nil {
			r.ship(t, chunksPerTick, fullBatch)
			if !t.term.InDoubt() && t.doubted.Swap(false) {
				r.p.wake()
			}
		} else {
			_ = r.locked(r.lead) // it arrived during the term, and could not be opened then
		}
	}
}

// PrepareHandover implements [routing.Replica].
func (g *replicaGroup) PrepareHandover() {
	g.setTerm(nil)
	until := g.shared.env.Now().Add(handoverTimeout)
	for _, r := range g.held() {
		r.proposeLastCursors(until)
	}
	_ = g.each(func(r *replica) error { // it fails only if the engine has closed
		t := r.tenure.Load()
		if t == nil {
			return nil
		}
		r.p.queue.mu.Lock()
		r.p.enter(event.Sealed)
		r.p.queue.mu.Unlock()
		if !r.ship(t, math.MaxInt, fullBatch) { // an older checkpoint was pending, and went first
			r.ship(t, math.MaxInt, fullBatch)
		}
		return nil
	})
}

// ship proposes the changes to the consumer state since the last call, with at most the given
// number of run chunks. It reports whether it has proposed everything. It does not wait for the
// entries to be committed. If they are lost, the next leader starts from an earlier state, which
// loses no message and at worst repeats some.
func (r *replica) ship(t *tenure, chunks int, take batchFunc) (complete bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := r.p
	// While a checkpoint waits to be proposed, later changes stay in the ledger.
	behind := t.waiting != nil
	c, changed := r.takeChanges(t, take)
	if !changed && !behind {
		return r.tenure.Load() == t
	}

	var index uint64
	var failed error
	propose := func(x entry.Entry) {
		if failed == nil {
			index, failed = t.term.Propose(x.Encode(0))
		}
	}
	if c.acks != nil {
		propose(r.entry(entry.Acks, 0).WithAcks(*c.acks))
	}
	if c.oldest > t.oldest {
		propose(r.entry(entry.Oldest, c.oldest))
		t.oldest = c.oldest
	}
	if c.batch != nil {
		data, at := t.chain.Batch(*c.batch)
		x := r.entry(entry.Batch, at.At)
		x.ID, x.Body, x.StampMs = uint64(at.Checkpoint), data, c.batch.WallMs
		propose(x)
	}
	if s := c.checkpoint; s != nil {
		sent := func(run ledger.Run) bool { return hasRun(t.runs, run.ID) }
		t.waiting = &checkpoint{
			data: t.chain.Checkpoint(p.identity(), *s), wallMs: s.WallMs, runs: s.Runs,
			unsent: slices.DeleteFunc(slices.Clone(s.Runs), sent),
		}
	}
	if t.waiting != nil {
		r.shipCheckpoint(t, chunks, propose)
	}

	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	t.index = max(t.index, index)
	t.shipping = t.waiting != nil
	// Forget what was proposed, so that the next call proposes the whole state if the term goes on.
	if failed != nil {
		t.table, t.tracker, t.oldest, t.runs, t.waiting = nil, nil, 0, nil, nil
		if tr := p.queue.tracker; tr != nil {
			tr.unsynced = true
		}
	}
	return failed == nil && !behind && t.waiting == nil
}

// stateChanges is what a leader has yet to propose. The pointers are nil if nothing has changed.
type stateChanges struct {
	acks       *inflight.State
	oldest     int64
	batch      *ledger.Batch
	checkpoint *ledger.State
}

func (r *replica) takeChanges(t *tenure, take batchFunc) (c stateChanges, changed bool) {
	p, q, sh := r.p, r.p.queue, r.p.shared
	q.mu.Lock()
	defer q.mu.Unlock()
	if !p.Phase().HasFiles() || r.tenure.Load() != t {
		return c, false // the lease table may be a successor's
	}
	c.oldest = p.cached.oldest
	if p.log != nil {
		c.oldest = p.log.Oldest()
	}
	if q.table != nil && (q.table != t.table || q.table.Version() != t.version) {
		c.acks = new(q.table.Snapshot(nil))
		t.version, q.stored = q.table.Version(), q.table.Version()
	}
	t.table = q.table

	tr := q.tracker
	if tr != t.tracker {
		t.tracker, t.chain = tr, ledger.Chain{} // each ledger starts with a checkpoint
	}
	if tr != nil && t.waiting == nil && (tr.ledger.Changed() || tr.unsynced) {
		now, wallMs := sh.env.Now(), sh.env.Wall().UnixMilli()
		if !t.chain.NeedsCheckpoint() && !tr.ledger.NeedsCheckpoint() {
			c.batch = new(take(tr.ledger, now, wallMs))
		}
		if c.batch == nil || len(c.batch.Entries)+len(c.batch.Settled) > r.limit(maxBatchChanges) {
			c.batch, c.checkpoint = nil, new(tr.ledger.Checkpoint(now, wallMs))
		}
		tr.unsynced, tr.unwrittenAt, tr.unsyncedAt = false, env.Forever, env.Forever
	}
	changed = c.acks != nil || c.oldest > t.oldest || c.batch != nil || c.checkpoint != nil
	t.shipping = t.shipping || changed
	return c, changed
}

// shipCheckpoint proposes chunks of the waiting checkpoint's new runs, and after the last of them
// the checkpoint itself (R3).
func (r *replica) shipCheckpoint(t *tenure, chunks int, propose func(entry.Entry)) {
	c := t.waiting
	for ; len(c.unsent) > 0; chunks-- {
		if chunks == 0 {
			return
		}
		run := c.unsent[0]
		x, err := r.readChunk(run.ID, c.at, run.Size())
		if err != nil {
			_ = r.p.NoteOutcome(err) // reports it; the next tick tries again
			return
		}
		propose(x)
		if c.at += int64(len(x.Body)); c.at == run.Size() {
			c.unsent, c.at = c.unsent[1:], 0
		}
	}
	x := r.entry(entry.Checkpoint, 0)
	x.Body, x.StampMs = c.data, c.wallMs
	// The checkpoint is too large for one entry, so it is sent in chunks like a run. Propose them
	// all at once, because later acks have to wait for the checkpoint.
	if len(c.data) > r.limit(entry.TargetBytes) {
		x.Body, x.ID = nil, ledger.RunID(c.data)
		for at := 0; at < len(c.data); at += r.limit(chunkBytes) {
			propose(r.journalChunk(c.data, int64(at)))
		}
	}
	propose(x)
	t.runs, t.waiting = c.runs, nil
}

func (r *replica) chunkSize() int64 { return int64(r.limit(chunkBytes)) }

// journalChunk returns the entry for the chunk at a position in a journal that is too large for one
// entry, and is therefore sent like a run.
func (r *replica) journalChunk(journal []byte, at int64) entry.Entry {
	size := int64(len(journal))
	x := r.entry(entry.Run, at)
	x.ID, x.Body = ledger.RunID(journal), journal[min(at, size):min(at+r.chunkSize(), size)]
	return x
}

// readChunk returns the entry for the chunk at a position in a run of the given size.
func (r *replica) readChunk(id uint64, at, size int64) (entry.Entry, error) {
	name := ledger.Run{ID: id}.Name()
	f, err := r.p.shared.root.Open(r.p.path() + "/" + name)
	if err != nil {
		return entry.Entry{}, err
	}
	defer f.Close()
	x := r.entry(entry.Run, at)
	x.ID, x.Body = id, make([]byte, max(min(r.chunkSize(), size-at), 0))
	if n, err := f.ReadAt(x.Body, at); n < len(x.Body) {
		return entry.Entry{}, fmt.Errorf("read %s: %w", name, err)
	}
	return x, nil
}

// isSaved reports whether the state of the open lease table, and all changes that have been taken
// from its ledger, have been proposed, applied and written to the files. It requires openMu and
// p.queue.mu.
func (r *replica) isSaved() bool {
	t, table := r.tenure.Load(), r.p.queue.table
	proposed := t != nil && !t.shipping && t.table == table && t.version == table.Version()
	if !proposed || r.group.Load().applied.Load() < t.index || r.state.unsaved {
		return false
	}
	return committer.Fits(committer.State{Committed: r.state.acks.Committed, Ahead: r.state.acks.Ahead})
}

// proposeAndApply appends an entry as the leader, and waits until it is applied here.
func (r *replica) proposeAndApply(t *tenure, b []byte) error {
	g := r.group.Load()
	g.waiters.Add(1)
	defer g.waiters.Add(-1)
	index, err := t.term.Propose(b)
	if err == nil {
		err = t.term.Await(index)
	}
	if err != nil && !errors.Is(err, private.ErrDiskFull) && !errors.Is(err, private.ErrTopicChanged) {
		// The entry may or may not be committed. Callers retry in either case, at the new leader.
		return fmt.Errorf("%w: %w", private.ErrElsewhere, err)
	}
	return err
}
