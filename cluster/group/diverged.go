package group

import (
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft elects no leader that lacks a committed entry, unless a voter has lost the entry without
// noticing, as when its disk has gone back in time. The replica that still has the entry is then
// the last copy, and following that leader would destroy it (G13).

// lastKnownCommit returns the highest index of the log that the replica knows to be committed. That
// includes what it knew before a restart, and Raft has yet to learn again.
func (r *replica) lastKnownCommit() uint64 {
	index := max(r.committed, r.g.log.start)
	if c := r.g.commit; c.ID == r.id && c.Lineage == r.lineage {
		index = max(index, c.Index)
	}
	return min(index, r.g.log.last())
}

// checkLeader returns an error wrapping ErrDiverged if a message from the current leader shows that
// its log lacks a committed entry.
func (r *replica) checkLeader(m *pb.Message) error {
	l, commit := r.g.log, r.lastKnownCommit()
	commitTerm, _ := l.Term(commit) // the log has that index
	contradicts := func(index, term uint64) bool {
		if index > commit {
			return term < commitTerm // terms never fall along a log
		}
		if own, err := l.Term(index); err == nil {
			return term != own
		}
		return term > commitTerm
	}

	diverged := false
	switch m.GetType() {
	case pb.MsgApp:
		conflicts := func(e *pb.Entry) bool { return contradicts(e.GetIndex(), e.GetTerm()) }
		diverged = contradicts(m.GetIndex(), m.GetLogTerm()) || slices.ContainsFunc(m.Entries, conflicts)
	case pb.MsgSnap:
		at := positionOf(m.Snapshot)
		diverged = contradicts(at.Index, at.Term)
	}
	if !diverged {
		return nil
	}
	return fmt.Errorf("%w: the log of term %d does not have entry %d of term %d",
		ErrDiverged, m.GetTerm(), commit, commitTerm)
}

// reportDivergence keeps the replica's entries for an operator, if it has diverged. It must precede
// whatever replaces them or the state. The file also keeps the state from being removed once that
// has been set aside; see [replica.removeAside].
func (g *group) reportDivergence() error {
	cause := g.diverged
	if cause == nil {
		return nil
	}
	if err := g.writeKept(g.unsyncedEntries()); err != nil {
		return err
	}
	g.diverged = nil
	g.emit(Diverged, cause)
	return nil
}
