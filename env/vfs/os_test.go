package vfs_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/env/vfs/vfstest"
	"narad/internal/testutil/testsize"
)

func fresh(t *testing.T) vfs.Dir {
	d, err := vfs.OS{}.OpenRoot(t.TempDir(), false)
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func TestOS(t *testing.T) { vfstest.Run(t, fresh) }

func TestOSRoots(t *testing.T) {
	vfstest.RunFS(t, func(t *testing.T) (vfs.FS, string) { return vfs.OS{}, t.TempDir() })
}

// The OS agrees with itself, which shows that the driver compares only deterministic results.
// Package sim/disk uses the same driver to compare its disk with the OS.
func TestOSDifferential(t *testing.T) {
	for seed := range testsize.Pick[uint64](1, 4, 20) {
		vfstest.Differential(t, fresh(t), fresh(t), 500, seed)
	}
}
