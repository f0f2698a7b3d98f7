package metastore

import (
	"errors"
	"fmt"
)

// Feature levels. A binary understands every change up to its level. An unknown change stops a
// replica, so a cluster makes no change above the level of its oldest member.
const (
	LevelMembers    = 1 // topics, users, members
	LevelMoves      = 2
	LevelChildren   = 3 // children and remotes
	LevelOperations = 4 // Change.AvoidTargets
	LevelTracked    = 5 // Retry
	LevelPurge      = 6 // ActionPurge
	LevelRelease    = 7 // releases, error texts and confirmed deliveries
	// LevelRemainingDelay has no change of its own. A child's owner recognizes a repeated copy
	// whose delay has become shorter.
	LevelRemainingDelay = 8
	LevelQueueControls  = 9  // paused topics, and topics that delete acked messages
	LevelSQS            = 10 // durable leases, queue properties and access keys
	LevelReplicas       = 11 // replicated topics and their groups
	// LevelIsolation has no change of its own. A forwarded consume can ask for no isolation. An
	// older owner isolates no durable lease.
	LevelIsolation = 12
	LevelTakeBack  = 13 // a leaving seat can be wanted again
	// LevelExpired has no change of its own. A ledger's files, which moves and replicas copy, say
	// which messages have had an expired lease. An older owner isolates nothing in a topic that
	// allows two deliveries.
	LevelExpired = 14
	// LevelTombstones has no change of its own. Logs, which moves and fills copy, may be compacted.
	// An older owner could take a tombstone for an empty message.
	LevelTombstones = 15

	// Level is this binary's feature level.
	Level = LevelTombstones
)

// ErrOlderMember means that a member runs a release that does not understand the change.
var ErrOlderMember = errors.New("a member runs an older release")

const opPutMember = "put-member"

// wideChange describes a kind of change that affects more than one topic or user.
type wideChange struct {
	level int
	// apply validates the change and applies it to a shallow copy of the state, cloning each slice
	// and entry before modifying it.
	apply func(next *State, c *Change) error
}

func (c *Change) isWide() bool { return c.wide().apply != nil }

// wide returns the change's wideChange, whose apply is nil if the change is not wide.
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
	case opSetTarget, opCancelMove, opFlip, opPromote:
		return wideChange{LevelMoves, (*State).stepMove}
	case opCreateKey, opReencryptKey, opDeleteKey:
		return wideChange{LevelSQS, (*State).changeAccessKey}
	case opReportSeats:
		return wideChange{LevelReplicas, (*State).reportSeats}
	case opReplaceSeat, opConverged, opPrefer, opRefound:
		return wideChange{LevelReplicas, (*State).stepGroup}
	case opPutMember:
		return wideChange{LevelMembers, (*State).putMember}
	case opEndsKnown:
		return wideChange{LevelMembers, (*State).dropEnds}
	}
	return wideChange{}
}

// level returns the lowest feature level at which a member honors t's settings.
func (t *Topic) level() int {
	if t.Replicated() {
		return LevelReplicas
	}
	if t.DurableLeases || t.Annotations != (Annotations{}) {
		return LevelSQS
	}
	if t.DeleteAcked || t.DeliveryPaused {
		return LevelQueueControls
	}
	return LevelMembers
}

// topicLevel returns the highest [Topic.level] of any topic. Groups outlive their topics.
func (s *State) topicLevel() int {
	if len(s.groups) > 0 {
		return LevelReplicas
	}
	level := LevelMembers
	for _, e := range s.entries {
		level = max(level, e.level())
	}
	return level
}

// Knows returns an error wrapping ErrOlderMember unless every member supports a level. Dead members
// count, because they will apply the changes when they return.
func (s *State) Knows(level int) error {
	for _, m := range s.members {
		if !m.Removed && max(m.Level, LevelMembers) < level {
			return fmt.Errorf("%w: upgrade %s first", ErrOlderMember, m.ID)
		}
	}
	return nil
}
