package wal

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
)

// An unreadable page at the end of a log resembles no frame, but is not a torn write (W7).
func TestUnreadablePageIsDamageAnywhere(t *testing.T) {
	const records, frame = 16, 1024 // so that no frame straddles two pages
	for page := range int64(records * frame / vfs.PageSize) {
		world := sim.New(sim.Options{Seed: 1})
		m := world.Machine("m", sim.MachineConfig{})
		var damage []Damaged
		read := 0
		m.Boot(func(e *env.Env) {
			dir, err := e.FS().OpenRoot("wal", true)
			require.NoError(t, err)
			l, err := Open(e, dir, Options{})
			require.NoError(t, err)
			for range records {
				_, err := l.Append(bytes.Repeat([]byte("x"), frame-minFrame+1))
				require.NoError(t, err)
			}
			info, err := dir.Stat(SegmentName(1))
			require.NoError(t, err)
			require.NoError(t, l.Close())
			require.True(t, m.Spoil("wal", disk.Ino(info.ID.Inode), page*vfs.PageSize))

			dir, err = e.FS().OpenRoot("wal", false)
			require.NoError(t, err)
			watch := e.NewSectorWatch()
			watch.Await()
			dir = watch.Wrap(dir)
			plan, err := PlanRecovery(dir, Options{})
			require.NoError(t, err)
			require.Nil(t, plan.Segments[0].Cut)
			damage = plan.Segments[0].Holes

			l, err = Open(e, dir, Options{})
			require.NoError(t, err)
			defer l.Close()
			_, err = l.Append([]byte("new"))
			require.NoError(t, err)
			r := l.NewReader(1)
			defer r.Close()
			for {
				_, _, ok, err := r.Next()
				require.NoError(t, err)
				if !ok {
					return
				}
				read++
			}
		})
		require.NoError(t, world.Run(time.Hour))
		require.Len(t, damage, 1)
		require.Equal(t, page*vfs.PageSize, damage[0].Offset)
		require.Equal(t, records-vfs.PageSize/frame+1, read)
	}
}

// A bad sector stays until its file is removed, so even a small and idle log must let go of it.
func TestSegmentWithABadSectorIsRemoved(t *testing.T) {
	world := sim.New(sim.Options{Seed: 1})
	m := world.Machine("m", sim.MachineConfig{})
	var failingAtFirst, failingLater []string
	m.Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("wal", true)
		require.NoError(t, err)
		l, err := Open(e, dir, Options{})
		require.NoError(t, err)
		for range 16 {
			_, err := l.Append(bytes.Repeat([]byte("x"), 1000))
			require.NoError(t, err)
		}
		require.NoError(t, l.SetCheckpoint(l.Next()))
		info, err := dir.Stat(SegmentName(1))
		require.NoError(t, err)
		require.NoError(t, l.Close())
		require.True(t, m.Spoil("wal", disk.Ino(info.ID.Inode), 0))

		dir, err = e.FS().OpenRoot("wal", false)
		require.NoError(t, err)
		watch := e.NewSectorWatch()
		stopAwaiting := watch.Await()
		l, err = Open(e, watch.Wrap(dir), Options{})
		require.NoError(t, err)
		stopAwaiting()
		defer l.Close()
		failingAtFirst = watch.Failing()
		e.Sleep(time.Minute)
		watch.Check()
		failingLater = watch.Failing()
	})
	require.NoError(t, world.Run(time.Hour))
	require.Equal(t, []string{SegmentName(1)}, failingAtFirst)
	require.Empty(t, failingLater)
}
