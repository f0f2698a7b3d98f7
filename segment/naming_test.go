package segment

import (
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/sim/disk"
)

// The log holds the Naming lock whenever it syncs the directory or creates an entry that it
// relies on: in a roll, a removal, SyncBounds and Open.
func TestDirectoryChangesHoldNamingLock(t *testing.T) {
	e := env.OS()
	turn := e.NewMutex()
	seen := map[disk.OpKind]int{}
	d := disk.New(disk.Adversarial)
	root, err := disk.FS(d, func(op disk.Op) error {
		counts := op.Kind == disk.OpSyncDir ||
			// An index is only a hint.
			op.Kind == disk.OpCreate && !strings.HasSuffix(op.Path, indexSuffix) || op.Kind == disk.OpRename
		if counts {
			require.False(t, turn.TryLock(), "%v %s", op.Kind, op.Path)
			seen[op.Kind]++
		}
		return nil
	}).OpenRoot("/", false)
	require.NoError(t, err)
	require.NoError(t, root.Mkdir("p"))
	dir := openDir(t, root, "p")
	o := Options{SegmentBytes: 600, FrameBytes: 500, Naming: turn}

	l, err := Open(e, dir, o)
	require.NoError(t, err)
	require.NoError(t, l.SyncBounds()) // creates the file
	for n := range 6 {
		_, err := l.Commit([]Record{rec(n, 300)})
		require.NoError(t, err)
	}
	_, err = l.Retain(math.MaxInt64) // leaves an empty segment
	require.NoError(t, err)
	require.NoError(t, l.Close())
	l, err = Open(e, dir, o)
	require.NoError(t, err)
	_, err = l.Commit([]Record{rec(7, 300)})
	require.NoError(t, err)
	require.NoError(t, l.Close())
	require.Greater(t, seen[disk.OpSyncDir], 6)
	require.True(t, turn.TryLock(), "it is released")
}

func openDir(t *testing.T, d vfs.Dir, name string) vfs.Dir {
	t.Helper()
	sub, err := d.OpenDir(name)
	require.NoError(t, err)
	return sub
}
