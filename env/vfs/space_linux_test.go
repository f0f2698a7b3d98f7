package vfs

import (
	"errors"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestSpaceOfUnusualFileSystems(t *testing.T) {
	virtiofs := unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 100, Bavail: 10, Files: 5, Ffree: 3}
	s, err := spaceIn(&virtiofs)
	require.NoError(t, err)
	require.Equal(t, Space{Free: 10 * 4096, Total: 100 * 4096, FreeInodes: 3, Inodes: 5}, s)

	const most = math.MaxUint64
	endless := unix.Statfs_t{Frsize: 4096, Blocks: most, Bavail: most, Files: most, Ffree: most}
	s, err = spaceIn(&endless)
	require.NoError(t, err)
	require.Equal(t, Space{maxSpace, maxSpace, maxSpace, maxSpace}, s)

	_, err = spaceIn(&unix.Statfs_t{Bsize: 512, Frsize: 512}) // libfuse's default
	require.ErrorIs(t, err, errors.ErrUnsupported, "the disk is not full")
}
