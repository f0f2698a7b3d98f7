package dispatch

import (
	"errors"
	"path"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/sim/disk"
)

// A segment that outlives its checkpoint is delivered again. Its removal must be durable first,
// even if an attempt that failed has already removed it (vfs D6).
func TestSpillRemovalThatFailsLate(t *testing.T) {
	const segment, checkpoint = "1.wal", "checkpoint"
	var id spillID
	d := disk.New(disk.Adversarial)
	has := func(d *disk.Disk, name string) bool {
		_, _, err := d.Lookup(d.Root(), "data/"+id.path()+"/"+name)
		return err == nil
	}
	var removing bool
	root, err := disk.FS(d, func(op disk.Op) error {
		if !removing {
			return nil
		}
		for image := range d.Crashes(100) {
			require.False(t, has(image, segment) && !has(image, checkpoint), "before %v", op)
		}
		if op.Kind == disk.OpRemove && path.Base(op.Path) == segment {
			require.NoError(t, d.Remove(op.Ino, segment))
			return syscall.EIO
		}
		return nil
	}).OpenRoot("data", true)
	require.NoError(t, err)
	require.NoError(t, errors.Join(root.Mkdir(path.Dir(spillDir)), root.Sync()))
	dirs := spillDirs{root: root, names: env.OS().NewMutex()}
	dir, err := dirs.create(id)
	require.NoError(t, err)
	require.NoError(t, vfs.ReplaceFile(dir, segment, nil))
	require.NoError(t, vfs.ReplaceFile(dir, checkpoint, nil))

	removing = true
	require.ErrorIs(t, dirs.remove(id), syscall.EIO)
	require.NoError(t, dirs.remove(id))
}
