package metastore

import (
	"errors"
	"slices"
)

// Assignment names the home of one partition.
type Assignment struct {
	Owner  string `json:"owner"`  // ID of the member
	Volume string `json:"volume"` // of the owner
	// Target is the member that the partition moves to. It is empty while there is no move.
	Target       string `json:"target,omitempty"`
	TargetVolume string `json:"target_volume,omitempty"`
	// Epoch begins at 1. It grows with each new owner or volume, and when a move is called off.
	Epoch uint64 `json:"epoch"`
	// Since is the epoch in which this volume got the partition, or 0 for its first volume.
	Since uint64 `json:"since,omitempty"`
	// Copied is set if the volume got the partition by a move: it is the copy of epoch Since - 1.
	Copied bool `json:"copied,omitempty"`
	// Lineage is the last epoch that began without the end of the log, or 0. An offset of an
	// earlier lineage may now belong to another record.
	Lineage uint64 `json:"lineage,omitempty"`
}

// ErrNoReceiver means that new partitions have no home: each member is dead or draining.
var ErrNoReceiver = errors.New("no live member can take partitions")

// Assignments returns the assignment of each partition of a topic. It returns nil if the topic does
// not exist, or if the state has no members. The caller must not write to the result.
func (s *State) Assignments(topic string) []Assignment {
	if e := s.entry(topic); e != nil {
		return e.Assignments
	}
	return nil
}

// Load counts the partitions of one member.
type Load struct {
	Owned    int // the outbound ones included
	Outbound int
	Inbound  int
}

// Load counts the assignments that name a member. Its cost grows with the number of partitions.
func (s *State) Load(member string) (l Load) {
	for _, e := range s.entries {
		for _, a := range e.Assignments {
			switch {
			case a.Target == member:
				l.Inbound++
			case a.Owner == member && a.Target != "":
				l.Owned++
				l.Outbound++
			case a.Owner == member:
				l.Owned++
			}
		}
	}
	return l
}

// receivers returns the members that may get partitions, in the order of their IDs. The turn begins
// at the member with the fewest partitions, so that small topics do not all meet at one node.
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

// assign gives an owner to each partition of e that has none. No state may have e yet.
func (s *State) assign(e *entry, avoidTargets bool) error {
	missing := int(e.Partitions) - len(e.Assignments)
	if len(s.members) == 0 || missing == 0 {
		return nil
	}
	turn := s.receivers()
	if len(turn) == 0 {
		return ErrNoReceiver
	}
	e.Assignments = slices.Clip(e.Assignments)
	for i := range missing {
		m := s.awayFromParent(e, turn, turn[i%len(turn)])
		if avoidTargets {
			m = s.awayFromTarget(e, turn, m)
		}
		e.Assignments = append(e.Assignments, Assignment{Owner: m.ID, Volume: m.Volume, Epoch: 1})
	}
	return nil
}

// assignAll assigns the topics that a lone node had before it became the first member.
func (s *State) assignAll() error {
	entries := slices.Clone(s.entries)
	for i, e := range entries {
		if e.Assignments != nil {
			continue
		}
		assigned := *e
		if err := s.assign(&assigned, false); err != nil {
			return err
		}
		entries[i] = &assigned
	}
	s.entries = entries
	return nil
}

// reassign lets change edit a copy of each assignment. An edit counts only if it raises the epoch.
// An edit of the volume names an heir, and nothing is known about the records that the heir has.
func (s *State) reassign(change func(*entry, *Assignment)) {
	s.entries = slices.Clone(s.entries)
	for i, e := range s.entries {
		edited := *e
		edited.Assignments = slices.Clone(e.Assignments)
		for p := range edited.Assignments {
			change(e, &edited.Assignments[p])
			if edited.Assignments[p].Volume != e.Assignments[p].Volume {
				edited.Assignments[p].Copied = false
				edited.takeOver(int32(p), 0)
			}
			if edited.Assignments[p].Epoch != e.Assignments[p].Epoch {
				s.entries[i] = &edited
			}
		}
	}
}

// inherit makes the new volume of a member the heir of its old one. A move from or to the old
// volume is called off.
func (a *Assignment) inherit(m Member) {
	if a.Owner == m.ID {
		a.Volume = m.Volume
	}
	if a.Owner == m.ID || a.Target == m.ID {
		a.endMove()
	}
}

// renewed returns the assignments for the next incarnation of a topic: the same owners, no moves.
func renewed(before []Assignment) (after []Assignment) {
	for _, a := range before {
		after = append(after, Assignment{Owner: a.Owner, Volume: a.Volume, Epoch: a.Epoch + 1})
	}
	return after
}

// Names reports whether an assignment names the member as owner or target.
func (s *State) Names(member string) bool {
	for _, e := range s.entries {
		for i := range e.Assignments {
			if a := &e.Assignments[i]; a.Owner == member || a.Target == member {
				return true
			}
		}
	}
	return false
}
