//go:build unix

package vfs_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
)

func TestLocationNoticesAMovedRoot(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	root, err := vfs.OS{}.OpenRoot(path, true)
	require.NoError(t, err)
	defer root.Close()
	require.NoError(t, root.Mkdir("log"))
	f, err := root.Create("log/file")
	require.NoError(t, err)
	defer f.Close()
	at := vfs.Location{Root: root, Path: "log"}
	require.NoError(t, at.Check("file", f))

	require.NoError(t, os.Rename(path, path+".away"))
	require.ErrorIs(t, at.Check("file", f), vfs.ErrUnlinked)

	require.NoError(t, os.Mkdir(path, 0o700))
	require.ErrorIs(t, at.Check("file", f), vfs.ErrUnlinked)
	require.NotErrorIs(t, at.Check("file", f), vfs.ErrElsewhere)

	require.NoError(t, os.Remove(path))
	require.NoError(t, os.Symlink(path+".away", path))
	require.NoError(t, at.Check("file", f))
}
