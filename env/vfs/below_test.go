package vfs_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/env/vfs/vfstest"
	"narad/internal/testutil/testsize"
)

// freshBelow creates a subdirectory of a root.
func freshBelow(t *testing.T) vfs.Dir {
	root := fresh(t)
	require.NoError(t, root.Mkdir("a"))
	require.NoError(t, root.Mkdir("a/b"))
	d, err := root.OpenDir("a/b")
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

// Subdirectories pass the suite too.
func TestBelowARoot(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	vfstest.Run(t, freshBelow)
}
