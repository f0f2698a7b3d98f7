package raft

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
	raftAppendEntries  = "appendEntries"  // looks for the previous entry only in the log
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

// standIn sets l to a stand-in for the last entry of Raft's snapshot, if that is the one whose term
// a follower is looking for.
//
// A follower that has installed a snapshot does not have that entry. Once it has any later one,
// hashicorp/raft rejects an RPC that starts right after the snapshot, as a repeated one does. The
// leader then sends the snapshot again, and the same RPC, for ever.
func (in *instance) standIn(index uint64, l *hraft.Log) bool {
	if !calledBy(raftAppendEntries) || calledBy(raftProcessLogs) {
		return false
	}
	<-in.joined
	number := in.stats() // a snapshot on disk may have failed to install
	if number("last_snapshot_index") != index {
		return false
	}
	*l = hraft.Log{Index: index, Term: number("last_snapshot_term")}
	return true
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
