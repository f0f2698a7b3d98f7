package metastore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// Feature levels. A binary understands every change up to its level. An unknown change stops a
// replica, so a cluster makes no change above the level of its oldest member.
const (
	// OldestDataLevel is the lowest level whose data directory this binary opens.
	OldestDataLevel = 17
	// OldestPeerLevel is that of the last release, and the lowest that may run in one cluster with
	// this binary. A member's record can be lower: it keeps the level of the member's last
	// heartbeat.
	OldestPeerLevel = 25

	// LevelFanoutOnly has [Topic.FanoutOnly].
	LevelFanoutOnly = 26
	// LevelInstants has no changes. Its nodes take holds, report the vacant offsets of a list, and
	// restore all that a backup has of a topic.
	LevelInstants = LevelFanoutOnly
	// LevelEndings has [Topic.RecordsEndings]. Its nodes record how messages have ended.
	LevelEndings = LevelFanoutOnly
	// LevelReadGrant has [ActionRead].
	LevelReadGrant = LevelFanoutOnly
	// LevelLongSteps has no changes. Its nodes run a schedule with a step such as */60.
	LevelLongSteps = LevelFanoutOnly
	// LevelDeclared has [Marks.Declared].
	LevelDeclared = LevelFanoutOnly
	// LevelOverlap has [Scheduling.Overlap], and the skips and manual runs in [Runs]. Its nodes
	// list the open runs of a partition.
	LevelOverlap = LevelFanoutOnly
	// LevelCopyToIncarnation has no changes. Its nodes take a copy that names its child's ID.
	LevelCopyToIncarnation = LevelFanoutOnly

	// Level is this binary's feature level.
	Level = LevelFanoutOnly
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

// CheckSupported rejects the change that has led to s if a peer at [OldestPeerLevel] might not
// apply it. Such a peer refuses some topics while any member's record is below its own level, as
// that of a node that has been down since an earlier upgrade is. The replicas would then diverge.
// The check is not part of [State.Apply], which also replays old logs.
func (s *State) CheckSupported(c Change) error {
	if c.Topic != nil && s.entry(c.Topic.Name).needsOldestPeerLevel() ||
		c.ParentLink != nil && s.entry(c.ParentLink.Parent).needsOldestPeerLevel() {
		return s.Knows(OldestPeerLevel)
	}
	return nil
}

// needsOldestPeerLevel reports whether a topic, which may be nil, has an Expiry, a schedule, or a
// child that it could not have if it expired messages.
func (e *entry) needsOldestPeerLevel() bool {
	if e == nil {
		return false
	}
	expiring := e.Topic
	expiring.Expiry = expiryOn
	return e.Expiry != "" || e.Scheduling != Scheduling{} ||
		slices.ContainsFunc(e.Children, func(l Link) bool { return l.fits(&expiring) != nil })
}

// CheckUpgradable rejects the data directory of a member that last ran below [OldestDataLevel].
func (s *State) CheckUpgradable(member string) error {
	if m, _ := s.Member(member); !m.Removed && m.level() < OldestDataLevel {
		return fmt.Errorf("the data directory has feature level %d, but the oldest supported level "+
			"is %d: see \"Upgrading\" in CHANGELOG.md", m.Level, OldestDataLevel)
	}
	return nil
}
