package workload

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/plan"
)

// REP-01, REP-02, REP-03, REP-04, REP-05, REP-06, REP-07, REP-08: replicated topics keep their
// promises while volumes are destroyed, and a run with the real Raft library repeats exactly.
func TestReplicasProfile(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	runSeedsTwice(t, Options{Profile: ReplicasProfile}, testsize.Pick(1, 1, 6))

	o := Options{Profile: ReplicasProfile, force: only(threeReplicas, replicatedLoad)}
	o.adjust = func(p *plan.Plan) {
		p.Traffic, p.Think = 10*time.Second, 500*time.Millisecond
		p.Cluster.Strikes, p.Crashes = []string{"wipe"}, 1
	}
	r := mustRun(t, o)
	require.Positive(t, r.Accepted)
	require.Positive(t, r.Goals["a volume was wiped"])
}
