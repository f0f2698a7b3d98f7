package metastore

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// grouped applies changes as a replica does, and checks that each state survives being stored.
type grouped struct {
	*State
	t *testing.T
}

func newGrouped(t *testing.T, members ...string) *grouped {
	g := &grouped{&State{}, t}
	for _, id := range members {
		g.must(PutMember(Member{ID: id, Volume: id + "1", Level: Level}))
	}
	return g
}

func (g *grouped) try(c Change) error {
	encoded, err := c.Encode()
	require.NoError(g.t, err)
	c, err = DecodeChange(encoded)
	require.NoError(g.t, err)
	next, err := g.Apply(c)
	if err != nil {
		return err
	}
	records, err := next.Records()
	require.NoError(g.t, err)
	loaded, err := LoadState(next.Sequence(), slices.Values(records))
	require.NoError(g.t, err)
	require.Equal(g.t, next.groups, loaded.groups)
	snapshot, err := encodeSnapshot(identity{}, loaded)
	require.NoError(g.t, err)
	_, g.State, err = parseSnapshot(snapshot)
	require.NoError(g.t, err)
	require.Equal(g.t, next.groups, g.groups)
	return nil
}

func (g *grouped) must(c Change) {
	g.t.Helper()
	require.NoError(g.t, g.try(c))
}

func (g *grouped) report(volume string, id uint64) {
	c, _ := ReportSeats(volume, slices.Repeat([]uint64{id}, Groups))(g.State)
	g.must(c)
}

func (g *grouped) topic(name string, replicas int32) *Topic {
	return &Topic{
		Name: name, ID: "00000000000000aa", Partitions: 4, Replicas: replicas,
		VisibilityMs: 1, MaxInFlight: 1, MaxAckedAhead: 1,
	}
}

func (g *grouped) create(t *Topic) error { return g.try(Change{Op: opCreate, Topic: t}) }

// found creates the replicated topic t, and gives the members the Raft IDs 1, 2, and so on.
func (g *grouped) found() {
	require.NoError(g.t, g.create(g.topic("t", 3)))
	for i, m := range g.Members() {
		g.report(m.Volume, uint64(i+1))
	}
}

func TestReplicationRefusals(t *testing.T) {
	g := newGrouped(t)
	require.ErrorIs(t, g.create(g.topic("t", 3)), ErrReplication)

	g = newGrouped(t, "a", "b")
	require.ErrorIs(t, g.create(g.topic("t", 3)), ErrReplication)
	g.must(PutMember(Member{ID: "c", Volume: "c1", Level: Level, Dead: true}))
	require.ErrorIs(t, g.create(g.topic("t", 3)), ErrReplication)
	g.must(PutMember(Member{ID: "c", Volume: "c1", Level: Level}))
	require.ErrorIs(t, g.create(g.topic("t", 2)), ErrInvalid)

	require.NoError(t, g.create(g.topic("single", 0)))
	source := g.topic("source", 3)
	source.Retry = Retry{MaxDeliveries: 1, DeadLetterTopic: "single"}.WithDefaults()
	require.ErrorIs(t, g.create(source), ErrReplication)
	require.Empty(t, g.Groups(), "a refusal changes nothing")

	require.NoError(t, g.create(g.topic("t", 3)))
	require.ErrorIs(t, g.try(Change{Op: opUpdate, Topic: g.topic("t", 0)}), ErrInvalid)
	require.ErrorIs(t, g.try(Change{Op: opUpdate, Topic: g.topic("single", 3)}), ErrInvalid)
	require.ErrorIs(t, g.try(SetTarget(PartitionEpoch{"t", source.ID, 0, 1}, "b")), ErrInvalid)
}

func TestGroupLife(t *testing.T) {
	g := newGrouped(t, "a", "b", "c")
	require.NoError(t, g.create(g.topic("t", 3)))
	g.report("a1", 1)
	g.report("b1", 2)
	require.Empty(t, g.Group(1).Founders)
	g.report("c1", 3)
	founders := []Seat{{"a", "a1", 1, 1}, {"b", "b1", 2, 1}, {"c", "c1", 3, 1}}
	require.Equal(t, founders, g.Group(1).Founders)
	stale := g.Group(1).Converged()

	// A wiped member's replica is lost, and the old volume cannot bring it back.
	g.must(PutMember(Member{ID: "b", Volume: "b2", Level: Level}))
	since := g.Group(1).Revision
	require.ErrorIs(t, g.try(stale), ErrGroupChanged)
	c, _ := ReportSeats("b1", slices.Repeat([]uint64{2}, Groups))(g.State)
	require.True(t, c.IsNone())
	g.report("b2", 4)
	require.Equal(t, Seat{"b", "b2", 4, since}, g.Group(1).Seats[1])
	require.Equal(t, founders, g.Group(1).Founders)

	// A leaving replica keeps its files, and its member stays, until the group has converged.
	g.must(PutMember(Member{ID: "d", Volume: "d1", Level: Level}))
	require.ErrorIs(t, g.try(g.Group(1).Replace("a", "b")), ErrNoReceiver)
	for _, group := range g.Groups() {
		g.must(group.Replace("a", "d"))
	}
	held := func() (volumes []string) {
		return slices.DeleteFunc([]string{"a1", "b1", "b2", "c1", "d1"}, func(v string) bool {
			return !g.Placement("t").Of(0).HeldBy(v)
		})
	}
	remove := PutMember(Member{ID: "a", Volume: "a1", Level: Level, Removed: true})
	require.Equal(t, []string{"a1", "b2", "c1", "d1"}, held())
	require.ErrorIs(t, g.try(remove), ErrMemberOwns)
	generation := g.Placement("t").Generation()
	for _, group := range g.Groups() {
		g.must(group.Converged())
	}
	require.Equal(t, []string{"b2", "c1", "d1"}, held())
	require.Greater(t, g.Placement("t").Generation(), generation)
	g.must(remove)
}

