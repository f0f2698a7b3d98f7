package metastore

import (
	"cmp"
	"iter"
	"slices"
)

// This file answers every question that other packages ask about where partitions are. They fall
// into three kinds, which have the same answer only if a partition has a single copy:
//
//   - Routing: which member serves the partition? See [Placement.Owner] and [Placement.Serves].
//   - Storage: which volume keeps its directory? See [Assignment.HeldBy].
//   - Planning: where is it going, and what does a member have? See [State.Moves] and [State.Load].
//
// Ask the question that you mean, rather than compare the fields of an [Assignment]. The changes
// that place partitions are in assignment.go and move.go.

// Placement is a read-only view of where one topic's partitions are in one [State]. It is cheap to
// obtain and to copy. The zero value has no partitions.
type Placement struct {
	assignments []Assignment // by partition; shared with the state
	state       *State       // resolves those of replicated partitions
}

// Placement returns a topic's placement. It is empty if the topic does not exist, or if the state
// has no members, as on a single node.
func (s *State) Placement(topic string) Placement {
	if e := s.entry(topic); e != nil {
		return Placement{e.Assignments, s}
	}
	return Placement{}
}

// Len returns the number of partitions: all of the topic's (M9), or 0 if the placement is empty.
func (p Placement) Len() int { return len(p.assignments) }

func (p Placement) has(partition int32) bool {
	return partition >= 0 && int(partition) < len(p.assignments)
}

// Of returns a partition's assignment, or the zero Assignment if there is no such partition.
func (p Placement) Of(partition int32) Assignment {
	if !p.has(partition) {
		return Assignment{}
	}
	return p.state.resolve(p.assignments[partition])
}

// All yields each partition with its assignment, in order.
func (p Placement) All() iter.Seq2[int32, Assignment] {
	return func(yield func(int32, Assignment) bool) {
		for i, a := range p.assignments {
			if !yield(int32(i), p.state.resolve(a)) {
				return
			}
		}
	}
}

// Owner returns the ID of the member to which a partition's commits, consumes and acks go. That
// member may be marked dead. found is false if there is no such partition.
func (p Placement) Owner(partition int32) (member string, found bool) {
	if !p.has(partition) {
		return "", false
	}
	a := &p.assignments[partition]
	if a.Replicated() {
		return p.state.Leader(a.Group).Member, true
	}
	return a.Owner, true
}

// Serves reports whether a partition exists and the member is its owner.
func (p Placement) Serves(member string, partition int32) bool {
	owner, found := p.Owner(partition)
	return found && owner == member
}

// Owners returns the members that serve any partition, in the order of their first partitions.
func (p Placement) Owners() (members []string) {
	for _, a := range p.All() {
		if !slices.Contains(members, a.Owner) {
			members = append(members, a.Owner)
		}
	}
	return members
}

// EverMoved reports whether any partition is past its first epoch. If none is, no member can have a
// copy left over from an earlier epoch.
func (p Placement) EverMoved() bool {
	return slices.ContainsFunc(p.assignments, func(a Assignment) bool { return a.Epoch > 1 })
}

// Generation returns a number that grows whenever a partition is added, enters a new epoch, or
// may have left a volume of its group. Starting a move does not change it.
func (p Placement) Generation() (sum uint64) {
	for _, a := range p.assignments {
		sum += a.Epoch
		if a.Replicated() {
			sum += p.state.Group(a.Group).Revision
		}
	}
	return sum
}

// Equal reports whether two placements have identical assignments.
func (p Placement) Equal(other Placement) bool {
	return slices.Equal(p.assignments, other.assignments)
}

// HeldBy reports whether the partition's directory belongs on a volume. Storage goes by volume, not
// by member, because a member that returns with an empty disk keeps its ID.
func (a Assignment) HeldBy(volume string) bool {
	if a.group != nil {
		_, seated := a.group.SeatOn(volume)
		return seated
	}
	return a.Volume == volume
}

