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
	r := firstRun(t, Options{Profile: CapsProfile}, func(r Result) bool {
		return r.Used.Strikes > 0 && r.Used.Operations > 200
	})
	l := r.Used
	l.Operations, l.Strikes, l.ScriptsBelow = 20, 0, 1
	cut := Run(Options{Seed: r.Seed, Profile: CapsProfile, Limits: &l})
	require.NoError(t, cut.Err)
	require.LessOrEqual(t, cut.Used.Operations, 20)
	require.Zero(t, cut.Stats.ProcessCrashes+cut.Stats.PowerLosses)
	require.Less(t, cut.Tried, r.Tried)
}

// Skipped calls are not made, and skipping them loses no message.
func TestLimitsLeaveOutCalls(t *testing.T) {
	o := Options{Profile: CapsProfile, Record: true}
	r := firstRun(t, o, func(r Result) bool { return len(r.Calls) > 50 && r.Accepted > 50 })
	o.Seed = r.Seed
	l := r.Used
	// The runs diverge at the first skipped call, so later numbers may belong to other calls.
	for _, c := range r.Calls[10:] {
		l.Without = append(l.Without, c.Number)
	}
	l.ScriptsBelow = 1 // the cut run might draw a script that makes more calls than it has saved
	o.Limits = &l
	cut := Run(o)
	require.NoError(t, cut.Err)
	require.Less(t, cut.Operations, r.Operations)
	require.Equal(t, l.Without[0], cut.Used.Without[0])
	require.Less(t, cut.Accepted, r.Accepted)
}

// The number of failing file calls can be limited.
func TestLimitsSpareFileCalls(t *testing.T) {
	o := Options{Profile: DiskFaultProfile}
	var r Result
	for r.Used.FaultsBelow <= 5 {
		o.Seed++
		r = Run(o)
		require.NoError(t, r.Err)
	}
	r.Used.FaultsBelow = 3
	o.Limits = &r.Used
	cut := Run(o)
	require.NoError(t, cut.Err)
	require.Equal(t, 3, cut.Used.FaultsBelow)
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
