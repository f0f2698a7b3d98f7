package remote

import (
	"time"

	"narad/engine/event"
)

// Event is one of the types in this file.
type Event = event.Event

// LinkName names a remote child.
type LinkName struct{ Parent, Child string }

// Requested reports one request with records.
type Requested struct {
	Remote               string
	Status               int // 0: no answer
	Waited, Took         time.Duration
	BodyBytes, WireBytes int
	Doubtful             int // records that may have arrived, and that are sent again
}

// Failed reports a failed request or check.
type Failed struct {
	LinkName
	Remote string
	Class  Class
	Check  bool
}

// Skipped reports that a cursor has passed a record that an administrator had given up.
type Skipped struct {
	LinkName
	Partition int32
	Offset    int64
}

// Reread reports that a sink gave records back. The worker reads them again later.
type Reread struct{ LinkName }

// Sealed reports that this node has sealed a password.
type Sealed struct{ Again bool }

// Opened reports that this node has opened a password for use.
type Opened struct{ Remote string }

// LinkLeft reports that this node has no cursor of a link any more.
type LinkLeft struct{ LinkName }

// Removed reports the end of a remote.
type Removed struct{ Remote string }

func (Requested) IsEvent() {}
func (Failed) IsEvent()    {}
func (Skipped) IsEvent()   {}
func (Reread) IsEvent()    {}
func (Sealed) IsEvent()    {}
func (Opened) IsEvent()    {}
func (LinkLeft) IsEvent()  {}
func (Removed) IsEvent()   {}
