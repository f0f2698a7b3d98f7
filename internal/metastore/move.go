package metastore

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"narad/internal/base"
)

// The changes of a move. Each names the epoch that it was planned for, and is void in any other.
// An epoch has at most one move, because each end of a move raises the epoch.
const (
	opSetTarget = "set-target"
	opCallOff   = "call-off"
	opFlip      = "flip"
	opPromote   = "promote"
)

var (
	// ErrAssignmentChanged means that the partition has another epoch or target than the change
	// expects.
	ErrAssignmentChanged = errors.New("the assignment of the partition has changed")
	// ErrSourceSilent means that the owner is marked dead. No move begins then, and none is called
	// off: the copy may be all that is left of the partition.
	ErrSourceSilent = errors.New("the owner of the partition is marked dead")
	// ErrSourceAlive means that a copy cannot be promoted, because the owner is not marked dead.
	ErrSourceAlive = errors.New("the owner of the partition is not marked dead")
)

// Place names a partition in one epoch.
type Place struct {
	Topic       string           `json:"topic"`
	Incarnation base.Incarnation `json:"incarnation"`
	Partition   int32            `json:"partition"`
	Epoch       uint64           `json:"epoch"`
}

// Key returns the topic name and the partition.
func (p Place) Key() base.Key { return base.Key{Topic: p.Topic, Partition: p.Partition} }

// Move is a partition that has a target.
type Move struct {
	Place      Place
	Assignment Assignment
}

// moveStep is the argument of a change of a move.
type moveStep struct {
	Place
	Target string `json:"target,omitempty"`
	End    int64  `json:"end,omitempty"`
}

// takeover notes that a partition got a new volume without a handover by the old one.
type takeover struct {
	Partition int32  `json:"partition"`
	Epoch     uint64 `json:"epoch"` // the first epoch of the new volume
	End       int64  `json:"end"`   // the new volume had the records below this offset
}

// NoEnd is the result of [State.Common] if no owner has lost a record.
const NoEnd = math.MaxInt64

// SetTarget returns the change that begins a move to a member. Errors of the change: ErrNotFound,
// ErrAssignmentChanged, ErrSourceSilent, ErrNoReceiver.
func SetTarget(at Place, member string) Change {
	return Change{Op: opSetTarget, Move: &moveStep{Place: at, Target: member}}
}

// CallOff returns the change that ends a move and leaves the partition with its owner. Errors of
// the change: ErrNotFound, ErrAssignmentChanged, and ErrSourceSilent while the target is alive.
func CallOff(at Place) Change { return Change{Op: opCallOff, Move: &moveStep{Place: at}} }

// Flip returns the change that makes the target the owner. The target durably has everything that
// the sealed owner has. Errors of the change: ErrNotFound, ErrAssignmentChanged.
func Flip(at Place) Change { return Change{Op: opFlip, Move: &moveStep{Place: at}} }

// Promote returns the change that makes the target the owner in place of a dead one. The target
// durably has the records below end. The change returns the errors of Flip, and ErrSourceAlive.
func Promote(at Place, end int64) Change {
	return Change{Op: opPromote, Move: &moveStep{Place: at, End: end}}
}

// Assignment returns the present assignment of a partition, whatever its epoch is.
func (s *State) Assignment(at Place) (Assignment, bool) {
	e := s.entry(at.Topic)
	if e == nil || e.ID != at.Incarnation || at.Partition < 0 || int(at.Partition) >= len(e.Assignments) {
		return Assignment{}, false
	}
	return e.Assignments[at.Partition], true
}

// Moves returns all moves, by topic and partition.
func (s *State) Moves() (moves []Move) {
	for _, e := range s.entries {
		for p := range e.Assignments {
			if a := &e.Assignments[p]; a.Target != "" {
				moves = append(moves, Move{Place{e.Name, e.ID, int32(p), a.Epoch}, *a})
			}
		}
	}
	return moves
}