// No replica is left to report an ID, so the take-back itself must found the group.
func TestTakeBackFoundsAGroup(t *testing.T) {
	g := newGrouped(t, "a", "b", "c")
	require.NoError(t, g.create(g.topic("t", 3)))
	g.report("a1", 1)
	g.report("b1", 2)
	g.must(PutMember(Member{ID: "d", Volume: "d1", Level: Level}))
	g.must(g.Group(1).Replace("a", "d"))
	g.report("d1", 4)
	require.Empty(t, g.Group(1).Founders)

	g.must(g.Group(1).Replace("c", "a"))
	require.Empty(t, g.Group(1).Leaving)
	require.Equal(t, g.Group(1).Seats, g.Group(1).Founders)
}

func TestPartitionsKeepTheirGroups(t *testing.T) {
	g := newGrouped(t, "a", "b", "c")
	g.found()
	require.NoError(t, g.create(g.topic("u", 3)))
	grown := g.topic("u", 3)
	grown.Partitions = 10
	g.must(Change{Op: opUpdate, Topic: grown})
	grown.ID = "00000000000000bb"
	g.must(Change{Op: opReplace, Topic: grown})
	var numbers []int
	for _, a := range g.Recovered(0).Placement("u").All() {
		numbers = append(numbers, a.Group)
	}
	require.Equal(t, []int{5, 6, 7, 8, 9, 10, 11, 12, 1, 2}, numbers)
	for at := range g.Partitions() {
		t.Errorf("the planner would see %v", at)
	}
}

func TestLeadersOwnPartitions(t *testing.T) {
	g := newGrouped(t, "a", "b", "c")
	g.found()
	describe := func(s *State) (all []string) {
		for p, a := range s.Placement("t").All() {
			require.True(t, s.Placement("t").Serves(a.Owner, p))
			all = append(all, fmt.Sprint(a.Owner, a.Epoch))
		}
		return all
	}
	view := g.WithLeaders(&Leaders{1: {"c", 7}, 2: {"stranger", 2}})
	require.Equal(t, []string{"c8", "b3", "c1", "a1"}, describe(view))
	require.Equal(t, []string{"a1", "b1", "c1", "a1"}, describe(g.State))
}

// After a recovery, restored volumes keep their replicas until one of them founds the group again.
func TestStrandedGroups(t *testing.T) {
	g := newGrouped(t, "a", "b", "c")
	g.found()
	before := g.Group(1)
	g.State = g.StrandGroups(0)
	for _, id := range []string{"a", "b", "c"} {
		g.must(PutMember(Member{ID: id, Volume: id + "2", Level: Level}))
	}
	g.report("c2", 9) // it is empty
	require.Equal(t, []Seat{{"a", "a2", 1, 1}, {"b", "b2", 2, 1}, {"c", "c2", 9, 1}}, g.Group(1).Seats)
	require.Empty(t, g.Group(1).Founders)

	g.must(g.Group(1).Refound("b"))
	after := g.Group(1)
	require.False(t, after.Stranded)
	require.Equal(t, []Seat{{"b", "b2", 2, 1}}, after.Founders)
	require.Equal(t, after.Founders[0], after.Seats[1])
	require.Greater(t, after.Lineage, before.Lineage)
	require.Equal(t, Seat{"a", "a2", 0, after.Revision}, after.Seats[0])
}

func TestStrand(t *testing.T) {
	g := newGrouped(t, "a", "b", "c")
	g.found()
	before := g.Group(1)
	g.must(g.Group(1).Strand())
	require.True(t, g.Group(1).Stranded)
	require.Empty(t, g.Group(1).Founders)
	require.Greater(t, g.Group(1).Lineage, before.Lineage, "a copy that leaves now must be kept")
}

func TestMayHoldOnlyCopy(t *testing.T) {
	g := newGrouped(t, "a", "b", "c", "d")
	holders := func() (ids string) {
		for _, id := range []string{"a", "b", "c", "d", "unknown"} {
			if g.MayHoldOnlyCopy(id) {
				ids += id
			}
		}
		return ids
	}
	g.found()
	require.Empty(t, holders(), "replicated partitions have other copies")

	ordered := g.topic("ordered", 0)
	ordered.Partitions, ordered.Tracked, ordered.Ordered, ordered.DurableLeases = 1, true, true, true
	ordered.DedupWindowMs, ordered.DedupRecords = 1000, 1000
	require.NoError(t, g.create(ordered))
	require.Equal(t, g.Placement("ordered").Of(0).Owner, holders(), "no WAL has ordered messages")

	plain := g.topic("plain", 0)
	plain.Partitions = 1
	require.NoError(t, g.create(plain))
	require.Equal(t, "abcd", holders(), "every node accepts messages for the one owner")
}
