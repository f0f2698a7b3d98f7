package raft

import (
	"reflect"

	hraft "github.com/hashicorp/raft"
)

// await returns the answer of the library, or hraft.ErrRaftShutdown if the life ends first. The
// outcome of an entry is unknown then.
//
// The library never answers the futures that are in its queues when it ends. Each such future has
// an exported field for a channel that ends the wait, but the library sets it only for snapshots.
// The types are not exported, so await needs reflection to set the field. A future without the
// field holds its error already.
func (l *life) await(f hraft.Future) error {
	if end := reflect.Indirect(reflect.ValueOf(f)).FieldByName("ShutdownCh"); end.CanSet() {
		end.Set(reflect.ValueOf(l.gone))
	}
	return f.Error()
}
