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

// maxContactAge is how recently a follower must have heard from the leader to count as caught up.
const maxContactAge = 5 * time.Second

// counts holds counters since the store was opened.
type counts struct {
	storage, unknown, undecodable atomic.Uint64
	stalled                       atomic.Bool
	snapshots, snapshotFailures   atomic.Uint64
	snapshotBytes, snapshotNanos  atomic.Int64
	snapshotNanosSum              atomic.Int64
	caughtUp                      atomic.Bool // the replica had caught up at least once
}

// progress holds the state behind isCaughtUp.
type progress struct {
	passedTerm atomic.Uint64 // term of the last applied barrier

	mu    sync.Mutex // guards quiet
	quiet uint64     // entries after the replica's position, up to this index, contain no change
}

// Status is this node's view of the store.
type Status struct {
	State        string // "follower", "candidate", "leader" or "shutdown"
	Term         uint64
	LastLogIndex uint64
	CommitIndex  uint64
	AppliedIndex uint64 // last entry that Raft handed to the replica
	DurableIndex uint64 // last change in the replica
	FSMPending   int    // batches waiting to be applied
	HasLeader    bool
	LeaderID     string
	LeaderAddr   string
	// time since the last contact with the leader; 0 on the leader, -1 if never
	LastContact      time.Duration
	Voters           int
	NonVoters        int
	ReplicaBytes     int64
	Version          uint64 // version of the state that reads return
	CaughtUp         bool   // the replica has all changes that this node knows of
	CaughtUpOnce     bool   // CaughtUp has been true since Open
	ApplyStalled     bool   // a failed write is being retried
	Stopped          error  // why entries are not being applied, or nil
	StorageErrors    uint64
	UnknownEntries   uint64
	UndecodedEntries uint64
	Snapshots        uint64 // snapshots written since Open
	SnapshotFailures uint64
	SnapshotBytes    int64         // size of the latest snapshot
	SnapshotDuration time.Duration // duration of the latest snapshot
	// SnapshotDurations is the total time spent on snapshots since Open.
	SnapshotDurations time.Duration
}

// Status returns the store's status without blocking on Raft or the disk.
func (s *Store) Status() Status {
	l, c := s.current(), s.counts
	number := l.stats()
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
	for _, server := range l.configuration() {
		if server.Suffrage == hraft.Voter {
			v.Voters++
		} else {
			v.NonVoters++
		}
	}
	return v
}

// stats returns a function that looks up numbers in Raft's statistics as of this call.
func (l *instance) stats() func(key string) uint64 {
	stats := l.raft.Stats()
	return func(key string) uint64 {
		n, _ := strconv.ParseUint(stats[key], 10, 64)
		return n
	}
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

func (l *instance) voters() (n int) {
	for _, server := range l.configuration() {
		if server.Suffrage == hraft.Voter {
			n++
		}
	}
	return n
}

func (l *instance) lastContact() time.Duration {
	if l.raft.State() == hraft.Leader {
		return 0
	}
	if last := l.raft.LastContact(); !last.IsZero() {
		return time.Since(last)
	}
	return -1
}

// isCaughtUp reports whether the replica has every change that this node knows to be committed, and
// the node either is in contact with the leader or is the leader and has applied a barrier.
func (l *instance) isCaughtUp() bool {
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
	case contact < 0 || contact > maxContactAge:
		return false
	default:
		if _, id := l.raft.LeaderWithID(); id == "" {
			return false
		}
	}
	applied := l.raft.AppliedIndex() // by Raft's count; the replica may still be applying it
	if applied < target || !l.isQuiet(applied) {
		return false
	}
	l.fsm.counts.caughtUp.Store(true)
	return true
}

// isQuiet reports whether the replica has every change in the entries up to index to.
func (l *instance) isQuiet(to uint64) bool {
	l.progress.mu.Lock()
	defer l.progress.mu.Unlock()
	for i := max(l.quiet, l.fsm.at.Load().index) + 1; i <= to; i++ {
		var entry hraft.Log
		err := l.files.logs.GetLog(i, &entry)
		if err == nil && entry.Type == hraft.LogCommand {
			return l.fsm.at.Load().index >= to
		}
		// A missing entry was compacted into a snapshot, so it has been applied.
		if err != nil && !errors.Is(err, hraft.ErrLogNotFound) {
			return false
		}
		l.quiet = i
	}
	return true
}

// AwaitCaughtUp waits until the replica has caught up. It returns ctx's error, or the reason
// entries are not being applied.
func (s *Store) AwaitCaughtUp(ctx context.Context) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		l := s.current()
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
