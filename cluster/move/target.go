package move

import (
	"errors"
	"fmt"
	"math"
	"time"

	"narad/cluster"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/age"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
)

const (
	// The target seals the source after a round that copies at most closeEnough bytes, or after
	// maxRounds rounds.
	closeEnough = 1 << 20
	maxRounds   = 20
	// maxCopies limits the attempts at a copy that fails verification.
	maxCopies = 2
	// Throttling stops once retention has removed the file being copied maxOutrun times. Once may
	// be a coincidence.
	maxOutrun = 2

	// Backoff grows beyond SealTimeout, so that a target that keeps failing does not keep its
	// source sealed.
	minRetry = 50 * time.Millisecond
	maxRetry = SealTimeout + 2*sourcePoll

	// slowManifest is half of the second by which a delayed message may be late.
	slowManifest = 500 * time.Millisecond

	chunkBudget = 15 * time.Second
	installWait = 5 * time.Second
)

// Phases and reasons in [cluster.MoveProgress].
const (
	copying          = "copying"
	frozen           = "frozen"
	flipPending      = "flip_pending"
	waitingForSource = "waiting_for_source"
	blocked          = "blocked"

	copyBehind = "source_dead_copy_behind"
)

// target is the receiving side of a move. Its methods, except report, run on a single task.
type target struct {
	*move
	began     env.Instant
	sealedAt  env.Instant      // time of the first seal request, or Forever
	badCopies int              // copies that could not be verified
	whole     bool             // the copy has reached its source's end at least once (M7)
	missed    int64            // base of the file whose chunk failed in the last round, or NoEnd
	outrun    int              // how often retention had removed that file
	reached   map[string]int64 // for each file, the furthest byte that any attempt has fetched

	// Mover.mu guards these.
	progress cluster.MoveProgress
	fetched  int64 // bytes fetched by this process
}

func newTarget(mv *move) *target {
	return &target{
		move:     mv,
		began:    mv.env.Now(),
		sealedAt: env.Forever,
		missed:   metastore.NoEnd,
		reached:  map[string]int64{},
		progress: cluster.MoveProgress{
			Topic: mv.at.Topic, Partition: mv.at.Partition, Source: mv.from, Target: mv.node.ID(),
			StartedAt: time.UnixMilli(mv.env.Wall().UnixMilli()).UTC(), Phase: copying,
		},
	}
}

// run makes attempts until the epoch ends, and reports the move if it made this node the owner.
func (t *target) run() {
	for retry := minRetry; t.active(); retry = min(2*retry, maxRetry) {
		t.locked(func() { t.progress.Attempts++ })
		if err := t.attempt(); err != nil && t.active() {
			t.failed(err)
			t.sleep(retry)
		}
	}

	state := t.node.State()
	a, _ := state.Assignment(t.at)
	if !a.CopiedIn(t.at.Epoch) {
		return
	}
	t.node.Engine.AwaitApplied(state.Sequence(), t.env.Now().Add(installWait))
	now := t.env.Now()
	t.node.Emit(cluster.MoveEnded{
		MoveProgress: t.report(), Took: now.Sub(t.began), Frozen: now.Sub(min(t.sealedAt, now)),
		Promoted: a.TruncatedIn == a.Since,
	})
}

// attempt resumes from the durable part of the copy and continues through the proposal.
func (t *target) attempt() error {
	c, err := t.openIncoming()
	if err != nil {
		return err
	}
	defer c.dir.Close()
	if !c.Final {
		err = t.complete(c)
	}
	if errors.Is(err, errUnverifiable) {
		err = t.discardBadCopy(c, err)
	}
	if errors.Is(err, errNoRoom) {
		_ = c.trim() // to free the partial files; the next attempt reports a failure
	}
	t.whole = c.Whole
	if err != nil {
		return err
	}

	t.setPhase(flipPending)
	t.env.Point("move: copy complete, flip not proposed")
	if c.Sealed {
		return t.propose(metastore.Flip(t.at))
	}
	return t.propose(metastore.Promote(t.at, c.End))
}

