package remote

import (
	"time"

	"narad/engine/event"
)

// Event is one of the types in this file.
type Event = event.Event

// LinkName names a remote child.
type LinkName struct{ Parent, Child string }

// Requested reports one produce request.
type Requested struct {
	Remote               string
	Status               int // 0 if there was no response
	Waited, Took         time.Duration
	BodyBytes, WireBytes int
	Doubtful             int // records that may have arrived and will be resent
}

// Failed reports a failed request or check.
type Failed struct {
	LinkName
	Remote string
	Class  Class
	Check  bool
}

// Skipped reports that a cursor has passed a record that an administrator chose to skip.
type Skipped struct {
	LinkName
	Partition int32
	Offset    int64
}

// Reread reports that a sink did not take some records. The worker rereads them later.
type Reread struct{ LinkName }

// Sealed reports that this node has encrypted a password.
type Sealed struct{ Again bool }

// Opened reports that this node has decrypted a password.
type Opened struct{ Remote string }

// LinkLeft reports that this node no longer runs any of a link's cursors.
type LinkLeft struct{ LinkName }

// Removed reports that a remote was deleted.
type Removed struct{ Remote string }

func (Requested) IsEvent() {}
func (Failed) IsEvent()    {}
func (Skipped) IsEvent()   {}
func (Reread) IsEvent()    {}
func (Sealed) IsEvent()    {}
func (Opened) IsEvent()    {}
func (LinkLeft) IsEvent()  {}
func (Removed) IsEvent()   {}
