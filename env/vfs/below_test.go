package vfs_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/env/vfs/vfstest"
)

// freshBelow makes a directory below a root.
func freshBelow(t *testing.T) vfs.Dir {
	root := fresh(t)
	require.NoError(t, root.Mkdir("a"))
	require.NoError(t, root.Mkdir("a/b"))
	d, err := root.OpenDir("a/b")
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

// Directories below a root keep to the interface too.
func TestBelowARoot(t *testing.T) { vfstest.Run(t, freshBelow) }
