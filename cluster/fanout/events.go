package fanout

import (
	"narad/engine"
	"narad/internal/base"
)

// Event is one of the types in this file.
type Event = engine.Event

// Cursor names the work of one link on one partition of its parent.
type Cursor struct {
	Parent engine.Address
	Child  string
	Epoch  string
}

// Sending reports that a worker gives a range of the parent to its sink.
type Sending struct {
	Cursor
	From, Below base.Offset
}

// Copied reports that the child has a range of the parent durably.
type Copied struct {
	Cursor
	From, Below base.Offset
	Bytes       int
}

// Dropped reports that the parent lost a range before the cursor had passed it.
type Dropped struct {
	Cursor
	From, Below base.Offset
	Records     int64 // of the range that the child lacks
	Damaged     bool  // otherwise retention removed the range
}

// Replaying reports that a child may get records a second time, from an offset on.
type Replaying struct {
	Cursor
	From   base.Offset
	Reason string
}

// Abandoned reports that a detach, deletion or purge has left a child without some records.
type Abandoned struct {
	Parent, Child string
	Records       int64 // the child's lag just before the change
	Complete      bool  // otherwise a node was silent, and the child may lack more
}

// Stalled reports that a worker has failed for a while. It keeps trying.
type Stalled struct {
	Cursor
	Cause error
}

// CursorsFailed reports a file of cursors that cannot be read or written. After damage the cursors
// begin at their attach points again. After any other error the feed tries again.
type CursorsFailed struct {
	Parent engine.Address
	Cause  error
}

func (Sending) IsEvent()       {}
func (Copied) IsEvent()        {}
func (Dropped) IsEvent()       {}
func (Replaying) IsEvent()     {}
func (Abandoned) IsEvent()     {}
func (Stalled) IsEvent()       {}
func (CursorsFailed) IsEvent() {}
