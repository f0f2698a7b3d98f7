package raft

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
)

// contactMax is the longest time since the last contact with the leader for a follower that counts
// as caught up.
const contactMax = 5 * time.Second

// counts has counters since the store was opened.
type counts struct {
	storage, unknown, undecodable atomic.Uint64
	stalled                       atomic.Bool
	snapshots, snapshotFailures   atomic.Uint64
	snapshotBytes, snapshotNanos  atomic.Int64
	snapshotNanosSum              atomic.Int64
	caughtUp                      atomic.Bool // the replica had caught up at least once
}

// progress has the data that isCaughtUp needs.
type progress struct {
	passedTerm atomic.Uint64 // term of the last barrier that was passed

	mu    sync.Mutex // guards quiet
	quiet uint64     // entries above the replica and up to this one contain no change
}

// Status is the state of a store from the view of this node.
type Status struct {
	State        string // "follower", "candidate", "leader" or "shutdown"
	Term         uint64
	LastLogIndex uint64
	CommitIndex  uint64
	AppliedIndex uint64 // last entry that Raft gave to the replica
	DurableIndex uint64 // last change in the replica
	FSMPending   int    // batches of entries that wait for the replica
	HasLeader    bool
	LeaderID     string
	LeaderAddr   string
	// since the last contact with the leader; 0 on the leader, -1 if there was none
	LastContact      time.Duration
	Voters           int
	NonVoters        int
	ReplicaBytes     int64
	Version          uint64 // version of the state that reads return
	CaughtUp         bool   // the replica has all changes that this node knows of
	CaughtUpOnce     bool   // at least once since the start
	ApplyStalled     bool   // the disk refuses a write, which is tried again
	Stopped          error  // reason why nothing is applied now, or nil
	StorageErrors    uint64
	UnknownEntries   uint64
	UndecodedEntries uint64
	Snapshots        uint64 // number written since the start
	SnapshotFailures uint64
	SnapshotBytes    int64         // size of the newest one
	SnapshotDuration time.Duration // time that the newest one took
	// SnapshotDurations is the time that all snapshots since the start took together.
	SnapshotDurations time.Duration
}

// Status returns the state of the store. It waits neither for Raft nor for the disk.
func (s *Store) Status() Status {
	l, c := s.now(), s.counts
	stats := l.raft.Stats()
	number := func(key string) uint64 {
		n, _ := strconv.ParseUint(stats[key], 10, 64)
		return n
	}
	_, id := l.raft.LeaderWithID()
	v := Status{
		State: stateName(l.raft.State()), Term: number("term"), LastLogIndex: number("last_log_index"), CommitIndex: number("commit_index"),
		AppliedIndex: number("applied_index"), DurableIndex: l.fsm.at.Load().index, FSMPending: int(number("fsm_pending")),
		HasLeader: id != "", LeaderID: nodeOf(id), LeaderAddr: l.locate(id),
		LastContact: l.lastContact(), ReplicaBytes: l.fsm.bytes.Load(),
		Version: s.Version(), CaughtUp: l.isCaughtUp(), ApplyStalled: c.stalled.Load(), Stopped: l.failed(),
		StorageErrors: c.storage.Load(), UnknownEntries: c.unknown.Load(), UndecodedEntries: c.undecodable.Load(),
		Snapshots: c.snapshots.Load(), SnapshotFailures: c.snapshotFailures.Load(), SnapshotBytes: c.snapshotBytes.Load(),
		SnapshotDuration: time.Duration(c.snapshotNanos.Load()), SnapshotDurations: time.Duration(c.snapshotNanosSum.Load()),
	}
	v.CaughtUpOnce = c.caughtUp.Load()
	for _, server := range l.seats() {
		if server.Suffrage == hraft.Voter {
			v.Voters++
		} else {
			v.NonVoters++
		}
	}
	return v
}

func stateName(state hraft.RaftState) string {
	switch state {
	case hraft.Leader:
		return "leader"
	case hraft.Candidate:
		return "candidate"
	case hraft.Follower:
		return "follower"
	}
	return "shutdown"
}

func (l *life) voters() (n int) {
	for _, server := range l.seats() {
		if server.Suffrage == hraft.Voter {
			n++
		}
	}
	return n
}

func (l *life) lastContact() time.Duration {
	if l.raft.State() == hraft.Leader {
		return 0
	}
	if last := l.raft.LastContact(); !last.IsZero() {
		return time.Since(last)
	}
	return -1
}

// isCaughtUp reports two things at once. The replica has all changes that this node knows to be
// committed. And the node is in contact with its leader or, as the leader, has passed a barrier.
func (l *life) isCaughtUp() bool {
	if l.failed() != nil {
		return false
	}
	target := max(l.trans.newest.Load(), l.raft.CommitIndex())
	switch contact := l.lastContact(); {
	case l.raft.State() == hraft.Leader:
		if l.passedTerm.Load() != l.raft.CurrentTerm() {
			return false
		}
		target = l.raft.CommitIndex()
	case target == 0: // heartbeats carry no commit index
		return false
	case contact < 0 || contact > contactMax:
		return false
	default:
		if _, id := l.raft.LeaderWithID(); id == "" {
			return false
		}
	}
	applied := l.raft.AppliedIndex() // as Raft counts; the replica may still be applying it
	if applied < target || !l.isQuiet(applied) {
		return false
	}
	l.fsm.counts.caughtUp.Store(true)
	return true
}

// isQuiet reports whether the entries up to to contain no change that the replica lacks.
func (l *life) isQuiet(to uint64) bool {
	l.progress.mu.Lock()
	defer l.progress.mu.Unlock()
	for i := max(l.quiet, l.fsm.at.Load().index) + 1; i <= to; i++ {
		var entry hraft.Log
		err := l.files.logs.GetLog(i, &entry)
		if err == nil && entry.Type == hraft.LogCommand {
			return l.fsm.at.Load().index >= to
		}
		// a missing entry was replaced by a snapshot, so it is applied
		if err != nil && !errors.Is(err, hraft.ErrLogNotFound) {
			return false
		}
		l.quiet = i
	}
	return true
}

// AwaitCaughtUp waits until the replica has caught up. The error is the one of ctx, or the reason
// why nothing is applied.
func (s *Store) AwaitCaughtUp(ctx context.Context) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		l := s.now()
		if l.isCaughtUp() {
			return nil
		}
		if err := l.failed(); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("the replica has not caught up: %w", ctx.Err())
		}
	}
}

func (s *Store) awaitCaughtUp(limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return s.AwaitCaughtUp(ctx)
}
