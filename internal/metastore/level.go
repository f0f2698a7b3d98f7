package metastore

import (
	"cmp"
	"errors"
	"fmt"
)

// Feature levels. A binary understands every change up to its level. An unknown change stops a
// replica, so a cluster makes no change above the level of its oldest member.
const (
	// LevelOrdered has ordered topics. An older owner would take them for ordinary ones.
	LevelOrdered = 17
	// LevelUnconsumed has [Marks.Unconsumed].
	LevelUnconsumed = 18
	// LevelCredentials has [User.OldPasswordHash], and signed receipts.
	LevelCredentials = 19
	// LevelLimits has [Limits].
	LevelLimits = 20
	// LevelTopicLimits has one grantor for a topic's concurrency and rate, instead of a share for
	// each partition, and so allows a concurrency below the number of partitions.
	LevelTopicLimits = 21
	// LevelMaxSize has [Topic.MaxSizeBytes].
	LevelMaxSize = 22
	// LevelExpire has [Topic.Expiry] and [Marks.Spare].
	LevelExpire = 23

	// OldestLevel is the lowest level that this binary can be upgraded from.
	OldestLevel = LevelOrdered
	// Level is this binary's feature level.
	Level = LevelExpire
)

// ErrOlderMember means that a member runs a release that does not understand the change.
var ErrOlderMember = errors.New("a member runs an older release")

const opPutMember = "put-member"

// wideChange applies a kind of change that affects more than one topic or user. It validates the
// change and applies it to a shallow copy of the state, cloning each slice and entry before
// modifying it.
type wideChange func(next *State, c *Change) error

func (c *Change) isWide() bool { return c.wide() != nil }

// wide returns the change's wideChange, or nil if the change is not wide.
func (c *Change) wide() wideChange {
	switch c.Op {
	case opCreateChild:
		return (*State).createChild
	case opAttach:
		return (*State).attach
	case opDetach:
		return (*State).detach
	case opPutRemote:
		return (*State).putRemote
	case opDeleteRemote:
		return (*State).deleteRemote
	case opAttachRemote:
		return (*State).attachRemote
	case opSetRemoteChild:
		return (*State).setRemoteChild
	case opPause:
		return (*State).pause
	case opSetTarget, opCancelMove, opFlip, opPromote:
		return (*State).stepMove
	case opCreateKey, opReencryptKey, opDeleteKey:
		return (*State).changeAccessKey
	case opReportSeats:
		return (*State).reportSeats
	case opReplaceSeat, opConverged, opPrefer, opStrand, opRefound:
		return (*State).stepGroup
	case opPutMember:
		return (*State).putMember
	case opEndsKnown:
		return (*State).dropEnds
	}
	return nil
}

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
func (m Member) level() int { return cmp.Or(m.Level, OldestLevel) }

// CheckSupported rejects a change while a member is below [OldestLevel], because this binary no
// longer knows what such a member understands. Member records may change, so that it can be
// upgraded or replaced. The check is not part of [State.Apply], which also replays old logs.
func (s *State) CheckSupported(c Change) error {
	if c.Op == opPutMember {
		return nil
	}
	return s.Knows(OldestLevel)
}

// CheckUpgradable rejects the data directory of a member that last ran below [OldestLevel].
func (s *State) CheckUpgradable(member string) error {
	if m, _ := s.Member(member); !m.Removed && m.level() < OldestLevel {
		return fmt.Errorf("the data directory has feature level %d, but the oldest supported level "+
			"is %d: see \"Upgrading\" in CHANGELOG.md", m.Level, OldestLevel)
	}
	return nil
}
