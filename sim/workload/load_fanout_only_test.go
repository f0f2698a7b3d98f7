package workload

import (
	"testing"

	"narad/internal/testutil/testsize"
)

// FAN-17: a parent finishes what its children have, reports the rest, and frees the space.
func TestFanoutOnlyParents(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for _, topology := range memberTopologies {
		runSeeds(t, Options{Profile: FanoutOnlyProfile, force: forcing(topology)}, 1)
	}
}
