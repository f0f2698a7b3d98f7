package cluster

import (
	"time"

	"narad/internal/metastore"
)

// Work is the part of a node's status that package move provides. Operators see its JSON.
type Work struct {
	Moves       []MoveProgress    // inbound moves
	Quarantined []QuarantinedCopy `json:"Asides"`
	// Owes is set while this node's old copy of a partition may hold records that the new owner
	// lacks. The node must still reingest them, which means passing them on through its WAL.
	Owes      bool
	OwesError string // the last reingest failure, if any
	// Partial lists the unfinished copies from which a move to this node could resume.
	Partial []metastore.PartitionEpoch
}

// MoveProgress is the target's report of a move.
type MoveProgress struct {
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	Source    string    `json:"source"`
	Target    string    `json:"target"`
	StartedAt time.Time `json:"started_at"`
	// Phase is copying, frozen, flip_pending, waiting_for_source or blocked.
	Phase     string `json:"phase"`
	Attempts  int    `json:"attempts"`
	LastError string `json:"last_error,omitempty"`
	Copied    int64  `json:"copied_bytes"`
	Total     int64  `json:"total_bytes"`
	Rate      int64  `json:"bytes_per_second"`
	// Blocked is empty, copy_unverifiable or source_dead_copy_behind.
	Blocked string `json:"blocked,omitempty"`
	// Failures counts the failed attempts since the copy last advanced. Failure is the code of the
	// last one, such as TargetFull.
	Failures int    `json:"failures,omitempty"`
	Failure  string `json:"failure,omitempty"`
}

// QuarantinedCopy is a copy that a node keeps for the operator and does not serve.
type QuarantinedCopy struct {
	Kind      string    `json:"kind"` // in Work, partition or topic_incarnation
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"` // -1: the whole topic
	Dir       string    `json:"dir"`
	Bytes     int64     `json:"bytes"`
	ModTime   time.Time `json:"mod_time,omitzero"`
}

// QuarantinedBytes returns the total size of the quarantined copies.
func (w Work) QuarantinedBytes() (sum int64) {
	for _, a := range w.Quarantined {
		sum += a.Bytes
	}
	return sum
}

// ReportWork sets the source of [Status.Work]. Call it before [Node.Start].
func (n *Node) ReportWork(read func() Work) { n.work = read }

// MoveEnded reports that this node has become the owner of a partition.
type MoveEnded struct {
	MoveProgress
	Took     time.Duration
	Frozen   time.Duration // from the request to freeze until this node served
	Promoted bool          // the source was dead
}

// Blocked returns a code that identifies the member blocking the move, or "".
func (m Move) Blocked() string {
	switch {
	case checkIsMember(m.To) != nil:
		return "target_not_member"
	case m.To.Dead:
		return "target_dead"
	case m.From.Dead:
		return "source_dead"
	}
	return ""
}
