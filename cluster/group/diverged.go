package group

import (
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft never elects a leader that lacks a committed entry, provided that no voter loses entries
// without noticing. A voter can, for example if its disk is reverted to an earlier state. A replica
// that still has the entry may then hold the last copy, and following the new leader would
// overwrite it. This file detects that case, and saves the entries for an operator first (G13).

// lastKnownCommit returns the highest index in the replica's log that it knows to be committed.
// That includes what it knew before a restart, which the library has to learn again from a leader.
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

// reportDivergence saves the replica's entries in a file for an operator, if the replica has
// diverged from its leader. It must be called before anything replaces the entries or the state. As
// long as that file exists, the state that is then set aside is not removed either; see
// [replica.removeAside].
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
