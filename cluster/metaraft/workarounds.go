package metaraft

import (
	"reflect"
	"runtime"
	"strings"

	hraft "github.com/hashicorp/raft"
)

// This file holds everything that depends on hashicorp/raft's internals. A rename upstream would
// disable these workarounds without a compile error, so TestWorkaroundsMatchRaftVersion fails on
// any other version. Before upgrading, check whether each is still needed and still works.
const (
	raftVersion = "v1.7.3"

	raftShutdownField  = "ShutdownCh"     // of deferError, which futures embed
	raftProcessLogs    = "processLogs"    // panics if it cannot read a committed entry
	raftSetCurrentTerm = "setCurrentTerm" // panics if it cannot persist the term
)

// await returns f's error, or hraft.ErrRaftShutdown if the instance shuts down first, in which case
// the entry's outcome is unknown.
//
// hashicorp/raft never completes futures that are still queued at shutdown, so Error would block
// forever. Calling Error on another goroutine would only leak that goroutine on every restart. Each
// queued future has an exported field for a channel that ends the wait, but Raft sets it only for
// snapshots and the types are unexported, so await sets it by reflection. A future without the
// field is already complete.
func (in *instance) await(f hraft.Future) error {
	if end := reflect.Indirect(reflect.ValueOf(f)).FieldByName(raftShutdownField); end.CanSet() {
		end.Set(reflect.ValueOf(in.gone))
	}
	return f.Error()
}

// exitIfCalledBy exits the current goroutine if the given hraft.Raft method is on its stack.
//
// Two such methods panic when the log store returns an error. They run on Raft's own goroutine,
// where the panic cannot be recovered, so a full disk would crash a node that can still serve
// messages (R6). Returning nil would let Raft act on state that is not on disk, and blocking would
// hang Shutdown. Goexit runs the deferred calls that Shutdown waits for, and the store, which has
// already been told of the error, then starts a new instance. Every other caller handles errors and
// must get them.
func exitIfCalledBy(method string) {
	if calledBy(method) {
		runtime.Goexit()
	}
}

// installed returns the last entry of Raft's snapshot, or zero. The newest one on disk may have
// failed to install.
func (in *instance) installed() entryID {
	<-in.joined // Raft may append before NewRaft has returned
	number := in.stats()
	return entryID{number("last_snapshot_index"), number("last_snapshot_term")}
}

// matchSnapshot spares an RPC the check of its previous entry, if the snapshot ends with that one.
//
// hashicorp/raft looks for it in the log, unless the snapshot is ahead of the whole log. After an
// installation the entry there is missing or stale, so it rejects the RPC, and the leader sends the
// snapshot again for ever. This is safe only together with dropStalePrefix.
func (in *instance) matchSnapshot(a *hraft.AppendEntriesRequest) {
	if a.PrevLogEntry != 0 && in.installed() == (entryID{a.PrevLogEntry, a.PrevLogTerm}) {
		a.PrevLogEntry, a.PrevLogTerm = 0, 0
	}
}

// dropStalePrefix deletes the entries before next, if next follows a snapshot that they do not lead
// up to, as Raft's InstallSnapshot requires. hashicorp/raft keeps them although they may never have
// been committed, and as leader it would send them to a new node, which would apply them. A
// new leader gets here in time, because compareOnce sends nothing before it has stored an entry.
func (s *logStore) dropStalePrefix(next uint64) error {
	if s.installed == nil {
		return nil
	}
	end := s.installed()
	if end.Index == 0 || next != end.Index+1 {
		return nil
	}
	var l hraft.Log
	if s.GetLog(end.Index, &l) == nil && l.Term == end.Term {
		return nil
	}
	return s.DeleteRange(0, end.Index)
}

// calledBy reports whether the given hraft.Raft method is among the innermost stack frames.
func calledBy(method string) bool {
	pcs := make([]uintptr, 16)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for {
		f, more := frames.Next()
		if strings.HasSuffix(f.Function, "hashicorp/raft.(*Raft)."+method) {
			return true
		}
		if !more {
			return false
		}
	}
}
