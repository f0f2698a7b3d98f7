package permit

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/routing"
)

// An operator must be able to tell a topic that is limited from one that lacks consumers.
func TestUnusedPermitsDoNotReachTheConcurrency(t *testing.T) {
	limits := routing.TopicLimits{Concurrency: 3, Partitions: 2}
	g := newGrantor(1, limits, func() uint64 { return 1 }, 0)
	g.setCharges(g.own, []routing.PartitionLeases{{Partition: 0, Epoch: 1}}, 0)
	report := func(leases, want int) routing.Permits {
		return g.answer("other", &routing.LeaseReport{
			Ticket: 1, Limits: limits, Demand: routing.Demand{Want: want},
			Partitions: []routing.PartitionLeases{{Partition: 1, Epoch: 1, Leases: leases}},
		}, true, 0)
	}

	reply := report(1, 5)
	require.Equal(t, 2, reply.Count)
	require.False(t, reply.NoPlace)
	require.True(t, report(3, 5).NoPlace)
}

// The permits of very short jobs are mostly on their way between the nodes, so the leases alone
// rarely fill the concurrency.
func TestShortJobsReachTheConcurrency(t *testing.T) {
	m := newModel(t, 1, routing.TopicLimits{Concurrency: 20}, 1, 1, 1)
	m.jobTime = func() time.Duration { return 100 * time.Microsecond }
	m.heal()
	const samples = 100
	reached := 0
	for range samples {
		m.run(7 * time.Millisecond)
		if noPlace, _ := m.nodes[1].limiter.Reached(1); noPlace {
			reached++
		}
	}
	require.Greater(t, reached, samples*9/10)
}
