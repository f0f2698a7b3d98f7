package metastore

import (
	"errors"
	"fmt"
)

// Levels of changes. A program knows all changes up to its level. A change of an unknown kind stops
// a replica, so a cluster makes no change above the level of its oldest member.
const (
	LevelMembers    = 1 // topics, users, members
	LevelMoves      = 2
	LevelChildren   = 3 // children and remotes
	LevelOperations = 4 // Change.AvoidTargets

	// Level is the level of this program.
	Level = LevelOperations
)

// ErrOlderMember means that a member runs a program that does not know the change.
var ErrOlderMember = errors.New("a member runs an older program")

const opPutMember = "put-member"

// wideChange is a kind of change that concerns more than one topic or user.
type wideChange struct {
	level int
	// apply checks the change and makes it in a shallow copy of the state. It clones each slice
	// and entry before it writes there.
	apply func(next *State, c *Change) error
}

// wide returns the kind of a wide change. For any other change apply is nil.
func (c *Change) wide() wideChange {
	switch c.Op {
	case opCreateChild:
		return wideChange{LevelChildren, (*State).createChild}
	case opAttach:
		return wideChange{LevelChildren, (*State).attach}
	case opDetach:
		return wideChange{LevelChildren, (*State).detach}
	case opPutRemote:
		return wideChange{LevelChildren, (*State).putRemote}
	case opDeleteRemote:
		return wideChange{LevelChildren, (*State).deleteRemote}
	case opAttachRemote:
		return wideChange{LevelChildren, (*State).attachRemote}
	case opSetRemoteChild:
		return wideChange{LevelChildren, (*State).setRemoteChild}
	case opPause:
		return wideChange{LevelChildren, (*State).pause}
	case opSetTarget, opCallOff, opFlip, opPromote:
		return wideChange{LevelMoves, (*State).stepMove}
	case opPutMember:
		return wideChange{LevelMembers, (*State).putMember}
	case opEndsKnown:
		return wideChange{LevelMembers, (*State).dropEnds}
	}
	return wideChange{}
}

// Knows returns an error that wraps ErrOlderMember unless all members know the changes of a level.
// Dead members count, because they will apply the changes when they return.
func (s *State) Knows(level int) error {
	for _, m := range s.members {
		if !m.Removed && max(m.Level, LevelMembers) < level {
			return fmt.Errorf("%w: upgrade %s first", ErrOlderMember, m.ID)
		}
	}
	return nil
}
