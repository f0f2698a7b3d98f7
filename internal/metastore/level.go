package metastore

import (
	"cmp"
	"errors"
	"fmt"
)

// Feature levels. A binary understands every change up to its level. An unknown change stops a
// replica, so a cluster makes no change above the level of its oldest member.
const (
	// OldestDataLevel is the lowest level whose data directory this binary opens.
	OldestDataLevel = 17
	// OldestPeerLevel is that of the last release, and the lowest that may run in one cluster with
	// this binary. A member's record can be lower: it keeps the level of the member's last
	// heartbeat, however long that member has been down.
	OldestPeerLevel = 26
	// Level is this binary's feature level.
	Level = 26

	// levelFanoutOnly has [Topic.FanoutOnly], [Marks.Declared] and [Scheduling.Overlap]. Every peer
	// has them, but one of this level refuses to apply them while a member's record is below it. So
	// must this binary, or their replicas would diverge.
	levelFanoutOnly = 26
)

// ErrOlderMember means that a member runs a release that does not understand the change.
var ErrOlderMember = errors.New("a member runs an older release")

// ErrUnsupportedPeer means that a node runs a release below [OldestPeerLevel].
var ErrUnsupportedPeer = errors.New("its release is too old to share a cluster with this one: " +
	`stop all nodes, upgrade each, and then start them; see "Upgrading" in CHANGELOG.md`)

// Knows returns an error wrapping ErrOlderMember unless every member supports a level. Dead members
// count, because they will apply the changes when they return.
func (s *State) Knows(level int) error {
	for _, m := range s.members {
		if !m.Removed && m.level() < level {
			return fmt.Errorf("%w: upgrade %s first", ErrOlderMember, m.ID)
		}
	}
	return nil
}

// level returns the member's feature level, or the oldest if it has reported none.
func (m Member) level() int { return cmp.Or(m.Level, OldestDataLevel) }

// CheckUpgradable rejects the data directory of a member that last ran below [OldestDataLevel].
func (s *State) CheckUpgradable(member string) error {
	if m, _ := s.Member(member); !m.Removed && m.level() < OldestDataLevel {
		return fmt.Errorf("the data directory has feature level %d, but the oldest supported level "+
			"is %d: see \"Upgrading\" in CHANGELOG.md", m.Level, OldestDataLevel)
	}
	return nil
}
