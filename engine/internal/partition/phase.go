package partition

import (
	"narad/committer"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/inflight"
	"narad/internal/metastore"
)

// Phase returns the partition's phase, which says which operations this node may perform on it. The
// phase changes under queueState.mu, but can be read without it.
//
// A partition is Awaited while it is assigned to this node but its directory is not ready, and
// Elsewhere while another node owns it. Frozen and Sealed are the two steps by which it stops
// serving before it changes owner.
//
//	                  ┌────────────── another volume owns it ───────────────────┐
//	                  │                │               │              │         ▼
//	         ┌──► Awaited ────────► Serving ──────► Frozen ──────► Sealed   Elsewhere
//	         │         its directory   ▲  StopServing  │   drained    │         │
//	         │         is ready        └─── a higher epoch thaws it ──┘         │
//	         └──────────────────── this volume owns it ─────────────────────────┘
//
//	any phase ──► Retired (the incarnation ended), Closed (the engine closed)
//
//	                   Awaited     Serving   Frozen      Sealed      Elsewhere
//	commit             ErrFrozen   yes       ErrFrozen   ErrFrozen   ErrElsewhere
//	new lease          ErrEmpty    yes       ErrEmpty    ErrEmpty    ErrElsewhere
//	ack, nack, extend  no lease    yes       yes         ErrFrozen   ErrElsewhere
//	log, lease table   closed      └─ open while they are used ─┘    closed
//
// A node without a cluster never uses Frozen, Sealed or Elsewhere. A partition that has been
// offered to the target of a move may be served only until its permit expires (move.go). After that
// it behaves as if it were Frozen. If the node restarts, the partition starts out Sealed, because
// the handover may already have happened.
func (p *Partition) Phase() event.Phase { return event.Phase(p.state.Load()) }

// enter changes the phase. It requires p.queue.mu.
func (p *Partition) enter(to event.Phase) {
	from := event.Phase(p.state.Swap(uint32(to)))
	p.logChanged() // a move replaces the files
	if to.HasFiles() && !from.HasFiles() {
		p.arrivals++
	}
	if to == event.Serving && from != event.Serving {
		p.servedFrom = p.shared.env.Now()
	}
	p.countLeases()
	switch t := p.queue.tracker; {
	case t == nil:
	case to == event.Sealed || to == event.Closed:
		t.ledger.SaveLeases(p.queue.table, !p.hadEmbedded.Load()) // RTY-17
	case to == event.Serving:
		t.ledger.ForgetSaved()
	}
	if from != to && from.HasFiles() && to.HasFiles() {
		p.shared.emit(event.PhaseChanged{
			Key:         p.key,
			Incarnation: p.info.ID,
			To:          to,
			Epoch:       p.epoch,
		})
	}
}

// Here reports whether the partition is assigned to this node, even if it is not ready.
func (p *Partition) Here() bool { return p.Phase() != event.Elsewhere }

// permitted reports whether the permit, if any, is still valid. It requires p.queue.mu.
func (p *Partition) permitted() bool {
	return p.permit == env.Forever || p.shared.env.Now() < p.permit
}

// inDoubt reports whether this node leads the partition's group in a term that may have ended
// without its knowledge, as after the process was suspended. A new leader may then have settled
// messages that still look open here, so this node must not serve them.
func (p *Partition) inDoubt() bool {
	if p.replica == nil {
		return false
	}
	t := p.replica.tenure.Load()
	if t == nil || !t.term.InDoubt() {
		return false
	}
	t.doubted.Store(true)
	return true
}

// halted reports whether new leases and commits are forbidden, because the partition is changing
// owner or because its leadership is in doubt. It requires p.queue.mu.
func (p *Partition) halted() bool {
	phase := p.Phase()
	if phase == event.Frozen || phase == event.Sealed || phase == event.Elsewhere {
		return true
	}
	return !p.permitted() || p.inDoubt()
}

// absent returns the reason the partition has no files, or nil.
func (p *Partition) absent() error {
	switch p.Phase() {
	case event.Awaited:
		return p.topic.NotReady()
	case event.Elsewhere:
		return private.ErrElsewhere
	case event.Retired:
		return ErrRetired
	case event.Closed:
		return topicdir.ErrClosed
	}
	return nil
}

