package openfiles

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/env/vfs/vfstest"
)

// COM-33
func TestDivide(t *testing.T) {
	require.Equal(t, Budget{256, 64, 64, 64, 256, 16}, Divide(1024))
	require.Equal(t, Budget{1, 0, 0, 1, 1, 16}, Divide(2))
	require.Equal(t, 5904, Divide(20000).Connections)
	require.Equal(t, 4096, Divide(1<<20).Consumers)
	require.Equal(t, 4096, Divide(0).Consumers)
}

// newRoot returns a real directory that contains the directory "p".
func newRoot(t *testing.T) vfs.Dir {
	root, err := vfs.OS{}.OpenRoot(t.TempDir(), false)
	require.NoError(t, err)
	t.Cleanup(func() { root.Close() })
	require.NoError(t, root.Mkdir("p"))
	return root
}

func open(t *testing.T, dirs *Dirs) vfs.Dir {
	dir, err := dirs.Open("p")
	require.NoError(t, err)
	t.Cleanup(func() { dir.Close() })
	return dir
}

func TestClosingFreesTheShareOnce(t *testing.T) {
	dirs := NewDirs(newRoot(t), Budget{Dirs: dirHandles})
	for range 3 {
		first, second := open(t, dirs), open(t, dirs)
		require.IsType(t, &pinnedDir{}, first)
		require.IsType(t, &byPath{}, second)
		for _, dir := range []vfs.Dir{first, second} {
			require.NoError(t, dir.Close())
			require.ErrorIs(t, dir.Close(), fs.ErrClosed)
			require.ErrorIs(t, dir.Sync(), fs.ErrClosed)
		}
	}
}

func TestByPathIsLikeAnOpenDirectory(t *testing.T) {
	for seed := range uint64(3) {
		reopened, held := NewDirs(newRoot(t), Budget{}), NewDirs(newRoot(t), Divide(0))
		vfstest.Differential(t, open(t, reopened), open(t, held), 500, seed)
	}
}

func TestByPathNeverLeadsToAnotherDirectory(t *testing.T) {
	root := newRoot(t)
	dir := open(t, NewDirs(root, Budget{}))
	require.NoError(t, root.Rename("p", "old"))
	_, err := dir.Open("f")
	require.ErrorIs(t, err, vfs.ErrElsewhere)
	require.NotErrorIs(t, err, fs.ErrNotExist)

	require.NoError(t, root.Mkdir("p"))
	f, err := root.Create("p/f")
	require.NoError(t, err)
	require.NoError(t, f.Close())
	_, err = dir.Open("f")
	require.ErrorIs(t, err, vfs.ErrElsewhere)
	require.ErrorIs(t, dir.Remove("f"), vfs.ErrElsewhere)
}
