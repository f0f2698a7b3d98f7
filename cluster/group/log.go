package group

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// raftLog is the durable part of a replica's log, in memory:
//
//	start, state.Base ≤ synced ≤ applied ≤ last
//
// The node's mutex guards it. The write task changes state and adds entries, always after the WAL
// has them. The apply task advances applied and synced, and trims.
type raftLog struct {
	state            state
	start, startTerm uint64 // of the entry before entries[0]
	entries          []*pb.Entry
	applied, synced  position
	witness          []byte       // of the sync at synced, or of a later fill
	syncing          *partialSync // nil unless a sync is under way
	tailBytes        int          // the size of the entries up to synced
}

// partialSync is a sync of the state machine that has steps left; see [StateMachine.BeginSync].
type partialSync struct {
	upTo position
	next func() (done bool, err error)
}

func newLog(s state) *raftLog {
	return &raftLog{
		state: s, start: s.Base.Index, startTerm: s.Base.Term, applied: s.Base, synced: s.Base,
		witness: s.Witness,
	}
}

// entryOverhead approximates the memory that an entry takes besides its data.
const entryOverhead = 128

func sizeOf(entries ...*pb.Entry) (bytes int) {
	for _, e := range entries {
		bytes += entryOverhead + len(e.Data)
	}
	return bytes
}

func (l *raftLog) last() uint64 { return l.start + uint64(len(l.entries)) }

// between returns the entries after one index, up to and including another.
func (l *raftLog) between(after, upTo uint64) []*pb.Entry {
	return slices.Clip(l.entries[after-l.start : upTo-l.start])
}

// append adds entries, which replace any from their first index on.
func (l *raftLog) append(entries []*pb.Entry) {
	if len(entries) == 0 {
		return
	}
	if before := entries[0].GetIndex() - 1; before < l.last() {
		l.entries = l.between(l.start, before) // clipped, so that slices in use stay intact
	}
	l.entries = append(l.entries, entries...)
}

// markSynced records that the state machine is durable up to a position. The entries up to there,
// the tail, are then needed only by slow followers. It drops the oldest of them until at most keep
// bytes remain.
func (l *raftLog) markSynced(upTo position, keep int) {
	l.tailBytes += sizeOf(l.between(l.synced.Index, upTo.Index)...)
	l.synced, l.syncing = upTo, nil
	for l.tailBytes > keep {
		e := l.entries[0]
		l.entries[0] = nil
		l.entries = l.entries[1:]
		l.start, l.startTerm = e.GetIndex(), e.GetTerm()
		l.tailBytes -= sizeOf(e)
	}
}

// Entries serves [raft.Storage].
func (l *raftLog) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	switch {
	case lo <= l.start:
		return nil, raft.ErrCompacted
	case hi > l.last()+1:
		return nil, raft.ErrUnavailable
	}
	entries := l.between(lo-1, hi-1)
	size := uint64(0)
	for i, e := range entries {
		size += uint64(sizeOf(e))
		if i > 0 && size > maxSize {
			return entries[:i:i], nil
		}
	}
	return entries, nil
}

// Term serves [raft.Storage].
func (l *raftLog) Term(index uint64) (uint64, error) {
	switch {
	case index < l.start:
		return 0, raft.ErrCompacted
	case index == l.start:
		return l.startTerm, nil
	case index > l.last():
		return 0, raft.ErrUnavailable
	}
	return l.entries[index-l.start-1].GetTerm(), nil
}

// knownCommit returns the commit index with which Raft restarts. The replica's state does not store
// one, so it is derived from the log. Applied entries are committed. So is every configuration
// change but the last, because a leader proposes a change only after it has committed the previous
// one. A restarted replica is thus at most one change behind, as Raft requires.
//
// This is also why a leader follows the final change with one that alters nothing. Without it, a
// restarted replica would not know that the final change is committed. If the leader were then
// lost, the two remaining replicas might not know that both are voters, and never elect another.
func (l *raftLog) knownCommit() uint64 {
	commit, lastChange := l.applied.Index, uint64(0)
	for _, e := range l.entries {
		if isChange(e) {
			commit, lastChange = max(commit, lastChange), e.GetIndex()
		}
	}
	return commit
}

// replay rebuilds one group's log from the WAL. It starts at the checkpoint, which may lie anywhere
// in the group's history, so only the end result has to be complete.
type replay struct {
	state   state
	entries []*pb.Entry // consecutive
}

func (p *replay) add(r *record) {
	switch r.Kind {
	case recordReset:
		*p = replay{state: r.State}
	case recordState:
		p.state = r.State
	case recordEntry:
		p.addEntry(r.Entry)
	}
}

// addEntry adds an entry, which replaces an entry of another term at its index and all those after
// it. An entry that does not connect to the earlier ones replaces them all.
func (p *replay) addEntry(e *pb.Entry) {
	keep := 0
	if len(p.entries) > 0 {
		first := p.entries[0].GetIndex()
		if e.GetIndex() >= first && e.GetIndex() <= first+uint64(len(p.entries)) {
			keep = int(e.GetIndex() - first)
		}
	}
	// A checkpoint writes existing entries to the WAL again, and a crash may interrupt it. So an
	// entry that only repeats a known one must not truncate the entries after it.
	repeated := keep < len(p.entries) &&
		p.entries[keep].GetIndex() == e.GetIndex() && p.entries[keep].GetTerm() == e.GetTerm()
	if !repeated {
		p.entries = append(p.entries[:keep], e)
	}
}

func (p *replay) finish() (*raftLog, error) {
	l := newLog(p.state)
	if p.state.ID == 0 {
		return newLog(state{}), nil
	}
	l.entries = slices.DeleteFunc(p.entries, func(e *pb.Entry) bool { return e.GetIndex() <= l.start })
	if len(l.entries) > 0 && l.entries[0].GetIndex() != l.start+1 {
		return nil, fmt.Errorf("entries %d to %d are missing", l.start+1, l.entries[0].GetIndex()-1)
	}
	return l, nil
}
