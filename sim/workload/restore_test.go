package workload

import (
	"testing"

	"narad/internal/testutil/testsize"
)

// AVL-16: a restore loses only what its snapshot lacks, and a recovery deletes no message.
func TestRestoreClusterProfile(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	runSeedsTwice(t, Options{Profile: RestoreClusterProfile}, testsize.Pick(1, 2, 10))
}