// discardBadCopy counts a copy that failed verification with cause. If another copy is allowed, it
// starts afresh by saving an empty manifest. It returns cause, joined with any error from saving.
func (t *target) discardBadCopy(c *incoming, cause error) error {
	// While the source is dead, the copy may be all that is left.
	if t.badCopies >= maxCopies || t.silence() != 0 {
		return cause
	}
	t.badCopies++
	if t.badCopies == maxCopies {
		return cause
	}
	return errors.Join(cause, c.save(topicdir.Manifest{Committed: -1}))
}

// complete finalizes the copy, with or without the source.
func (t *target) complete(c *incoming) error {
	if err := c.trimWith(c.keepPartial); err != nil {
		return err
	}
	if c.Whole && !t.isOrdered() && t.sourceIsGone() {
		return c.finishForPromotion()
	}
	if t.badCopies == maxCopies {
		return errUnverifiable
	}
	if !c.Sealed {
		if err := t.catchUp(c); err != nil {
			return err
		}
		t.sealedAt = min(t.sealedAt, t.env.Now())
		t.setPhase(frozen)
		if _, err := t.round(c, wire.OpSeal, true); err != nil {
			return err
		}
	}
	if err := c.verify(); err != nil {
		return err
	}
	return c.finish(c.Manifest)
}

// isOrdered reports whether the move must wait for its source, however long that is dead. The copy
// may lack the last messages of a key, and a promotion would let later ones overtake them (M12).
func (t *target) isOrdered() bool {
	topic, _ := t.node.State().Topic(t.at.Topic)
	return topic.Ordered
}

// sourceIsGone reports whether both clocks allow a promotion (M6).
func (t *target) sourceIsGone() bool {
	if t.silence() < PromoteAfter {
		return false
	}
	leader, _ := t.node.Store().Leader()
	switch leader {
	case "":
		return false
	case t.node.ID():
		return true // this node's clock is the leader's
	}
	var theirs wire.Silence
	err := t.call(rpc.Call{Peer: leader, Op: wire.OpSilence, Body: new(wire.Place(t.at))}, &theirs)
	return err == nil && theirs.For >= PromoteAfter
}

// catchUp copies while the source is serving. It verifies the first round, so that an unusable copy
// never causes a freeze. It stops throttling when the rounds no longer halve in size.
func (t *target) catchUp(c *incoming) error {
	last, urgent := int64(math.MaxInt64), false
	for i := range maxRounds {
		copied, err := t.round(c, wire.OpManifest, urgent)
		if err == nil && i == 0 {
			err = c.verify()
		}
		if err != nil || copied <= closeEnough {
			return err
		}
		if copied > last/2 {
			urgent = true
		}
		last = copied
	}
	return nil
}

// fetchManifest asks the source for its manifest. The ledger's clock stands still until the
// manifest arrives, so every delay would end late by the time that a slow response has taken, for
// example because this node was frozen. Such a call is therefore repeated, but only once, because
// on a slow link every call is slow.
func (t *target) fetchManifest(op wire.Op) (*wire.Manifest, error) {
	for repeated := false; ; repeated = true {
		m, asked := new(wire.Manifest), t.env.Now()
		err := t.call(rpc.Call{Peer: t.from, Op: op, Body: new(wire.Place(t.at))}, m)
		if err != nil || repeated || t.env.Now().Sub(asked) < slowManifest {
			return m, err
		}
	}
}

