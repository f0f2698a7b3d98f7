package metaraft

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
	storage     atomic.Uint64 // failed reads and writes
	unknown     atomic.Uint64 // entries from a newer release (R4)
	undecodable atomic.Uint64 // entries that were skipped
	stalled     atomic.Bool   // a failed write is being retried

	snapshots, snapshotFailures  atomic.Uint64
	snapshotBytes, snapshotNanos atomic.Int64 // of the latest snapshot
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
	// LastContact is the time since this node heard from the leader: 0 on the leader, -1 if never.
	LastContact      time.Duration
	Voters           int
	NonVoters        int
	ReplicaBytes     int64
	CaughtUp         bool  // the replica has all changes that this node knows of
	ApplyStalled     bool  // a failed write is being retried
	Stopped          error // why entries are not being applied, or nil
	StorageErrors    uint64
	UnknownEntries   uint64
	UndecodedEntries uint64
	Snapshots        uint64 // snapshots written since Open
	SnapshotFailures uint64
	SnapshotBytes    int64         // size of the latest snapshot
	SnapshotDuration time.Duration // duration of the latest snapshot
}

// Status returns the store's status without blocking on Raft or the disk.
func (s *Store) Status() Status {
	in, c := s.current(), s.counts
	number := in.stats()
	_, id := in.raft.LeaderWithID()
	v := Status{
		State:        stateName(in.raft.State()),
		Term:         number("term"),
		LastLogIndex: number("last_log_index"),
		CommitIndex:  number("commit_index"),
		AppliedIndex: number("applied_index"),
		DurableIndex: in.fsm.at.Load().index,
		FSMPending:   int(number("fsm_pending")),

		HasLeader:   id != "",
		LeaderID:    nodeOf(id),
		LastContact: in.lastContact(),

		ReplicaBytes: in.fsm.bytes.Load(),
		CaughtUp:     in.isCaughtUp(),
		ApplyStalled: c.stalled.Load(),
		Stopped:      in.failed(),

		StorageErrors:    c.storage.Load(),
		UnknownEntries:   c.unknown.Load(),
		UndecodedEntries: c.undecodable.Load(),

		Snapshots:        c.snapshots.Load(),
		SnapshotFailures: c.snapshotFailures.Load(),
		SnapshotBytes:    c.snapshotBytes.Load(),
		SnapshotDuration: time.Duration(c.snapshotNanos.Load()),
	}
	for _, server := range in.configuration() {
		if server.Suffrage == hraft.Voter {
			v.Voters++
		} else {
			v.NonVoters++
		}
	}
	return v
}

// stats returns a function that looks up numbers in Raft's statistics as of this call.
func (in *instance) stats() func(key string) uint64 {
	stats := in.raft.Stats()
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

func (in *instance) voters() (n int) {
	for _, server := range in.configuration() {
		if server.Suffrage == hraft.Voter {
			n++
		}
	}
	return n
}

func (in *instance) lastContact() time.Duration {
	if in.raft.State() == hraft.Leader {
		return 0
	}
	if last := in.raft.LastContact(); !last.IsZero() {
		return time.Since(last)
	}
	return -1
}

// isCaughtUp reports whether the replica has every change that this node knows to be committed, and
// the node either is in contact with the leader or is the leader and has applied a barrier.
func (in *instance) isCaughtUp() bool {
	if in.failed() != nil {
		return false
	}
	target := max(in.trans.newest.Load(), in.raft.CommitIndex())
	switch contact := in.lastContact(); {
	case in.raft.State() == hraft.Leader:
		if in.passedTerm.Load() != in.raft.CurrentTerm() {
			return false
		}
		target = in.raft.CommitIndex()
	case target == 0: // heartbeats carry no commit index
		return false
	case contact < 0 || contact > maxContactAge:
		return false
	default:
		if _, id := in.raft.LeaderWithID(); id == "" {
			return false
		}
	}
	applied := in.raft.AppliedIndex() // by Raft's count; the replica may still be applying it
	if applied < target || !in.hasChangesUpTo(applied) {
		return false
	}
	return true
}

// hasChangesUpTo reports whether the replica has every change in the entries up to index to. The
// replica's position only advances on a change, so the entries after it must be read to see that
// they hold none.
func (in *instance) hasChangesUpTo(to uint64) bool {
	in.progress.mu.Lock()
	defer in.progress.mu.Unlock()
	// An entry below an installed snapshot may never have been committed.
	for i := max(in.quiet, in.fsm.at.Load().index, in.installed().Index) + 1; i <= to; i++ {
		var entry hraft.Log
		err := in.files.logs.GetLog(i, &entry)
		if err == nil && entry.Type == hraft.LogCommand {
			return in.fsm.at.Load().index >= to
		}
		// A missing entry was compacted into a snapshot, so it has been applied.
		if err != nil && !errors.Is(err, hraft.ErrLogNotFound) {
			return false
		}
		in.quiet = i
	}
	return true
}

// AwaitCaughtUp waits until the replica has caught up. It returns ctx's error, or the reason
// entries are not being applied.
func (s *Store) AwaitCaughtUp(ctx context.Context) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		in := s.current()
		if in.isCaughtUp() {
			return nil
		}
		if err := in.failed(); err != nil {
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