// isFinal reports whether a caller can return an error from absent at once. That is not so for
// ErrNotPlaced: a purge holds openMu until the new directory is in place, so the caller must take
// that lock and check again.
func isFinal(err error) bool { return err != nil && err != private.ErrNotPlaced }

// beginCommit admits a commit if the partition is served here in the given epoch, or in any epoch
// if that is 0. The caller must then call endCommit. A move waits for that call before its final
// copy of the log.
func (p *Partition) beginCommit(epoch uint64) error {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	switch err := p.absent(); {
	case isFinal(err):
		return err
	case epoch != 0 && epoch != p.epoch:
		return private.ErrElsewhere
	case p.halted():
		return private.ErrFrozen
	}
	p.commits.Add(1)
	return nil
}

func (p *Partition) endCommit() { p.commits.Add(-1) }

// committing reports whether a commit is in progress. The log must not be closed as unused during
// one: the commit would still finish, and the high watermark cached at the close would lack its
// records. It requires p.queue.mu.
func (p *Partition) committing() bool { return p.commits.Load() > 0 }

// Serve starts serving a partition whose directory is ready. The caller must exclude other changes
// to topics.
func (p *Partition) Serve(a metastore.Assignment, h topicdir.Holding) {
	if p.replica != nil {
		p.replica.hold(a)
		return
	}
	sh := p.shared
	arrives := !p.Phase().HasFiles()
	if !arrives && p.epoch == a.Epoch {
		return
	}
	if arrives && sh.opts.Cluster != nil {
		sh.emit(event.PartitionArrived{
			Key:         p.key,
			Incarnation: p.info.ID,
			Epoch:       a.Epoch,
			Assignment:  a,
		})
		p.resync()
	}
	p.queue.mu.Lock()
	p.epoch = a.Epoch
	p.permit = env.Forever
	p.shift = h.Shift
	p.enter(event.Serving)
	// The partition was offered to the target of a move in this epoch, so an earlier process may
	// already have handed it over.
	if h.Offered != 0 && h.Offered >= a.Epoch {
		p.enter(event.Sealed)
	}
	p.queue.mu.Unlock()
	p.refusal.Store(nil)
	p.topic.Notify() // MOV-15
	if arrives {
		sh.trackers.wantIfBusy(p)
	}
}

// Vacate closes a partition whose directory no longer matches its assignment, and drops its lease
// table (MOV-07). The caller must exclude other changes to topics.
func (p *Partition) Vacate(to event.Phase) {
	if p.replica != nil {
		p.replica.release()
		return
	}
	from := p.Phase()
	if from == to {
		return
	}
	p.queue.openMu.Lock()
	defer p.queue.openMu.Unlock()
	p.shut(to) // errors are harmless: all records are durable
	if from.HasFiles() {
		table := p.drop(event.DropLeft)
		p.shared.emit(event.PartitionLeft{
			Key:         p.key,
			Incarnation: p.info.ID,
			Epoch:       p.epoch,
		})
		if table != nil && from != event.Sealed {
			p.saveAcks(table.Snapshot(nil))
		}
		p.ForgetLog()
	}
	p.refusal.Store(nil)
	p.topic.Notify() // requests waiting on this partition must go elsewhere
}

// saveAcks writes the acks of a partition that has left this node without reaching phase Sealed, so
// its new owner has not seen them. The messages of the old copy may later be reingested. If the
// write fails, that includes those which were acked.
func (p *Partition) saveAcks(s inflight.State) {
	dir, err := p.shared.root.OpenDir(p.path())
	if err != nil {
		return
	}
	defer dir.Close()
	// Even after Forget, the committer may still have a resync of these files to do.
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	committer.Reseed(dir, p.identity(), committer.State{Committed: s.Committed, Ahead: s.Ahead})
}

// ForgetLog discards the cached state of a closed log, because another log may replace it.
func (p *Partition) ForgetLog() {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.replacements.Add(1)
	p.end = 0
	p.cached = cachedState{}
	if r := p.reclaimed; r != nil {
		r.cursors, r.pin = nil, private.DiskPin{}
	}
	p.expiry.Store(unknownExpiry)
}
