package fanout

import (
	"narad/engine"
	"narad/engine/dispatch"
	"narad/internal/base"
)

// Event is one of the types in this file.
type Event = engine.Event

// Cursor identifies one link's progress on one parent partition.
type Cursor struct {
	Parent dispatch.Address
	Child  string
	Epoch  string
}

// Sending reports that a worker is passing a range of the parent to its sink.
type Sending struct {
	Cursor
	From, Below base.Offset
}

// Copied reports that a range of the parent is durable in the child.
type Copied struct {
	Cursor
	From, Below base.Offset
	Bytes       int
}

// Dropped reports that the parent lost a range before the cursor had passed it.
type Dropped struct {
	Cursor
	From, Below base.Offset
	Records     int64 // how many of the range's records the child lacks
	Damaged     bool  // otherwise retention removed the range
}

// Replaying reports that a child may receive duplicates, starting at an offset.
type Replaying struct {
	Cursor
	From   base.Offset
	Reason string
}

// Abandoned reports that a detach, deletion or purge has left a child without some records.
type Abandoned struct {
	Parent, Child string
	Records       int64 // the child's lag just before the change
	Complete      bool  // if false, a node did not respond and the child may lack more
}

// Stalled reports that a worker has been failing for a while. It keeps retrying.
type Stalled struct {
	Cursor
	Cause error
}

// CursorsFailed reports that a cursor file cannot be read or written. If it is corrupt, the cursors
// restart at their attach points. Other errors are retried.
type CursorsFailed struct {
	Parent dispatch.Address
	Cause  error
}

func (Sending) IsEvent()       {}
func (Copied) IsEvent()        {}
func (Dropped) IsEvent()       {}
func (Replaying) IsEvent()     {}
func (Abandoned) IsEvent()     {}
func (Stalled) IsEvent()       {}
func (CursorsFailed) IsEvent() {}
