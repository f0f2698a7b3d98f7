package committer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/sim/disk"
)

// COM-25: a process died after failing to sync a new consumer.ahead's directory entry. The next
// process sees the file, and must sync the directory all the same.
func TestPrimeAfterAnUnsyncedName(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.hook = func(op disk.Op) error {
		if op.Kind == disk.OpSyncDir {
			return errIO
		}
		return nil
	}
	r.tick()
	r.hook = nil
	r.crash()
	r.seed(k)
	r.ack(k, 0)
	r.flush()
	r.durable(k, 0)
}

// The committer holds the Naming lock whenever it syncs the directory or changes it.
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
