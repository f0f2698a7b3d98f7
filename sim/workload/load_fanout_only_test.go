package workload

import (
	"testing"

	"narad/internal/testutil/testsize"
)

// FAN-17: a parent finishes what its children have, reports the rest, and frees the space.
func TestFanoutOnlyParents(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	ran := runSeeds(t, FanoutOnlyProfile, 9)
	requireGoals(t, FanoutOnlyProfile, ran, anyPlan, "FAN-17 stranded", "FAN-17 deleted", "FAN-17 aged out")
}
