package metastore

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// history applies changes, and checks after each one that the state round-trips through a snapshot
// and through records.
type history struct {
	*State
	t *testing.T
}

func (h *history) try(c Change) error {
	next, err := h.Apply(c)
	if err != nil {
		return err
	}
	h.State = next
	snapshot, err := encodeSnapshot(identity{}, next)
	require.NoError(h.t, err)
	_, read, err := parseSnapshot(snapshot)
	require.NoError(h.t, err)
	records, err := read.Records()
	require.NoError(h.t, err)
	loaded, err := LoadState(next.sequence, slices.Values(records))
	require.NoError(h.t, err)
	require.ElementsMatch(h.t, next.stored().Topics, loaded.stored().Topics)
	requireSameIndex(h.t, loaded, next)
	require.ElementsMatch(h.t, next.members, loaded.members)
	require.ElementsMatch(h.t, next.ends, loaded.ends)
	return nil
}

func (h *history) put(m Member) { require.NoError(h.t, h.try(PutMember(m))) }

func (h *history) topic(op, name string, partitions int32) error {
	return h.try(Change{Op: op, Topic: &Topic{
		Name: name, ID: "0123456789abcdef", Partitions: partitions, VisibilityMs: 1, MaxInFlight: 1, MaxAckedAhead: 1,
	}})
}

func (h *history) owners(topic string) (ids string) {
	for _, a := range h.Placement(topic).All() {
		ids += a.Owner
	}
	return ids
}

// AVL-12
func TestAssignments(t *testing.T) {
	h := &history{&State{}, t}
	require.NoError(t, h.topic(opCreate, "old", 2))
	for _, id := range []string{"b", "a", "c"} {
		h.put(Member{ID: id, Volume: "1"})
	}
	require.Equal(t, "bb", h.owners("old"), "a single node keeps its partitions")
	require.NoError(t, h.topic(opCreate, "new", 4))
	require.Equal(t, "abca", h.owners("new"))

	h.put(Member{ID: "a", Volume: "1", Dead: true})
	h.put(Member{ID: "c", Volume: "1", Draining: true})
	require.NoError(t, h.topic(opUpdate, "new", 7))
	require.Equal(t, "abcabbb", h.owners("new"))
	h.put(Member{ID: "b", Volume: "1", Draining: true})
	require.ErrorIs(t, h.topic(opCreate, "homeless", 1), ErrNoReceiver)

	before := h.State
	h.put(Member{ID: "a", Volume: "2"})
	require.Equal(t, "2", h.Placement("new").Of(0).Volume)
	require.EqualValues(t, 2, h.Placement("new").Of(0).Epoch)
	require.EqualValues(t, 1, before.Placement("new").Of(0).Epoch)

	require.ErrorIs(t, h.try(PutMember(Member{ID: "c", Volume: "1", Removed: true})), ErrMemberOwns)
	require.NoError(t, h.topic(opDelete, "new", 0))
	require.Equal(t, []End{{"new", h.sequence}}, h.Ends())
	h.put(Member{ID: "c", Volume: "1", Removed: true})
	require.ErrorIs(t, h.try(PutMember(Member{ID: "c", Volume: "1"})), ErrMemberRemoved)
	h.put(Member{ID: "c", Volume: "2"})
}

func TestNoChangeAboveMemberLevel(t *testing.T) {
	h := &history{&State{}, t}
	h.put(Member{ID: "a", Volume: "1", Level: Level})
	h.put(Member{ID: "b", Volume: "1", Level: Level})
	h.put(Member{ID: "c", Volume: "1", Level: Level - 1, Dead: true})
	require.NoError(t, h.topic(opCreate, "t", 1))
	move := SetTarget(PartitionEpoch{Topic: "t", Incarnation: "0123456789abcdef", Epoch: 1}, "b")
	move.Level = Level
	require.ErrorIs(t, h.try(move), ErrOlderMember)
	h.put(Member{ID: "c", Volume: "1", Level: Level})
	require.NoError(t, h.try(move))
}

// A peer at OldestPeerLevel refuses these changes while a member's record is below its own level,
// as that of a node that has been down since an earlier upgrade is. All replicas must agree.
func TestChangesWhileARecordIsOutdated(t *testing.T) {
	for name, test := range map[string]struct {
		edit   func(*Topic)
		isHeld bool
	}{
		"expire":      {func(t *Topic) { t.SetExpires(true) }, false},
		"a schedule":  {func(t *Topic) { t.Schedule = "* * * * *" }, false},
		"fanout-only": {func(t *Topic) { t.FanoutOnly = true }, true},
		"declared":    {func(t *Topic) { t.Declared = NewLabels(map[string]string{"name": "0/"}) }, true},
		"overlap": {func(t *Topic) {
			t.Schedule, t.Overlap, t.DurableLeases = "* * * * *", OverlapSkip, true
		}, true},
	} {
		for _, level := range []int{OldestDataLevel, OldestPeerLevel - 1, OldestPeerLevel} {
			h := &history{&State{}, t}
			h.put(Member{ID: "a", Volume: "1", Level: Level})
			h.put(Member{ID: "b", Volume: "1", Level: level, Dead: true})
			topic := linkableTopic("t")
			topic.Retry = Retry{Tracked: true}.WithDefaults()
			test.edit(&topic)
			if err := h.try(Change{Op: opCreate, Topic: &topic}); test.isHeld && level < OldestPeerLevel {
				require.ErrorIs(t, err, ErrOlderMember, name)
			} else {
				require.NoError(t, err, name)
			}
		}
	}
}
