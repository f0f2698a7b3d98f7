package workload

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/fronts"
)

// API-17: the workloads reach both fronts, and such runs replay exactly.
func TestFrontsAreReached(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for profile, missing := range map[Profile][]string{
		OrderedProfile: {
			"native produce", "native produce batch", "native consume batch", "native ack", "native ack batch",
			"SQS SendMessage, FIFO", "SQS ReceiveMessage, FIFO", "SQS DeleteMessageBatch, FIFO",
		},
		ClusterProfile: {
			"native ack", "SQS SendMessageBatch", "SQS ReceiveMessage", "SQS DeleteMessage",
			"SQS ChangeMessageVisibility", "SQS ChangeMessageVisibilityBatch",
		},
	} {
		for o := (Options{Profile: profile}); len(missing) > 0 && o.Seed < 200; o.Seed++ {
			if r := newRun(o); !r.uses(requests) || (!r.uses(ordering) && !r.uses(durableLeases)) {
				continue
			}
			res := Run(o)
			require.NoError(t, res.Err, "%s, seed %d", profile, o.Seed)
			require.Equal(t, res.Hash, Run(o).Hash, "%s, seed %d", profile, o.Seed)
			missing = slices.DeleteFunc(missing, func(name string) bool { return res.Goals[fronts.Goal+name] > 0 })
		}
		require.Empty(t, missing, profile)
	}
}
