package workload

import (
	"testing"

	"narad/internal/testutil/testsize"
)

// COM-16, COM-25, COM-47, COM-48, COM-62, LOG-25, WAL-11: runs with the transient disk faults that
// the contract must survive have no violations.
func TestDiskFaults(t *testing.T) {
	for _, profile := range []Profile{DiskFaultProfile, FewFilesProfile} {
		runSeeds(t, Options{Profile: profile}, testsize.Pick(1, 3))
	}
}