// Common returns the offset below which the present owner has the records of a copy from an earlier
// epoch. The result is the lowest end of all takeovers since, or NoEnd.
func (s *State) Common(at Place) int64 {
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

func (s *State) stepMove(c *Change) error {
	if c.Move == nil || c.Move.End < 0 {
		return fmt.Errorf("%w: %s lacks its partition or its end", ErrInvalid, c.Op)
	}
	a, found := s.Assignment(c.Move.Place)
	switch {
	case !found:
		return ErrNotFound
	case a.Epoch != c.Move.Epoch, (a.Target == "") != (c.Op == opSetTarget):
		return ErrAssignmentChanged
	}
	if err := s.step(&a, c); err != nil {
		return err
	}
	at, _ := s.find(c.Move.Topic)
	edited := *s.entries[at]
	edited.Assignments = slices.Clone(edited.Assignments)
	edited.Assignments[c.Move.Partition] = a
	if c.Op == opPromote {
		edited.takeOver(c.Move.Partition, c.Move.End)
	}
	s.entries = slices.Clone(s.entries)
	s.entries[at] = &edited
	return nil
}

// step checks the members that a change of a move concerns, and edits the assignment.
func (s *State) step(a *Assignment, c *Change) error {
	owner, _ := s.Member(a.Owner)
	switch c.Op {
	case opSetTarget:
		target, found := s.Member(c.Move.Target)
		if owner.Dead {
			return ErrSourceSilent
		}
		if !found || !target.Receives() || target.ID == a.Owner {
			return fmt.Errorf("target %q: %w", c.Move.Target, ErrNoReceiver)
		}
		a.Target, a.TargetVolume = target.ID, target.Volume
	case opCallOff:
		if target, _ := s.Member(a.Target); owner.Dead && target.Alive() {
			return ErrSourceSilent
		}
		a.endMove()
	default:
		if c.Op == opPromote && !owner.Dead {
			return ErrSourceAlive
		}
		a.Owner, a.Volume = a.Target, a.TargetVolume
		a.endMove()
		a.Since, a.Copied = a.Epoch, true
	}
	return nil
}

func (a *Assignment) endMove() {
	a.Target, a.TargetVolume = "", ""
	a.Epoch++
}

// revive calls off the moves from a member that is no longer dead. So the owner of a moving
// partition dies at most once in an epoch, and a promotion that names the epoch proves that the
// death was not interrupted.
func (s *State) revive(member string) {
	s.reassign(func(_ *entry, a *Assignment) {
		if a.Owner == member && a.Target != "" {
			a.endMove()
		}
	})
}

// takeOver notes that the present epoch of a partition began with the records below end. An earlier
// takeover with a higher end can never be the lowest again, so it goes. No state may have e yet.
func (e *entry) takeOver(partition int32, end int64) {
	a := &e.Assignments[partition]
	a.Since, a.Lineage = a.Epoch, a.Epoch
	e.Takeovers = slices.DeleteFunc(slices.Clone(e.Takeovers), func(t takeover) bool {
		return t.Partition == partition && t.End >= end
	})
	e.Takeovers = append(e.Takeovers, takeover{partition, a.Epoch, end})
}

// recoveryGap is more epochs than a partition can plausibly use between a backup and its recovery.
const recoveryGap = 1 << 32

// Recovered returns the first state of a cluster that is recovered from s, at nowMs (Unix
// milliseconds). The lost cluster may have gone on after s, so every partition skips the epochs it
// could have used and starts with a takeover: no earlier copy passes as a prefix of the new log.
// The clock separates two recoveries from the same backup, however high its epochs are.
func (s *State) Recovered(nowMs int64) *State {
	next := *s
	next.entries = slices.Clone(s.entries)
	for i, e := range s.entries {
		edited := *e
		edited.Assignments = slices.Clone(e.Assignments)
		for p, a := range e.Assignments {
			epoch := a.Epoch + uint64(max(nowMs, recoveryGap))
			edited.Assignments[p] = Assignment{Owner: a.Owner, Volume: a.Volume, Epoch: epoch}
			edited.takeOver(int32(p), 0)
		}
		next.entries[i] = &edited
	}
	return &next
}