// Replicated reports whether the partition belongs to a replication group. It then never moves.
func (a Assignment) Replicated() bool { return a.Group != 0 }

// Refounded reports whether the partition's group has been founded again, or is waiting to be. It
// may then lack records that its former replicas have.
func (a Assignment) Refounded() bool { return a.group != nil && a.group.Lineage > 1 }

// LogLineage returns a number that changes whenever the partition's log may have lost its tail, so
// that its offsets are reused: the group's lineage once that has been refounded, or else
// a.TruncatedIn.
func (a Assignment) LogLineage() uint64 {
	if a.Refounded() {
		return a.group.Lineage
	}
	return a.TruncatedIn
}

// Converging reports whether the partition's group may still lack a copy on one of its seats.
func (a Assignment) Converging() bool { return a.group != nil && a.group.Converging }

// Moving reports whether the partition has a target. Its owner serves it until the flip.
func (a Assignment) Moving() bool { return a.Target != "" }

// MovingTo reports whether a volume is receiving a copy of the partition.
func (a Assignment) MovingTo(volume string) bool { return a.TargetVolume == volume }

// Involves reports whether a member is the partition's owner or the target of its move.
func (a Assignment) Involves(member string) bool { return a.Owner == member || a.Target == member }

// FinalOwner returns the member that owns the partition once any current move has finished.
func (a Assignment) FinalOwner() string { return cmp.Or(a.Target, a.Owner) }

// CopiedIn reports whether the owner's directory is the copy that a move made in the given epoch.
func (a Assignment) CopiedIn(epoch uint64) bool { return a.Copied && a.Since == epoch+1 }

// Assignment returns a partition's current assignment, if the state has the partition's
// incarnation. It ignores at.Epoch.
func (s *State) Assignment(at PartitionEpoch) (a Assignment, found bool) {
	e := s.entry(at.Topic)
	if e == nil || e.ID != at.Incarnation {
		return Assignment{}, false
	}
	p := Placement{e.Assignments, s}
	return p.Of(at.Partition), p.has(at.Partition)
}

// Partitions yields every assigned partition that has a single copy, in its current epoch, by topic
// and partition. [State.Groups] says where the others are.
func (s *State) Partitions() iter.Seq2[PartitionEpoch, Assignment] {
	return func(yield func(PartitionEpoch, Assignment) bool) {
		for e := range s.entries.Values() {
			for p, a := range e.Assignments {
				if !a.Replicated() && !yield(PartitionEpoch{e.Name, e.ID, int32(p), a.Epoch}, a) {
					return
				}
			}
		}
	}
}

// Moves returns all moves, by topic and partition.
func (s *State) Moves() (moves []Move) {
	for e := range s.index.moving.Values() {
		for p := range e.Assignments {
			if a := &e.Assignments[p]; a.Moving() {
				moves = append(moves, Move{PartitionEpoch{e.Name, e.ID, int32(p), a.Epoch}, *a})
			}
		}
	}
	return moves
}

// Load counts one member's partitions that have a single copy.
type Load struct {
	Owned    int // includes Outbound
	Outbound int
	Inbound  int
}

// Load counts the assignments that refer to a member.
func (s *State) Load(member string) Load { return s.index.loads[member] }

// Involves reports whether a member is the owner or the target of any partition, or has a seat in
// a group.
func (s *State) Involves(member string) bool {
	for _, g := range s.groups {
		if _, seated := g.SeatOf(member); seated {
			return true
		}
	}
	return s.Load(member) != Load{}
}

// Colocated counts the child partitions that share a member, and so a disk, with their parent
// partition. Such a child adds no redundancy.
func (s *State) Colocated() (n int) {
	for parent := range s.index.parents.All() {
		originals := s.Placement(parent)
		for _, link := range s.Children(parent) {
			for partition, a := range s.Placement(link.Child).All() {
				if originals.Serves(a.Owner, partition) {
					n++
				}
			}
		}
	}
	return n
}
