package private

import (
	"slices"

	"narad/internal/base"
)

// ScrubStatus describes a node's search for damage. It is also the form in which the HTTP API and
// other nodes get it.
type ScrubStatus struct {
	Running *ScrubPass `json:"running,omitempty"` // the pass in progress
	Last    *ScrubPass `json:"last,omitempty"`    // the last complete pass
	// OverdueSeconds is how long ago the next pass was due to begin, if it is not complete yet.
	OverdueSeconds int64 `json:"overdue_seconds,omitempty"`
	// Findings has the first [MaxScrubFindings] damaged partitions.
	Findings []ScrubFinding `json:"findings,omitempty"`
}

// MaxScrubFindings bounds [ScrubStatus.Findings]. A pass counts the other damaged partitions, and
// a later pass lists them once there is room.
const MaxScrubFindings = 1000

// ScrubPass is one reading of all of a node's partitions.
type ScrubPass struct {
	Number     int64  `json:"number"`     // counts the passes over the data directory, from 1
	StartedMs  int64  `json:"started_ms"` // Unix milliseconds
	EndedMs    int64  `json:"ended_ms,omitempty"`
	Total      int    `json:"total_partitions"` // that the node had when the pass began
	Partitions int    `json:"partitions"`       // that the pass has dealt with
	Bytes      int64  `json:"bytes"`
	Damaged    int    `json:"damaged_partitions"`
	Unread     int    `json:"unread_partitions"` // given up after an error that may pass
	Error      string `json:"error,omitempty"`   // the first of those errors
}

// ScrubFinding is damage in a node's copy of a partition.
type ScrubFinding struct {
	Topic       string           `json:"topic"`
	Incarnation base.Incarnation `json:"incarnation"`
	Partition   int32            `json:"partition"`
	State       ScrubState       `json:"state"`
	Detail      string           `json:"detail"` // names the file
}

// ScrubState says what has become of a finding.
type ScrubState string

// The states of a finding. The first two are for topics with one copy, which nothing can repair.
const (
	// ScrubLost means that the damage may include messages that have not been settled.
	ScrubLost ScrubState = "lost"
	// ScrubSettled means that it has only messages that will not be delivered again.
	ScrubSettled ScrubState = "settled"
	// ScrubWaiting means that the replica goes on serving until its group can do without it.
	ScrubWaiting ScrubState = "waiting"
	// ScrubNoIntactCopy is like ScrubWaiting, but no other replica can supply what is lost.
	ScrubNoIntactCopy ScrubState = "no_intact_copy"
	// ScrubRepaired means that other replicas have supplied what was lost. The next pass drops the
	// finding.
	ScrubRepaired ScrubState = "repaired"
)

// NeedsAttention reports whether the damage remains, and may cost messages.
func (s ScrubState) NeedsAttention() bool { return s != ScrubSettled && s != ScrubRepaired }

// ScrubVerdict is what a node knows about its copy of a partition. The zero value says nothing.
type ScrubVerdict struct {
	Known  bool `json:",omitempty"`
	Intact bool `json:",omitempty"`
	// Lost has all the offsets that a damaged copy cannot read. It is empty if there are many, or
	// if the damage is of another kind. Only a fill can then repair the copy.
	Lost []LostOffsets `json:",omitempty"`
	// OnlyIntact is set if the node has no finding in the partition's whole group.
	OnlyIntact bool `json:",omitempty"`
}

// LostOffsets is the range [From, To).
type LostOffsets struct{ From, To int64 }

// CanRead reports whether the copy is known to have all of some offsets.
func (v ScrubVerdict) CanRead(want LostOffsets) bool {
	overlaps := func(l LostOffsets) bool { return l.From < want.To && want.From < l.To }
	return v.Intact || len(v.Lost) > 0 && !slices.ContainsFunc(v.Lost, overlaps)
}
