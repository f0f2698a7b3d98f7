package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testsize"
)

// COM-16, COM-25, COM-47, COM-48, COM-62, LOG-25, WAL-11, S-11, S-12, S-13, S-15, S-16, S-18, S-22,
// S-42: runs with every transient disk fault that the contract must survive have no violations and
// reach their goals.
func TestDiskFaults(t *testing.T) {
	seeds := testsize.Pick(1, 4, 60)
	reached := map[string]int{}
	for _, c := range []Campaign{{Profile: DiskFaultProfile, First: 1, Seeds: seeds}, {Profile: FewFilesProfile, First: 1, Seeds: seeds}} {
		s := c.Run(func(r Result) { require.NoError(t, r.Err, "%s seed %d", c.Profile, r.Seed) })
		for goal, n := range s.Total.Goals { // order-free: sums
			reached[goal] += n
		}
	}
	if !testsize.AtLeast(testsize.Long) {
		return // too few seeds to reach every goal
	}
	for _, kind := range faultKinds {
		require.Positive(t, reached["faults: "+kind.name])
	}
	for _, goal := range []string{
		"S-11 before prime", "S-11 primed",
		"S-12", "S-13", "S-15", "S-16", "S-18", "S-22", "S-42",
	} {
		require.Positive(t, reached[goal], goal)
	}
}
