package partition

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
)

// The leader serves consumers from a lease table and a ledger in memory. This file proposes what
// has changed in them, on every tick and before a handover.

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
	// The removal goes first. Acks that have passed expired records would otherwise make them look
	// acked, to a next leader that still has them.
	if c.oldest > t.oldest {
		propose(r.entry(entry.Oldest, c.oldest))
		t.oldest = c.oldest
	}
	if c.acks != nil {
		propose(r.entry(entry.Acks, 0).WithAcks(*c.acks))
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