// round fetches the source's manifest and durably brings the copy up to it.
func (t *target) round(c *incoming, op wire.Op, urgent bool) (copied int64, err error) {
	m, err := t.fetchManifest(op)
	if err != nil {
		return 0, err
	}
	if op == wire.OpSeal && !m.Sealed {
		return 0, errors.New("the source has not sealed the partition")
	}

	wallMs := t.env.Wall().UnixMilli()
	goal := topicdir.Manifest{
		Files: m.Files, End: m.End, Committed: m.Committed, Ahead: m.Ahead, Cursors: m.Cursors,
		Shift: age.Shift{AtMs: wallMs, ByMs: wallMs - m.PresentMs}, Whole: true, Sealed: m.Sealed,
		Endings: m.Endings,
	}
	if goal.Ledger, err = c.receiveLedger(m, wallMs); err != nil {
		return 0, err
	}

	// If the file that failed last time is gone, retention is outrunning the throttled copy.
	if len(m.Files) > 0 && m.Files[0].Base > t.missed {
		t.outrun++
	}
	t.missed = metastore.NoEnd
	if t.outrun >= maxOutrun {
		urgent = true
	}

	total, missing := c.lacks(goal)
	t.locked(func() { t.progress.Total, t.progress.Copied = total, total-missing })
	if !m.Sealed {
		t.setPhase(copying)
	}
	if err := t.fits(c, missing); err != nil {
		return 0, err
	}

	cache := t.openCache(c)
	defer cache.close()
	return missing, c.reach(goal, func(f file, at int64) (wire.Chunk, error) {
		chunk, err := cache.fetch(f, at)
		if err == nil && chunk.Data == nil { // a cache miss
			chunk, err = t.fetch(f, at, urgent || m.Sealed)
		}
		if err != nil {
			return chunk, err
		}
		// Check again after the wait for the chunk, because other writers also use space.
		if err := t.fits(c, f.Size-at); err != nil {
			return chunk, err
		}
		t.advance(f, at, int64(len(chunk.Data)))
		return chunk, nil
	})
}

// advance counts a chunk. Fetching the same bytes again does not end a run of failures.
func (t *target) advance(f file, at, size int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress.Copied += size
	if name := f.Name(); at+size > t.reached[name] {
		t.reached[name] = at + size
		t.progress.Failures, t.progress.Failure = 0, ""
	}
}

// fetch requests a file's next chunk from the source. An urgent request ignores both throttles.
func (t *target) fetch(f file, at int64, urgent bool) (chunk wire.Chunk, err error) {
	q := f.request(t.at, at, min(f.Size-at, wire.MaxChunk))
	q.Urgent = urgent
	t.awaitTurn(q)
	if !t.active() {
		return chunk, errEnded
	}
	call := rpc.Call{Peer: t.from, Op: wire.OpChunk, Body: q, Budget: chunkBudget, Bulk: true}
	if err := t.call(call, &chunk); err != nil {
		t.missed = f.Base
		return chunk, err
	}
	got := int64(len(chunk.Data))
	if got == 0 || got > q.Size {
		return chunk, fmt.Errorf("the source sent %d bytes instead of %d", got, q.Size)
	}
	t.locked(func() { t.fetched += got })
	return chunk, nil
}

func (t *target) setPhase(phase string) {
	t.locked(func() { t.progress.Phase, t.progress.Blocked = phase, "" })
}

// failed records a failed attempt in the progress that the planner and operators see.
func (t *target) failed(err error) {
	dead := t.silence() > 0
	t.mu.Lock()
	defer t.mu.Unlock()
	p := &t.progress
	p.Failures++
	p.Failure = failureCode(err)
	p.LastError = err.Error()
	switch {
	case t.badCopies == maxCopies:
		p.Phase, p.Blocked = blocked, cluster.CopyUnverifiable
	case dead && !t.whole:
		p.Phase, p.Blocked = blocked, copyBehind
	case errors.Is(err, rpc.ErrNotSent), errors.Is(err, rpc.ErrUnknown):
		p.Phase = waitingForSource
	}
}

// failureCode tells the planner which side of a move has failed.
func failureCode(err error) string {
	switch {
	case errors.Is(err, errNoRoom), vfs.IsNoSpace(err):
		return cluster.TargetFull
	case errors.Is(err, errUnverifiable):
		return cluster.CopyUnverifiable
	case wire.StatusOf(err) != 0:
		return cluster.SourceFailing
	case errors.Is(err, rpc.ErrNotSent), errors.Is(err, rpc.ErrUnknown):
		return cluster.MoveStalled
	}
	return cluster.TargetFailing
}

func (t *target) report() cluster.MoveProgress {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.progress
	p.Rate = t.fetched * 1000 / max(t.env.Now().Sub(t.began).Milliseconds(), 1)
	return p
}
