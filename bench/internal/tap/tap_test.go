package tap

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/env/vfs/vfstest"
	"narad/internal/testutil/testsize"
)

func open(t *testing.T, files vfs.FS) vfs.Dir {
	t.Helper()
	d, err := files.OpenRoot(t.TempDir(), false)
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

// The wrapper passes the conformance suite.
func TestConformance(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	vfstest.Run(t, func(t *testing.T) vfs.Dir { return open(t, New(vfs.OS{})) })
	vfstest.RunFS(t, func(t *testing.T) (vfs.FS, string) { return New(vfs.OS{}), t.TempDir() })
}

func TestCounts(t *testing.T) {
	files := New(vfs.OS{})
	d := open(t, files)
	require.NoError(t, d.Mkdir("ingress"))
	f, err := d.Create("ingress/00000000000000000001.wal")
	require.NoError(t, err)
	before := files.Counts()
	_, err = f.WriteAt(make([]byte, 100), 0)
	require.NoError(t, err)
	require.NoError(t, f.Sync())
	require.NoError(t, f.Sync())
	require.NoError(t, d.Sync())
	_, err = f.ReadAt(make([]byte, 10), 0)
	require.NoError(t, err)
	got := files.Counts().Since(before)
	require.EqualValues(t, 1, got[Ingress].Writes)
	require.EqualValues(t, 100, got[Ingress].Bytes)
	require.EqualValues(t, 2, got[Ingress].Syncs)
	require.EqualValues(t, 10, got[Ingress].ReadBytes)
	require.EqualValues(t, 1, got[Directory].Syncs)
	require.EqualValues(t, 3, got.Total().Syncs)
	require.NoError(t, f.Close())
}

func TestKinds(t *testing.T) {
	for name, want := range map[string]Kind{
		"ingress/produce/00000000000000000001.wal": Ingress, "ingress/produce/next-segment.prep": Ingress, "ingress/produce/checkpoint": Checkpoint,
		"topics/t/p00000/00000000000000000000.log": Partition, "consumer.ahead": Ahead, "p1/consumer.offset": Offset, "clean": Other,
	} {
		require.Equal(t, want, kindOf(name), name)
	}
}

// A design that replaces a file, or keeps a log of its own, cannot hide its syncs.
func TestSyncsBesideMessages(t *testing.T) {
	files := New(vfs.OS{})
	root := open(t, files)
	for dir, names := range map[string][]string{
		"ingress": {"00000000000000000001.wal"},
		"p00000":  {"00000000000000000000.log", "00000000000000000000.idx", "bounds", "acks.log", "acks.wal"},
	} {
		require.NoError(t, root.Mkdir(dir))
		d, err := root.OpenDir(dir)
		require.NoError(t, err)
		defer d.Close()
		for _, name := range names {
			f, err := d.Create(name)
			require.NoError(t, err)
			require.NoError(t, errors.Join(f.Sync(), f.Close()))
		}
		require.NoError(t, vfs.ReplaceFile(d, "state", nil))
	}
	require.EqualValues(t, 4, files.Counts().BesideMessages().Syncs)
}
