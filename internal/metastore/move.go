package metastore

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"narad/internal/base"
)

// Move operations. Each names the epoch it was planned for and is rejected in any other. An epoch
// has at most one move, because ending a move raises the epoch.
const (
	opSetTarget  = "set-target"
	opCancelMove = "call-off"
	opFlip       = "flip"
	opPromote    = "promote"
)

var (
	// ErrAssignmentChanged means that the partition's epoch or target is not what the change
	// expected.
	ErrAssignmentChanged = errors.New("the partition's assignment has changed")
	// ErrSourceDead means that the owner is marked dead. A move can then be neither started nor
	// cancelled, because the copy may be all that is left of the partition.
	ErrSourceDead = errors.New("the owner of the partition is marked dead")
	// ErrSourceAlive means that a copy cannot be promoted because the owner is not marked dead.
	ErrSourceAlive = errors.New("the owner of the partition is not marked dead")
)

// PartitionEpoch identifies a partition in one assignment epoch.
type PartitionEpoch struct {
	Topic       string           `json:"topic"`
	Incarnation base.Incarnation `json:"incarnation"`
	Partition   int32            `json:"partition"`
	Epoch       uint64           `json:"epoch"`
}

// Key returns the topic name and the partition.
func (p PartitionEpoch) Key() base.Key { return base.Key{Topic: p.Topic, Partition: p.Partition} }

// Move is a partition that has a target.
type Move struct {
	PartitionEpoch PartitionEpoch
	Assignment     Assignment
}

// moveStep is the argument of a move operation.
type moveStep struct {
	PartitionEpoch
	Target string `json:"target,omitempty"`
	End    int64  `json:"end,omitempty"`
}

// takeover records that a partition passed to a new volume without a handover from the old one.
type takeover struct {
	Partition int32  `json:"partition"`
	Epoch     uint64 `json:"epoch"` // the new volume's first epoch
	End       int64  `json:"end"`   // the new volume had the records below this offset
}

// NoEnd is the result of [State.Common] if no owner has lost a record.
const NoEnd = math.MaxInt64

// SetTarget returns a change that starts a move to a member. Errors: ErrNotFound,
// ErrAssignmentChanged, ErrSourceDead, ErrNoReceiver.
func SetTarget(at PartitionEpoch, member string) Change {
	return Change{Op: opSetTarget, Move: &moveStep{PartitionEpoch: at, Target: member}}
}

// CancelMove returns a change that ends a move and leaves the partition with its owner. Errors:
// ErrNotFound, ErrAssignmentChanged, and ErrSourceDead while the target is alive.
func CancelMove(at PartitionEpoch) Change {
	return Change{Op: opCancelMove, Move: &moveStep{PartitionEpoch: at}}
}

// Flip returns a change that makes the target the owner. The target must durably hold everything
// that the sealed owner has. Errors: ErrNotFound, ErrAssignmentChanged.
func Flip(at PartitionEpoch) Change {
	return Change{Op: opFlip, Move: &moveStep{PartitionEpoch: at}}
}

// Promote returns a change that makes the target the owner in place of a dead one. The target must
// durably hold the records below end. Errors: those of Flip, and ErrSourceAlive.
func Promote(at PartitionEpoch, end int64) Change {
	return Change{Op: opPromote, Move: &moveStep{PartitionEpoch: at, End: end}}
}

// Common returns the offset below which a copy from an earlier epoch matches the current owner's
// log: the lowest end of any takeover since then, or NoEnd.
func (s *State) Common(at PartitionEpoch) int64 {
	end := int64(NoEnd)
	if e := s.entry(at.Topic); e != nil {
		for _, t := range e.Takeovers {
			if t.Partition == at.Partition && t.Epoch > at.Epoch {
				end = min(end, t.End)
			}
		}
	}
	return end
}

