package metastore

import (
	"errors"
	"fmt"
	"slices"
)

const (
	// Groups is the number of replication groups in a cluster that has any. They are numbered from
	// 1, because group 0 in an [Assignment] means none.
	Groups = 12
	// ReplicationFactor is the number of copies of a replicated partition.
	ReplicationFactor = 3
)

// Group operations. Each names the revision of the group that it was planned for.
const (
	opReplaceSeat = "replace-seat"
	opRenewSeat   = "renew-seat"
	opConverged   = "group-converged"
	opPrefer      = "prefer-leader"
)

var (
	// ErrReplication means that a change is impossible for a replicated topic, or in this cluster.
	ErrReplication = errors.New("cannot replicate")
	// ErrGroupChanged means that a group is not in the revision that the change expected.
	ErrGroupChanged = errors.New("the replication group has changed")
)

// Seat is the place of one volume in a group.
type Seat struct {
	Member string `json:"member"`
	Volume string `json:"volume"`
	// ID is the replica's Raft ID. A group never reuses one: a replica that has lost anything comes
	// back as a stranger, so that nobody relies on what it once acknowledged.
	ID uint64 `json:"id"`
}

// Group says where the replicas of a Raft group should be. The group's own log has the
// configuration that counts, and its leader makes that converge on Seats. A Group is immutable once
// in a state.
type Group struct {
	Number int `json:"number"`
	// Revision grows with each change to Seats.
	Revision uint64 `json:"revision"`
	// Founders are the Raft IDs of the group's first configuration.
	Founders []uint64 `json:"founders"`
	Seats    []Seat   `json:"seats"`
	// Leaving lists intact replicas that are being replaced. They take part until the group has
	// converged. A Raft ID in neither list is lost.
	Leaving []Seat `json:"leaving,omitempty"`
	// Converging is set until the group's leader reports that its voters are exactly Seats.
	Converging bool `json:"converging,omitempty"`
	// Preferred is the member in Seats that should lead.
	Preferred string `json:"preferred"`
	LastID    uint64 `json:"last_id"` // the highest Raft ID ever given out
}

// Leader is what a node knows about the leader of a group. The zero value means nothing.
type Leader struct {
	Member string
	Term   uint64
}

// Leaders holds the leader of each group, by number.
type Leaders [Groups + 1]Leader

// groupStep is the argument of a group operation.
type groupStep struct {
	Number   int    `json:"number"`
	Revision uint64 `json:"revision"`
	ID       uint64 `json:"id,omitempty"`
	Member   string `json:"member,omitempty"`
}

// Replicated reports whether the topic's partitions belong to groups.
func (t *Topic) Replicated() bool { return t.Replicas > 1 }

// Holders returns the seats whose volumes keep the group's partitions.
func (g *Group) Holders() []Seat { return slices.Concat(g.Seats, g.Leaving) }

// SeatOn returns the seat of a volume, which may be leaving.
func (g *Group) SeatOn(volume string) (Seat, bool) {
	return g.find(func(s Seat) bool { return s.Volume == volume })
}

// SeatOf returns the seat of a member, which may be leaving.
func (g *Group) SeatOf(member string) (Seat, bool) {
	return g.find(func(s Seat) bool { return s.Member == member })
}

func (g *Group) find(match func(Seat) bool) (Seat, bool) {
	if at := slices.IndexFunc(g.Seats, match); at >= 0 {
		return g.Seats[at], true
	}
	if at := slices.IndexFunc(g.Leaving, match); at >= 0 {
		return g.Leaving[at], true
	}
	return Seat{}, false
}

// Wants reports whether a member has a seat that is not leaving.
func (g *Group) Wants(member string) bool {
	return slices.ContainsFunc(g.Seats, func(s Seat) bool { return s.Member == member })
}

// Groups returns the groups in order. There are none until the first replicated topic is created,
// and [Groups] of them ever after. The caller must not modify them.
func (s *State) Groups() []*Group { return s.groups }

