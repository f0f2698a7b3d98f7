package cluster

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
)

// The planner converges for any cluster: draining members end up empty, new members get their
// share, and dead members keep all their partitions.
func TestPlannerSettles(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store := metastoretest.NewStore()
		apply := func(c metastore.Change) {
			require.NoError(t, store.Propose(func(*metastore.State) (metastore.Change, error) { return c, nil }))
		}
		join := func(prefix string, filling bool) {
			for i := range rapid.IntRange(1, 4).Draw(t, prefix) {
				id := fmt.Sprint(prefix, i)
				apply(metastore.PutMember(metastore.Member{ID: id, Volume: id, Level: metastore.Level, Filling: filling}))
			}
		}
		join("old", false)
		for i := range rapid.IntRange(1, 4).Draw(t, "topics") {
			topic := metastoretest.Topic(fmt.Sprint("t", i), i+1)
			topic.Partitions = rapid.Int32Range(1, 12).Draw(t, "partitions")
			require.NoError(t, store.Create(topic))
		}
		require.True(t, nextStep(store.State(), &moveTracker{}).IsNone(), "nothing moves without a cause")
		for _, m := range store.State().Members() {
			m.Dead, m.Draining = rapid.Bool().Draw(t, "dead"), rapid.Bool().Draw(t, "draining")
			apply(metastore.PutMember(m))
		}
		join("new", true)
		before := store.State()
		for steps := 0; ; steps++ {
			require.Less(t, steps, 200)
			moves := movesOf(store.State())
			require.LessOrEqual(t, len(moves), 8)
			if step := nextStep(store.State(), &moveTracker{}); !step.IsNone() {
				apply(step)
			} else if len(moves) > 0 {
				m := rapid.SampledFrom(moves).Draw(t, "done")
				apply(metastore.Flip(m.PartitionEpoch))
			} else {
				break
			}
		}
		requireSettled(t, before, store.State())
	})
}

func requireSettled(t *rapid.T, before, after *metastore.State) {
	p := newPlanner(after, &moveTracker{})
	heaviest := p.weight[p.receivers[len(p.receivers)-1].ID]
	for _, m := range before.Members() {
		require.False(t, p.member(m.ID).Filling)
		switch {
		case m.Dead:
			require.Equal(t, before.Load(m.ID), after.Load(m.ID))
		case m.Draining:
			require.Zero(t, p.weight[m.ID])
		case m.Filling:
			require.GreaterOrEqual(t, p.weight[m.ID], heaviest-1)
		}
	}
}
