package vfs

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// failsOnce is a directory whose first sync returns err.
type failsOnce struct {
	Dir
	err error
}

func (d *failsOnce) Sync() error {
	err := d.err
	d.err = nil
	return err
}

func openTemp(t *testing.T) (path string, d Dir) {
	path = filepath.Join(t.TempDir(), "root")
	d, err := OS{}.OpenRoot(path, true)
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	return path, d
}

func TestLatchRefusesChanges(t *testing.T) {
	_, plain := openTemp(t)
	var trips []error
	l := &Latch{OnTrip: func(err error) { trips = append(trips, err) }}
	root := l.Wrap(&failsOnce{plain, syscall.EIO})
	require.NoError(t, root.Mkdir("sub"))
	sub, err := root.OpenDir("sub")
	require.NoError(t, err)
	defer sub.Close()
	require.NoError(t, ReplaceFile(sub, "a", []byte("old")))

	require.ErrorIs(t, root.Sync(), syscall.EIO)
	require.ErrorIs(t, root.Sync(), ErrLatched, "the disk would report success")
	require.ErrorIs(t, l.Wrap(plain).Sync(), ErrLatched, "another handle")
	require.Equal(t, []error{l.Err()}, trips)
	_, err = sub.Create("b")
	for _, err := range []error{err, sub.Mkdir("b"), sub.Rename("a", "b"), sub.Remove("a")} {
		require.ErrorIs(t, err, ErrLatched)
		require.ErrorIs(t, err, syscall.EIO)
	}

	f, err := sub.Open("a")
	require.NoError(t, err)
	defer f.Close()
	_, err = f.WriteAt([]byte("new"), 0)
	require.NoError(t, err)
	require.NoError(t, f.Sync())
	require.NoError(t, sub.Sync())
}

func TestOrdinaryErrorsDoNotLatch(t *testing.T) {
	_, plain := openTemp(t)
	for _, cause := range []error{
		syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENOENT, syscall.ESTALE,
		syscall.ENOMEM, fs.ErrClosed,
	} {
		var l Latch
		d := l.Wrap(&failsOnce{plain, &fs.PathError{Op: "sync", Path: ".", Err: cause}})
		require.ErrorIs(t, d.Sync(), cause)
		require.NoError(t, l.Err(), cause)
		require.NoError(t, d.Sync())
	}
}

func TestLatchKeepsTheSystemsFeatures(t *testing.T) {
	path, plain := openTemp(t)
	root := new(Latch).Wrap(plain)
	if _, ok := plain.(Walker); ok {
		require.Implements(t, (*Walker)(nil), root)
	}
	if _, ok := plain.(DeviceSyncer); ok {
		require.Implements(t, (*DeviceSyncer)(nil), root)
	}
	_, want := SpaceOf(plain)
	_, err := SpaceOf(root)
	require.Equal(t, want, err)

	require.NoError(t, root.Mkdir("sub"))
	f, err := root.Create("sub/a")
	require.NoError(t, err)
	defer f.Close()
	if err := os.Rename(path, path+".moved"); err != nil {
		t.Skip("this system cannot rename an open directory")
	}
	require.ErrorIs(t, Location{Root: root, Path: "sub"}.Check("a", f), ErrUnlinked)
}