// Group returns the group with this number, or nil.
func (s *State) Group(number int) *Group {
	if number < 1 || number > len(s.groups) {
		return nil
	}
	return s.groups[number-1]
}

// WithLeaders returns a view of s in which each replicated partition is owned by its group's
// leader, in an epoch that grows with the term. Leaders are never stored, so that a failover does
// not need the metastore. The caller must not modify leaders afterwards.
func (s *State) WithLeaders(leaders *Leaders) *State {
	view := *s
	view.leaders = leaders
	return &view
}

// Leader returns the last known leader of a group. Until there is one it is the preferred member,
// in term 0.
func (s *State) Leader(number int) Leader {
	g := s.Group(number)
	if g == nil {
		return Leader{}
	}
	var known Leader
	if s.leaders != nil {
		known = s.leaders[number]
	}
	if _, seated := g.SeatOf(known.Member); !seated {
		known.Member = g.Preferred
	}
	return known
}

// resolve completes a stored assignment with what its group determines.
func (s *State) resolve(a Assignment) Assignment {
	if !a.Replicated() {
		return a
	}
	leader := s.Leader(a.Group)
	a.group = s.Group(a.Group)
	seat, _ := a.group.SeatOf(leader.Member)
	a.Owner, a.Volume = seat.Member, seat.Volume
	a.Epoch += leader.Term
	return a
}

// assignToGroups gives a group to each unassigned partition of e, and founds the groups if needed.
func (s *State) assignToGroups(e *entry) error {
	if err := s.Knows(LevelReplicas); err != nil {
		return err
	}
	if len(s.groups) == 0 {
		if err := s.foundGroups(); err != nil {
			return err
		}
	}

	// Continue where the other topics end. Consecutive groups prefer different leaders.
	next := 0
	for _, other := range s.entries {
		if other.Replicated() && other.Name != e.Name {
			next += len(other.Assignments)
		}
	}
	e.Assignments = slices.Clip(e.Assignments) // so that append copies the shared array
	if n := len(e.Assignments); n > 0 {
		next = e.Assignments[n-1].Group
	}
	for ; len(e.Assignments) < int(e.Partitions); next++ {
		e.Assignments = append(e.Assignments, Assignment{Group: next%Groups + 1, Epoch: 1})
	}
	return nil
}

// foundGroups deals the seats and the preferred leaders round-robin.
func (s *State) foundGroups() error {
	members := s.receivers()
	if len(members) < ReplicationFactor {
		return fmt.Errorf("%w: %d replicas need as many live nodes, but there are %d; add nodes",
			ErrReplication, ReplicationFactor, max(len(members), 1))
	}
	for i := range Groups {
		g := &Group{Number: i + 1, Revision: 1, Preferred: members[i%len(members)].ID}
		for k := range ReplicationFactor {
			seat := g.newSeat(members[(i+k)%len(members)])
			g.Seats = append(g.Seats, seat)
			g.Founders = append(g.Founders, seat.ID)
		}
		s.groups = append(s.groups, g)
	}
	return nil
}

func (g *Group) newSeat(m Member) Seat {
	g.LastID++
	return Seat{Member: m.ID, Volume: m.Volume, ID: g.LastID}
}

// editGroup replaces a group with a copy, which it returns for modification.
func (s *State) editGroup(number int) *Group {
	g := *s.Group(number)
	g.Seats, g.Leaving = slices.Clone(g.Seats), slices.Clone(g.Leaving)
	s.groups = slices.Clone(s.groups)
	s.groups[number-1] = &g
	return &g
}

// renew declares a member's replica lost. Unless it was leaving, it starts again with a new ID.
func (g *Group) renew(m Member) {
	isMember := func(s Seat) bool { return s.Member == m.ID }
	g.Leaving = slices.DeleteFunc(g.Leaving, isMember)
	if at := slices.IndexFunc(g.Seats, isMember); at >= 0 {
		g.Seats[at] = g.newSeat(m)
	}
	g.Revision++
	g.Converging = true
}

