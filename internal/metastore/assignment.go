package metastore

import (
	"errors"
	"slices"
)

// Assignment records where a partition is. Only this package changes one; placement.go has the
// queries.
type Assignment struct {
	Owner  string `json:"owner"`  // member ID
	Volume string `json:"volume"` // the owner's volume
	// Target is the member that the partition is moving to, or empty.
	Target       string `json:"target,omitempty"`
	TargetVolume string `json:"target_volume,omitempty"`
	// Epoch starts at 1 and increases with each new owner or volume, and when a move is cancelled.
	Epoch uint64 `json:"epoch"`
	// Since is the epoch in which this volume took the partition over, or 0 if it is the first.
	Since uint64 `json:"since,omitempty"`
	// Copied is set if the volume received the partition in a move, as the copy of epoch Since - 1.
	Copied bool `json:"copied,omitempty"`
	// TruncatedIn is the last epoch that may have started without the log's tail, or 0. An offset
	// from before that epoch may now refer to a different record.
	TruncatedIn uint64 `json:"lineage,omitempty"`
	// Group is the replication group of a replicated partition, for life, and otherwise 0. Owner
	// and Volume are then not stored: the queries fill in the group's leader, and add its term to
	// Epoch.
	Group int `json:"group,omitempty"`

	group *Group // filled in by the queries
}

// ErrNoReceiver means that partitions cannot be assigned because every member is dead or draining.
var ErrNoReceiver = errors.New("no live member can take partitions")

// receivers returns the members eligible for partitions in ID order, rotated to start at the least
// loaded so that small topics do not pile up on one node.
func (s *State) receivers() []Member {
	var all []Member
	first, fewest := 0, 0
	for _, m := range s.members {
		if !m.Receives() {
			continue
		}
		if owned := s.Load(m.ID).Owned; len(all) == 0 || owned < fewest {
			first, fewest = len(all), owned
		}
		all = append(all, m)
	}
	return slices.Concat(all[first:], all[:first])
}

// assign gives an owner to each unassigned partition of e, which must not be shared with another
// state.
func (s *State) assign(e *entry, avoidTargets bool) error {
	missing := int(e.Partitions) - len(e.Assignments)
	if e.Replicated() && missing > 0 {
		return s.assignToGroups(e)
	}
	if len(s.members) == 0 || missing == 0 {
		return nil
	}
	candidates := s.receivers()
	if len(candidates) == 0 {
		return ErrNoReceiver
	}

	// Deal the partitions round-robin, except that a child's avoid its parent's members.
	e.Assignments = slices.Clip(e.Assignments) // so that append copies the shared array
	for i := range missing {
		m := s.awayFromParent(e, candidates, candidates[i%len(candidates)])
		if avoidTargets {
			m = s.awayFromTarget(e, candidates, m)
		}
		e.Assignments = append(e.Assignments, Assignment{Owner: m.ID, Volume: m.Volume, Epoch: 1})
	}
	return nil
}

// assignAll assigns the topics that a single node had before it became the first member.
func (s *State) assignAll() error {
	for name, e := range s.entries.All() {
		if e.Assignments != nil {
			continue
		}
		assigned := *e
		if err := s.assign(&assigned, false); err != nil {
			return err
		}
		s.entries = s.entries.With(name, &assigned)
	}
	return nil
}

// reassign calls change on a copy of each assignment. An edit takes effect only if it raises the
// epoch. Changing the volume records a takeover at offset 0, because nothing is known about the new
// volume's records.
func (s *State) reassign(change func(*entry, *Assignment)) {
	for name, e := range s.entries.All() {
		edited := *e
		edited.Assignments = slices.Clone(e.Assignments)
		for p := range edited.Assignments {
			change(e, &edited.Assignments[p])
			if edited.Assignments[p].Volume != e.Assignments[p].Volume {
				edited.Assignments[p].Copied = false
				edited.takeOver(int32(p), 0)
			}
			if edited.Assignments[p].Epoch != e.Assignments[p].Epoch {
				s.entries = s.entries.With(name, &edited)
			}
		}
	}
}

// replaceVolume transfers an assignment from a member's old volume to its new one, and cancels any
// move from or to the old volume.
func (a *Assignment) replaceVolume(m Member) {
	if a.Owner == m.ID {
		a.Volume = m.Volume
	}
	if a.Owner == m.ID || a.Target == m.ID {
		a.endMove()
	}
}

// renewed returns the assignments for a topic's next incarnation: same owners, no moves.
func renewed(before []Assignment) (after []Assignment) {
	for _, a := range before {
		after = append(after, Assignment{
			Owner: a.Owner, Volume: a.Volume, Epoch: a.Epoch + 1, Group: a.Group,
		})
	}
	return after
}
