package workload

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/plan"
)

// Every profile runs without a violation on a few seeds and reaches its goals.
func TestProfiles(t *testing.T) {
	reaches := map[Profile][]string{
		CancelProfile:    {"S-02"},
		PinnedProfile:    {"S-03 expiry"},
		SparseProfile:    {"S-03 expiry", "S-03 nack", "S-10"},
		CapsProfile:      {"S-04", "S-08", "S-09", "a waiter is parked at the in-flight cap"},
		SlowDiskProfile:  {"a hung commit gave up its slot", "records of one destination were passed over"},
		ReadErrorProfile: {"records of one destination were passed over"},
		LockstepProfile:  {"S-01", "S-02", "S-06"},
		BigProfile:       {"a batch was cut"},
		GapProfile:       {"S-24", "S-25", "the frontier jumped over a retention gap"},
		RotProfile:       {"S-26 head", "S-26 middle", "S-07"},
		ParkedProfile:    {"S-03 expiry"},
	}
	seeds := map[Profile]int{SlowDiskProfile: 20, LockstepProfile: 20, BigProfile: 3, ParkedProfile: 15, GapProfile: 40, RotProfile: 20, WideProfile: 2}
	quick := []Profile{SparseProfile, CapsProfile, ChurnProfile}
	slow := []Profile{BigProfile, ParkedProfile, WideProfile}
	for _, row := range profileTable {
		profile := row.name
		if profile != ClusterProfile && profile != WideProfile && !isShapeOrTrouble(row.With) {
			continue // it has a test of its own
		}
		t.Run(string(profile), func(t *testing.T) {
			n := 10
			if seeds[profile] > 0 {
				n = seeds[profile]
			}
			if slices.Contains(slow, profile) {
				testsize.Require(t, testsize.Long)
			} else if !slices.Contains(quick, profile) {
				testsize.Require(t, testsize.Medium)
			}
			ran := runSeeds(t, profile, testsize.Pick(1, 1, n))
			if !testsize.AtLeast(testsize.Long) {
				return // too few seeds to reach every goal
			}
			quiescent := func(r Result) bool { return r.QuiescenceChecks > 0 }
			require.True(t, slices.ContainsFunc(ran, quiescent), "no node was ever quiescent")
			requireGoals(t, profile, ran, anyPlan, reaches[profile]...)
		})
	}
}

func isShapeOrTrouble(names plan.Set) bool {
	return slices.ContainsFunc(features.Features(), func(f plan.Feature) bool {
		return names.Has(f.Name) && (f.Stage == plan.Shape || f.Stage == plan.Disk)
	})
}

// S-11, S-23: the wide seeds of the default profile tear a window and fill a slot.
func TestWideSeeds(t *testing.T) {
	testsize.Require(t, testsize.Long)
	tears := func(r *run) bool { return r.plan.Wide == wideTorn }
	requireGoals(t, NodeProfile, nil, tears, "S-11 torn")
	fills := func(r *run) bool { return r.plan.Wide == wideFull }
	requireGoals(t, NodeProfile, nil, fills, "S-23")
}
