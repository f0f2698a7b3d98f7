package workload

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/plan"
)

func TestLimitsCut(t *testing.T) {
	o := eventful()
	whole := mustRun(t, o)
	require.Positive(t, whole.Used.Strikes)
	require.Greater(t, whole.Used.Operations, 100)

	l := whole.Used
	l.Operations, l.Strikes, l.ScriptsBelow = 20, 0, 1
	o.Limits = &l
	cut := mustRun(t, o)
	require.LessOrEqual(t, cut.Used.Operations, 20)
	require.Zero(t, cut.Stats.ProcessCrashes+cut.Stats.PowerLosses)
	require.Less(t, cut.Tried, whole.Tried)
}

// Skipped calls are not made, and skipping them loses no message.
func TestLimitsLeaveOutCalls(t *testing.T) {
	o := eventful()
	whole := mustRun(t, o)

	l := whole.Used
	// The runs diverge at the first skipped call, so later numbers may belong to other calls.
	for _, c := range whole.Calls[10:] {
		l.Without = append(l.Without, c.Number)
	}
	l.ScriptsBelow = 1 // the cut run might draw a script that makes more calls than it has saved
	o.Limits = &l
	cut := mustRun(t, o)
	require.Less(t, cut.Operations, whole.Operations)
	require.Equal(t, l.Without[0], cut.Used.Without[0])
	require.Less(t, cut.Accepted, whole.Accepted)
}

// The number of failing file calls can be limited.
func TestLimitsSpareFileCalls(t *testing.T) {
	const text = "topic t\nfail-disk --op create --file *.log\nproduce t a\nsleep 20s\nheal"
	whole := mustRun(t, playing(t, text, 1))
	require.Greater(t, whole.Used.FaultsBelow, 5, "the commit is retried")

	o := playing(t, text, 1)
	o.Limits = &whole.Used
	o.Limits.FaultsBelow = 3
	require.Equal(t, 3, mustRun(t, o).Used.FaultsBelow)
}

// A shrunk plan may ask for pauses below its grid.
func TestRestTakesTime(t *testing.T) {
	w := sim.New(sim.Options{Choices: []uint32{}})
	r := &run{w: w, e: w.Env(), plan: plan.Plan{Load: plan.Load{Grid: time.Millisecond}}}
	w.Go("client", func() { r.rest(time.Millisecond / 2) })
	require.NoError(t, w.Run(0))
	require.Positive(t, w.Now())
}

// Dropping parts must not make a healthy run fail, or a report could tell of another failure.
func TestDroppedPartsBreakNothing(t *testing.T) {
	testsize.Require(t, testsize.Long)
	for _, profile := range []Profile{NodeProfile, ClusterProfile, ReplicasProfile} {
		for seed := range testsize.Pick[uint64](1, 1, 1, 10) {
			o := Options{Seed: seed, Profile: profile, Record: true}
			whole := Run(o)
			require.NotEmpty(t, whole.Parts)
			for half := range 2 {
				l := whole.Used
				for i := half; i < len(whole.Parts); i += 2 {
					l.Dropped = append(l.Dropped, whole.Parts[i].Name)
				}
				o.Limits = &l
				cut := Run(o)
				require.NoError(t, cut.Err, "%s seed %d without %q", profile, seed, l.Dropped)
				for _, p := range cut.Parts {
					require.NotContains(t, l.Dropped, p.Name)
				}
			}
		}
	}
}
