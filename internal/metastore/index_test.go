package metastore

import (
	"fmt"
	"maps"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// requireSameIndex checks an index that changes have led to against one that was built afresh.
func requireSameIndex(t require.TestingT, loaded, applied *State) {
	describe := func(s *State) []any {
		x := s.index
		loads := map[string]Load{}
		for _, m := range s.members {
			loads[m.ID] = s.Load(m.ID)
		}
		return []any{
			maps.Collect(x.folded.All()), maps.Collect(x.sources.All()), maps.Collect(x.owned.All()),
			x.parents.Len(), x.grouped.Len(), s.Moves(), loads, x.groupedPartitions, x.total,
		}
	}
	require.Equal(t, describe(loaded), describe(applied))
}

func TestChangedTopics(t *testing.T) {
	g := newGrouped(t, "a", "b", "c")
	require.NoError(t, g.create(g.topic("replicated", 3)))
	require.NoError(t, g.create(g.topic("dead", 0)))
	require.NoError(t, g.create(g.topic("other", 0)))
	require.Equal(t, []string{"dead", "other", "replicated"}, g.ChangedTopics(nil))

	apply := func(s *State, c Change) *State {
		next, err := s.Apply(c)
		require.NoError(t, err)
		return next
	}
	before, source := g.State, g.topic("source", 0)
	source.Retry = Retry{MaxDeliveries: 1, DeadLetterTopic: "dead"}.WithDefaults()
	after := apply(before, Change{Op: opCreate, Topic: source})
	require.Equal(t, []string{"dead", "source"}, after.ChangedTopics(before), "the target is now tracked")
	require.Equal(t, []string{"dead", "source"}, before.ChangedTopics(after))

	require.Empty(t, before.ChangedTopics(before))
	require.Equal(t, []string{"replicated"}, before.WithLeaders(&Leaders{}).ChangedTopics(before))
	require.Equal(t, []string{"replicated"}, apply(before, before.Group(1).Prefer("b")).ChangedTopics(before))
}

func TestChangeCopiesLittleOfALargeState(t *testing.T) {
	allocated := func(topics int) uint64 {
		store := Scratch(&State{})
		for i := range topics {
			other := incarnation(i + 1)
			other.Name = fmt.Sprint("t", i)
			require.NoError(t, store.Create(other))
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 100 {
			require.NoError(t, store.Create(incarnation(0)))
			require.NoError(t, store.Delete("t", incarnation(0).ID))
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	require.Less(t, allocated(2000), 2*allocated(200))
}
