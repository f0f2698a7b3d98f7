package workload

import (
	"testing"

	"narad/internal/testutil/testsize"
)

// COM-16, COM-25, COM-47, COM-48, COM-62, LOG-25, WAL-11, S-11, S-12, S-13, S-15, S-16, S-18, S-22,
// S-42: runs with every transient disk fault that the contract must survive have no violations and
// reach their goals.
func TestDiskFaults(t *testing.T) {
	seeds := testsize.Pick(1, 4, 60)
	goals := map[Profile][]string{
		DiskFaultProfile: {"S-11 before prime", "S-11 primed", "S-12", "S-13", "S-18", "S-22", "S-42"},
		FewFilesProfile:  {"S-15", "S-16"},
	}
	for _, kind := range faultKinds {
		goals[DiskFaultProfile] = append(goals[DiskFaultProfile], "faults: "+kind.name)
	}
	for _, profile := range []Profile{DiskFaultProfile, FewFilesProfile} {
		ran := runSeeds(t, profile, seeds)
		if testsize.AtLeast(testsize.Long) {
			requireGoals(t, profile, ran, anyPlan, goals[profile]...)
		}
	}
}
