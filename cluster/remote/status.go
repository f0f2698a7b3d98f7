package remote

import (
	"cmp"
	"encoding/json"

	"narad/cluster/fanout"
	"narad/internal/metastore"
)

const unverifiedAfter = 10 * 60 // seconds without a successful check

// Block identifies a record that the remote rejects.
type Block struct {
	metastore.Skip
	State Class `json:"state"`
}

// Cursor is a remote child's state in one partition. Times are Unix seconds, and 0 means not since
// the cursor started on its node.
type Cursor struct {
	State         Class  `json:"state"`
	BlockedAt     *Block `json:"blocked_at"`
	LastSuccessAt int64  `json:"last_success_at,omitempty"`
	VerifiedAt    int64  `json:"target_verified_at,omitempty"`
}

// CursorOf returns the state of a remote child in one of its partitions.
func CursorOf(child *fanout.Child, p fanout.Progress) Cursor {
	c := Cursor{State: Unknown}
	_ = json.Unmarshal(p.Detail, &c) // empty if the cursor is not running yet
	if child.Pause.Paused {
		c.State = worse(c.State, Paused)
	} else if p.Failing {
		c.State = worse(c.State, Unknown)
	}
	return c
}

// Status is the state of a remote child in all partitions.
type Status struct {
	Cursor             // the worst state, the newest success and the oldest check
	LagSeconds float64 `json:"lag_seconds"` // age of the oldest record that the child lacks
	// Headroom is the time until retention may remove that record, or nil if retention is
	// unlimited.
	Headroom *float64 `json:"retention_headroom_seconds"`
	// Drained means that the parent's consumers have acked all records before the attach points.
	Drained    bool `json:"source_drained"`
	Unverified bool `json:"unverified"`
}

// StatusOf aggregates a remote child's partitions.
func (m *Remotes) StatusOf(child *fanout.Child) Status {
	s := Status{Cursor: Cursor{State: Running}, Drained: child.Complete}
	if !child.Complete {
		s.State = Unknown
	}
	for i, p := range child.Partitions {
		c := CursorOf(child, p)
		s.State = worse(s.State, c.State)
		s.BlockedAt = cmp.Or(s.BlockedAt, c.BlockedAt)
		s.LastSuccessAt = max(s.LastSuccessAt, c.LastSuccessAt)
		if i == 0 || c.VerifiedAt < s.VerifiedAt {
			s.VerifiedAt = c.VerifiedAt
		}
		s.LagSeconds = max(s.LagSeconds, float64(p.AgeMs)/1000)
		s.Drained = s.Drained && consumedToStart(child, p.Of)
	}

	s.Headroom = m.Headroom(child.Parent, s.LagSeconds)
	// The attach checked the target too, so a new link does not start out unverified.
	checkedAt := max(s.VerifiedAt, child.Remote.CreatedAt)
	s.Unverified = m.unixNow()-checkedAt > unverifiedAfter
	return s
}

// consumedToStart reports whether a partition has no unconsumed record below the child's attach
// point. The child never gets such a record, so only the parent's consumers can process it.
func consumedToStart(child *fanout.Child, p *fanout.Partition) bool {
	return startOf(p, FromUnconsumed) >= child.Start(p.Partition).Offset
}

// Headroom returns the seconds until a parent may remove a record of the given age, or nil for
// never.
func (m *Remotes) Headroom(parent string, ageSeconds float64) *float64 {
	t, _ := m.store.Get(parent)
	if t.ExpiryMs() == 0 {
		return nil
	}
	return new(max(float64(t.RetentionMs)/1000-ageSeconds, 0))
}
