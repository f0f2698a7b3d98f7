package committer

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/sim/disk"
)

// losingNames makes every directory sync fail and drop its unsynced entries.
func (r *rig) losingNames() {
	r.hook = func(op disk.Op) error {
		if op.Kind == disk.OpSyncDir {
			r.disk.SyncDirFails(op.Ino)
			return errIO
		}
		return nil
	}
}

// D4, COM-25: a process died after failing to sync a new consumer.ahead's directory entry. The next
// process sees the file, but a successful directory sync then proves nothing.
func TestPrimeAfterALostName(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.losingNames()
	r.tick()
	r.hook = nil
	r.crash()
	r.seed(k)
	r.ack(k, 0)
	r.flush()
	r.durable(k, 0)
}

// D4: the directory entry of a rebuilt consumer.ahead is lost too, and then the committer's memory
// of that failure.
func TestPrimeAfterARebuildLostItsName(t *testing.T) {
	k := part0(0)
	for _, forget := range []func(*rig){(*rig).crash, func(r *rig) { r.c.Forget(k) }} {
		r := newRig(t, 1, nil)
		r.place(k, AheadFile, slotBytes(1, 1, 0))
		r.seed(k)
		r.ack(k, 1)
		r.losingNames()
		r.ticks(2)
		r.hook = nil
		forget(r)
		r.seed(k)
		r.ack(k, 1)
		r.flush()
		r.durable(k, 1)
	}
}

// D4, Q-04: a rebuild does not hide that a Reseed must be repeated.
func TestRebuildKeepsAnUnfinishedReseed(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	dir, err := r.root.OpenDir(r.path(k))
	require.NoError(t, err)
	unfinished := func() bool {
		slots, err := ReadSlots(dir, 1)
		require.NoError(t, err)
		return slots.ReseedUnfinished()
	}
	r.losingNames()
	require.ErrorIs(t, Reseed(dir, 1, State{Committed: 3}), errIO)
	delete(r.shards, k)
	r.c.primeOnce(k, 1) // fails, so the next prime rebuilds the file
	r.hook = nil
	r.c.primeOnce(k, 1)
	require.True(t, unfinished())
	require.NoError(t, Reseed(dir, 1, State{Committed: 3}))
	require.False(t, unfinished())
}

// D4: a prime failed before its directory sync, and another task's failed sync lost the entry that
// it left.
func TestPrimeAfterAnotherTaskLostItsName(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.failOn(disk.OpWrite, "p0/"+AheadFile, -1, errIO)
	r.tick()
	r.losingNames()
	dir, err := r.root.OpenDir(r.path(k))
	require.NoError(t, err)
	require.ErrorIs(t, dir.Sync(), errIO)
	r.hook = nil
	r.flush()
	r.durable(k, 0)
}

// walker gives a directory the shortcuts that it has on Linux.
type walker struct{ vfs.Dir }

func (w walker) StatWithin(dir, base string) (vfs.ID, vfs.ID, error) {
	d, dirErr := w.Stat(dir)
	f, err := w.Stat(dir + "/" + base)
	return d.ID, f.ID, cmp.Or(dirErr, err)
}

func (w walker) OpenWithin(dir, base string) (vfs.File, vfs.ID, error) {
	d, err := w.Stat(dir)
	if err != nil {
		return nil, d.ID, err
	}
	f, err := w.Open(dir + "/" + base)
	return f, d.ID, err
}

// D4, COM-28: consumer.offset is recreated if its directory entry is not known to be durable.
func TestOffsetFileAfterLostName(t *testing.T) {
	r := newRig(t, 1, func(o *Options) { o.Root = walker{o.Root} })
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	r.losingNames()
	r.ticks(320)
	failed, ok := last[OffsetFileWritten](r)
	require.True(t, ok)
	require.ErrorIs(t, failed.Err, errIO)
	r.hook = nil
	r.ticks(320)
	done, _ := last[OffsetFileWritten](r)
	require.NoError(t, done.Err)
	for img := range r.disk.Crashes(0) {
		root, err := disk.FS(img).OpenRoot(r.path(k), false)
		require.NoError(t, err)
		b, err := vfs.ReadFile(root, OffsetFile, 100)
		require.NoError(t, err)
		require.Equal(t, encodeOffset(0), b)
	}
}

// D4: the committer holds the Naming lock whenever it syncs the directory or has an unsynced entry
// in it.
func TestDirectoryChangesHoldNamingLock(t *testing.T) {
	var turn *env.Mutex
	r := newRig(t, 1, func(o *Options) { o.Naming = func(Key) *env.Mutex { return turn } })
	turn = r.c.env.NewMutex()
	checked := 0
	r.hook = func(op disk.Op) error {
		switch op.Kind {
		case disk.OpCreate, disk.OpRename, disk.OpSyncDir:
			require.False(t, turn.TryLock(), "%v %s", op.Kind, op.Path)
			checked++
		}
		return nil
	}
	k := part0(0)
	r.ack(k, 0)
	r.ticks(320)
	require.Equal(t, 2+3, checked, "of the prime, and of the level")
	require.True(t, turn.TryLock(), "it is released")
}