// stepMove applies a move operation. It is rejected unless the partition is still in the epoch that
// it was planned for.
func (s *State) stepMove(c *Change) error {
	if c.Move == nil || c.Move.End < 0 {
		return fmt.Errorf("%w: %s is missing its partition or end offset", ErrInvalid, c.Op)
	}
	a, found := s.Assignment(c.Move.PartitionEpoch)
	if !found {
		return ErrNotFound
	}
	if a.Replicated() {
		return fmt.Errorf("%w: a replicated partition does not move", ErrInvalid)
	}
	expectsMove := c.Op != opSetTarget
	if a.Epoch != c.Move.Epoch || a.Moving() != expectsMove {
		return ErrAssignmentChanged
	}
	if err := s.step(&a, c); err != nil {
		return err
	}
	edited := s.editEntry(c.Move.Topic)
	edited.Assignments = slices.Clone(edited.Assignments)
	edited.Assignments[c.Move.Partition] = a
	if c.Op == opPromote {
		edited.takeOver(c.Move.Partition, c.Move.End)
	}
	return nil
}

// step checks the members involved in a move operation and updates the assignment.
func (s *State) step(a *Assignment, c *Change) error {
	owner, _ := s.Member(a.Owner)
	switch c.Op {
	case opSetTarget:
		target, found := s.Member(c.Move.Target)
		if owner.Dead {
			return ErrSourceDead
		}
		if !found || !target.Receives() || target.ID == a.Owner {
			return fmt.Errorf("target %q: %w", c.Move.Target, ErrNoReceiver)
		}
		a.Target, a.TargetVolume = target.ID, target.Volume
	case opCancelMove:
		if target, _ := s.Member(a.Target); owner.Dead && target.Alive() {
			return ErrSourceDead
		}
		a.endMove()
	default: // opFlip or opPromote
		if c.Op == opPromote && !owner.Dead {
			return ErrSourceAlive
		}
		a.Owner, a.Volume = a.Target, a.TargetVolume
		a.endMove()
		a.Since, a.Copied = a.Epoch, true
	}
	return nil
}

// endMove starts a new epoch without a target, which invalidates every request of the old one.
func (a *Assignment) endMove() {
	a.Target, a.TargetVolume = "", ""
	a.Epoch++
}

// revive cancels the moves from a member that is no longer dead. The owner of a moving partition
// thus dies at most once per epoch, so a promotion naming that epoch proves that it has stayed
// dead.
func (s *State) revive(member string) {
	s.reassign(func(_ *entry, a *Assignment) {
		if a.Owner == member && a.Moving() {
			a.endMove()
		}
	})
}

// takeOver records that a partition's current epoch started with the records below end. It drops
// earlier takeovers with a higher end, which can never be the lowest again. e must not be shared
// with another state.
func (e *entry) takeOver(partition int32, end int64) {
	a := &e.Assignments[partition]
	a.Since, a.TruncatedIn = a.Epoch, a.Epoch
	e.Takeovers = slices.DeleteFunc(slices.Clone(e.Takeovers), func(t takeover) bool {
		return t.Partition == partition && t.End >= end
	})
	e.Takeovers = append(e.Takeovers, takeover{partition, a.Epoch, end})
}

// recoveryGap is more epochs than a partition can plausibly use between a backup and its recovery.
const recoveryGap = 1 << 32

// Recovered returns the first state of a cluster recovered from s at nowMs (Unix milliseconds). The
// lost cluster may have advanced past s, so every partition skips the epochs it could have used and
// starts with a takeover: no earlier copy passes as a prefix of the new log. The clock separates
// two recoveries from the same backup, however high its epochs are.
func (s *State) Recovered(nowMs int64) *State {
	next := *s
	for name, e := range s.entries.All() {
		edited := next.editEntry(name)
		edited.Assignments = slices.Clone(e.Assignments)
		for p, a := range e.Assignments {
			epoch := a.Epoch + uint64(max(nowMs, recoveryGap))
			edited.Assignments[p] = Assignment{Owner: a.Owner, Volume: a.Volume, Epoch: epoch, Group: a.Group}
			edited.takeOver(int32(p), 0)
		}
	}
	next.reindex(s.entries)
	return &next
}
