package routing

import "narad/internal/base"

// Sender is the progress of one source of records: a WAL, or a parent's partition. Positions are
// sequence numbers of origins.
type Sender struct {
	Source uint32 // as in the origins of its records
	Floor  uint64 // nothing below it is sent again, even after a power loss
	End    uint64 // it has nothing to send from here on, so far
}

// Passed reports whether the sender is done with what it had below next. A sender that has lost its
// tail may never reach next, so its end counts too.
func (s Sender) Passed(next uint64) bool { return s.Floor >= min(next, s.End) }

// Feed is a parent's partition as a sender to one child.
type Feed struct {
	Sender
	Link      string // the link's epoch
	Parent    base.Incarnation
	Partition int32
}

// Senders is a node's report of what it may still send to topics that delete acked messages.
type Senders struct {
	Node string
	WAL  Sender
	// Spilled replaces WAL.Floor, if lower, for the topics that have a spill log.
	Spilled map[string]uint64 `json:",omitempty"`
	Feeds   []Feed            `json:",omitempty"`
}
