package partition

import (
	"sync/atomic"

	"narad/engine/event"
	"narad/engine/internal/skew"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
)

// This file is the leader's side of a replicated partition. The leader assigns offsets to records
// as they are proposed (replica_sequence.go). It serves consumers from a lease table and a ledger
// in memory, and on every tick proposes what has changed in them (replica_ship.go). Those entries
// update the files of all replicas, including its own. A new leader therefore starts from its
// files, once it has applied all earlier entries (Lead).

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