// renewSeats renews every seat of a member that has a new volume.
func (s *State) renewSeats(m Member) {
	for _, g := range s.groups {
		if _, seated := g.SeatOf(m.ID); seated {
			s.editGroup(g.Number).renew(m)
		}
	}
}

func (g *Group) step(op string, id uint64, member string) Change {
	return Change{Op: op, Group: &groupStep{g.Number, g.Revision, id, member}}
}

// Replace returns a change that gives the seat with a Raft ID to another member. Errors:
// ErrGroupChanged, ErrNoReceiver.
func (g *Group) Replace(id uint64, member string) Change { return g.step(opReplaceSeat, id, member) }

// Renew returns a change that declares the replica with a Raft ID lost, and has its volume start
// again. Error: ErrGroupChanged.
func (g *Group) Renew(id uint64) Change { return g.step(opRenewSeat, id, "") }

// Converged returns a change that records that the group's voters are exactly its seats, which
// releases the leaving ones. Error: ErrGroupChanged.
func (g *Group) Converged() Change { return g.step(opConverged, 0, "") }

// Prefer returns a change that sets the preferred leader. Error: ErrGroupChanged.
func (g *Group) Prefer(member string) Change { return g.step(opPrefer, 0, member) }

// stepGroup applies a group operation.
func (s *State) stepGroup(c *Change) error {
	step := c.Group
	if step == nil || s.Group(step.Number) == nil {
		return fmt.Errorf("%w: %s is missing its group", ErrInvalid, c.Op)
	}
	g := s.editGroup(step.Number)
	seat, seated := g.find(func(s Seat) bool { return s.ID == step.ID })
	switch {
	case g.Revision != step.Revision:
		return ErrGroupChanged
	case c.Op == opConverged:
		g.Leaving, g.Converging = nil, false
	case c.Op == opPrefer && g.Wants(step.Member):
		g.Preferred = step.Member
	case c.Op == opRenewSeat && seated:
		g.renew(Member{ID: seat.Member, Volume: seat.Volume})
	case c.Op == opReplaceSeat && g.Wants(seat.Member):
		to, found := s.Member(step.Member)
		if _, taken := g.SeatOf(to.ID); !found || !to.Receives() || taken {
			return fmt.Errorf("member %q: %w", step.Member, ErrNoReceiver)
		}
		g.replace(seat, to)
	default:
		return ErrGroupChanged
	}
	return nil
}

func (g *Group) replace(old Seat, to Member) {
	g.Seats[slices.Index(g.Seats, old)] = g.newSeat(to)
	g.Leaving = append(g.Leaving, old)
	if g.Preferred == old.Member {
		g.Preferred = to.ID
	}
	g.Revision++
	g.Converging = true
}

// checkGroups validates the groups of a loaded state.
func (s *State) checkGroups() error {
	if n := len(s.groups); n != 0 && n != Groups {
		return fmt.Errorf("%d groups, expected %d", n, Groups)
	}
	for i, g := range s.groups {
		if g == nil || g.Number != i+1 || len(g.Seats) == 0 || !g.Wants(g.Preferred) {
			return fmt.Errorf("group %d is out of order or incomplete", i+1)
		}
		for _, seat := range g.Holders() {
			if _, found := s.Member(seat.Member); !found {
				return fmt.Errorf("group %d: %s: %w", g.Number, seat.Member, ErrMemberNotFound)
			}
		}
	}
	return nil
}

// checkReplication returns an error wrapping ErrReplication if a replicated topic's messages could
// end up with a single copy.
func (s *State) checkReplication(e *entry) error {
	target := s.entry(e.DeadLetterTopic)
	if e.Replicated() && target != nil && !target.Replicated() {
		return fmt.Errorf("%w: the dead-letter topic %s has one copy; name one with %d replicas",
			ErrReplication, target.Name, ReplicationFactor)
	}
	return nil
}

var errReplicatedLink = fmt.Errorf("%w: a replicated topic cannot be a parent or a child yet",
	ErrReplication)
