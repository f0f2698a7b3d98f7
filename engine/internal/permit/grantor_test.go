package permit

import (
	"testing"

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
