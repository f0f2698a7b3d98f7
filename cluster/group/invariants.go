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
	invariant.Check(r.backlog == sizeOf(l.between(l.applied.Index, r.committed)...),
		"group: the backlog is the size of the committed entries that are not applied")
	if r.lead != nil {
		for _, p := range r.lead.pending {
			invariant.Check(r.committed < p.index && p.index <= r.last,
				"group: a pending proposal is in the log, and not committed")
		}
	}
}
