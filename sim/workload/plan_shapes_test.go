package workload

import (
	"slices"
	"testing"

	"narad/internal/testutil/testsize"
	"narad/sim/plan"
)

// Each profile that forces a shape or a trouble of the disk runs without a violation.
func TestProfiles(t *testing.T) {
	quick := []Profile{SparseProfile, CapsProfile}
	slow := []Profile{BigProfile, ParkedProfile}
	for _, row := range profileTable {
		if !isShapeOrTrouble(row.With) {
			continue // it has a test of its own
		}
		t.Run(string(row.name), func(t *testing.T) {
			if slices.Contains(slow, row.name) {
				testsize.Require(t, testsize.Long)
			} else if !slices.Contains(quick, row.name) {
				testsize.Require(t, testsize.Medium)
			}
			runSeeds(t, Options{Profile: row.name}, 1)
		})
	}
}

func isShapeOrTrouble(names plan.Set) bool {
	return slices.ContainsFunc(features.Features(), func(f plan.Feature) bool {
		return names.Has(f.Name) && (f.Stage == plan.Shape || f.Stage == plan.Disk)
	})
}
