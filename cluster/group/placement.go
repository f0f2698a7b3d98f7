package group

import "errors"

// A node's replica of a group follows the placement through these states, which are in its log:
//
//	none (ID 0) ──seated──► created (Lineage 0) ──group founded──► running
//	  ▲                                                               │ stranded
//	  └───discard: unseated, log lost, or not the survivor──── stopped and verified
//
// A survivor goes back to running, in a new lineage. A replica in any state may be discarded.

// firstLineage is the lineage of a group that has never been recovered.
const firstLineage = 1

// Reasons to discard a replica.
var (
	errMoved      = errors.New("the group has moved to other members")
	errReseated   = errors.New("the replica is older than its member's place in the group")
	errSuperseded = errors.New("the group was recovered from another copy")
)

// obsolete returns why the group's stored replica must be discarded, or nil.
func (g *group) obsolete() error {
	s, p := &g.log.state, g.placement
	if s.ID == 0 || g.lost != nil {
		return g.lost
	}
	if p.Version < s.Created {
		// The placement is older than the replica. After a restart, the node's copy of the
		// metastore may be behind what the node had seen before.
		return nil
	}
	seat, seated := p.seat(g.n.o.Self)
	inOldLineage := s.Lineage != 0 && s.Lineage < p.Lineage
	switch {
	case !seated:
		return errMoved
	case s.Created < seat.Since:
		return errReseated
	case inOldLineage && !p.isSurvivor(s.ID):
		return errSuperseded
	}
	return nil
}

// followPlacement changes the local replica, one step at a time, until it agrees with the
// placement. Each step releases the mutex, so the placement may change in between.
func (g *group) followPlacement() error {
	for !g.n.closed {
		s, p := g.log.state, g.placement
		_, seated := p.seat(g.n.o.Self)
		exists := s.ID != 0
		var err error
		switch cause := g.obsolete(); {
		case cause != nil:
			err = g.discard(cause)
		case !exists && !g.clean: // a crash may have cut a discard short, or the WAL was lost
			err = g.setAside()
		case !exists && seated:
			err = g.create(p)
		case !exists:
			return nil
		case s.Lineage < p.Lineage && p.Version >= s.Created:
			err = g.join(p)
		case p.Stranded && g.end == nil:
			err = g.verify()
		case p.Stranded:
			return nil
		default:
			g.end = nil
			if g.replica == nil && s.Lineage != 0 {
				g.startReplica()
			}
			return nil
		}
		if err != nil {
			return err
		}
	}
	return ErrClosed
}

// discard durably forgets the replica's ID and log. followPlacement sets the state aside only
// afterwards. In the other order, a crash could leave a replica that has its ID but not its state.
func (g *group) discard(cause error) error {
	g.stopReplica()
	g.stepDown()
	if err := g.reportDivergence(); err != nil {
		return err
	}
	if err := g.keepEntries(); err != nil {
		return err
	}
	if err := g.resetLog(state{}); err != nil {
		return err
	}
	g.lost, g.end, g.clean = nil, nil, false
	g.n.noteChange()
	if errors.Is(cause, errMoved) {
		cause = nil // routine
	}
	g.emit(Discarded, cause)
	return nil
}

// setAside empties a state machine whose log is gone, and keeps its old state (G11).
func (g *group) setAside() error {
	err := g.call(g.machine.SetAside)
	g.clean = err == nil
	return err
}

// create gives the node an empty replica with a new ID (G6).
func (g *group) create(p *Placement) error {
	id := max(g.n.random.Uint64()>>1, 1)
	g.clean = false
	if err := g.resetLog(state{ID: id, Created: p.Version}); err != nil {
		return err
	}
	g.emit(Created, nil)
	g.n.noteChange()
	return nil
}

// join moves the replica to the placement's lineage. A replica that is not a founder is empty at
// this point, and then waits for a snapshot from the leader.
func (g *group) join(p *Placement) error {
	if hasID(p.Founders, g.log.state.ID) {
		return g.found(p)
	}
	return g.saveState(func(s *state) { s.Lineage = p.Lineage })
}

// found begins a lineage with the founders as its voters. The three founders of a new group are
// empty, and so all begin at index 1. The survivor of a recovery first applies its whole log, even
// the entries that it does not know to be committed, because the lost majority may have committed
// them.
func (g *group) found(p *Placement) error {
	g.stopReplica()
	g.stepDown()
	if g.end == nil && p.Lineage > firstLineage { // the node has restarted since it verified
		if err := g.verify(); err != nil {
			return err
		}
	}
	damaged := g.end != nil && g.end.Damaged

	// No peer is left to repair a survivor. So the witness is dropped, and the survivor goes on
	// even if its files are older than its log.
	g.log.witness = nil
	g.machine.Expect(nil)
	// Record the damage as NeedsFill: without the witness, nothing else would show it after a
	// restart. This write also waits for Raft's last writes.
	err := g.saveState(func(s *state) { s.Witness, s.NeedsFill = nil, s.NeedsFill || damaged })
	if err != nil {
		return err
	}
	l := g.log
	if l.last() == 0 && p.Lineage > firstLineage { // its first fill may be unfinished
		if err := g.call(g.machine.SetAside); err != nil {
			return err
		}
	}
	// Save the entries before applying them. If the metastore was recovered too, it may lack some
	// topics, and the state machine skips their entries.
	if err := g.keepEntries(); err != nil {
		return err
	}
	if damaged {
		if err := g.call(g.machine.AcceptLoss); err != nil {
			return err
		}
	}
	if err := g.applyWholeLog(); err != nil {
		return err
	}

	// The configuration's Version is left 0. All founders must start with the same configuration,
	// and they may have seen different versions of the placement.
	old := l.state
	base := position{Index: l.last() + 1, Term: old.Term + 1, Config: config{Voters: p.Founders}}
	err = g.resetLog(state{
		ID: old.ID, Created: old.Created, Lineage: p.Lineage,
		Term: base.Term, Base: base, Witness: l.witness,
	})
	if err != nil {
		return err
	}
	g.end = nil
	if damaged {
		g.emit(Failing, errDamagedSurvivor)
	}
	g.emit(Founded, nil)
	return nil
}

// applyWholeLog applies and syncs all entries, committed or not.
func (g *group) applyWholeLog() error {
	l, apply := g.log, g.machine.Apply
	if l.state.NeedsFill {
		apply = g.machine.ApplyRecords // G5
	}
	for l.applied.Index < l.last() {
		entries, err := l.Entries(l.applied.Index+1, l.last()+1, applyBytes)
		mustSucceed(err)
		if err := g.apply(entries, apply); err != nil {
			return err
		}
	}
	return g.sync()
}
