package group

import "narad/internal/invariant"

// checkPositions asserts that a group's positions and sizes agree with its log. It requires
// the node's mutex.
func (g *group) checkPositions() {
	l := g.log
	invariant.Check(l.start <= l.synced.Index && l.synced.Index <= l.applied.Index &&
		l.applied.Index <= l.last(), "group: entries are stored, applied, synced and trimmed in turn")
	invariant.Check(l.tailBytes == sizeOf(l.between(l.start, l.synced.Index)...),
		"group: the tail's size is that of the synced entries")
	term := l.startTerm
	for i, e := range l.entries {
		invariant.Check(e.GetIndex() == l.start+1+uint64(i) && e.GetTerm() >= term,
			"group: a log's indexes are consecutive, and its terms never fall")
		term = e.GetTerm()
	}

	r := g.replica
	if r == nil || r.installing {
		return
	}
	invariant.Check(l.applied.Index <= r.committed && r.committed <= l.last(),
		"group: only committed entries are applied, and only durable ones count as committed")
	invariant.Check(g.machine.Durable(max(l.synced.Index, l.state.Base.Index)),
		"group: the log lets go only of entries that the state machine has synced (G4)")
	invariant.Check(r.backlog == sizeOf(l.between(l.applied.Index, r.committed)...),
		"group: the backlog is the size of the committed entries that are not applied")
	if r.lead != nil {
		for _, p := range r.lead.pending {
			invariant.Check(r.committed < p.index && p.index <= r.last,
				"group: a pending proposal is in the log, and not committed")
		}
	}
}

// checkReplay asserts that p, which is what a restart would read from the WAL, restores this log.
// It requires the node's mutex.
func (l *raftLog) checkReplay(p *replay) {
	if l.state.ID == 0 {
		invariant.Check(p.state.ID == 0, "group: a restart revives no replica (G6)")
		return
	}
	got, want := p.state, l.state
	invariant.Check(got.ID == want.ID && got.Term == want.Term && got.Vote == want.Vote,
		"group: the WAL holds each replica's ID and vote (G2)")
	invariant.Check(got.Base.Index == want.Base.Index && got.NeedsFill == want.NeedsFill,
		"group: the WAL holds each replica's base (G4, G5)")

	// Entries that were trimmed during the write are synced, and so no longer needed.
	needed := l.between(max(l.start, want.Base.Index), l.last())
	invariant.Check(len(p.entries) >= len(needed),
		"group: the WAL holds every entry above the base (G4)")
	for i, e := range p.entries[len(p.entries)-len(needed):] {
		invariant.Check(e.GetIndex() == needed[i].GetIndex() && e.GetTerm() == needed[i].GetTerm(),
			"group: the WAL ends with the entries above the base (G4)")
	}
}
