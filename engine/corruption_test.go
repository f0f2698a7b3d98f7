package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/sim"
	"narad/sim/enginetest"
	"narad/wal"
)

// WAL records that are corrupted before dispatch, while the engine runs, are the only ones lost.
// They are reported, and all others are delivered without a restart.
func TestWALRecordCorruptedWhileServing(t *testing.T) {
	for _, window := range []int{0, 4} { // already read, or not yet
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{DispatchWindow: window}))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
			l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
			sendNumbered(l, "t", 0, 0, 100)
			l.Sleep(time.Second)
			rot(t, l, statefile.WALDir, "0005", "0050", "0099")
			l.Machine.ClearFaults()
			sendNumbered(l, "t", 1, 0, 10)
			l.Sleep(emptyRetryMax)
			sendNumbered(l, "t", 0, 100, 110)
			l.Sleep(time.Second)
			want := append(numbered(0, 5), numbered(6, 50)...)
			want = append(append(want, numbered(51, 99)...), numbered(100, 110)...)
			require.Equal(t, want, l.DrainPartition("t", 0))
			require.Equal(t, numbered(0, 10), l.DrainPartition("t", 1))
			lost := uint64(0)
			for _, v := range l.Events {
				if w, ok := v.(event.WAL); ok {
					if d, ok := w.Event.(wal.Damaged); ok {
						lost += d.Lost
					}
				}
			}
			require.EqualValues(t, 3, lost)
			require.Zero(t, enginetest.Count[dispatch.DispatchStalled](l))
			done, next := checkpoint(l)
			require.Equal(t, next, done)
			l.Close()
		})
	}
}

// Truncating the WAL stalls nothing, and the checkpoint passes the lost tail.
func TestWALTruncatedWhileServing(t *testing.T) {
	for _, window := range []int{0, 4} { // already read, or not yet
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{DispatchWindow: window}))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
			l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
			sendNumbered(l, "t", 0, 0, 100)
			l.Sleep(time.Second)
			root := enginetest.OpenData(l.Machine.Disk())
			defer root.Close()
			f, err := root.Open(statefile.WALDir + enginetest.FirstWALSegment)
			require.NoError(t, err)
			defer f.Close()
			size, err := f.Size()
			require.NoError(t, err)
			require.NoError(t, f.Truncate(size*8/10))
			l.Machine.ClearFaults()
			l.Sleep(emptyRetryMax)
			require.Zero(t, enginetest.Count[dispatch.DispatchStalled](l))
			require.Equal(t, numbered(0, 80), l.DrainPartition("t", 0))
			require.Zero(t, l.Engine.Backlog())

			enginetest.Restarts["graceful"](l)
			sendNumbered(l, "t", 0, 100, 110)
			l.Sleep(time.Second)
			require.Equal(t, numbered(100, 110), l.DrainPartition("t", 0))
			l.Close()
		})
	}
}

// A corrupt message in a spill log is reported, and its bytes are preserved after the log is
// removed.
func TestSpilledRecordCorrupted(t *testing.T) {
	for _, stop := range []string{"none", "graceful", "killed"} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
			l.Hide("topics/t/p00000")
			sendNumbered(l, "t", 0, 0, 10)
			l.Sleep(2 * dispatch.SpillAfter)
			dir := l.Engine.SpillLogs()[0].Dir
			rot(t, l, dir, "0005")
			l.Machine.ClearFaults()
			enginetest.Restarts[stop](l)
			l.Sleep(2 * emptyRetryMax)
			require.Equal(t, append(numbered(0, 5), numbered(6, 10)...), l.DrainPartition("t", 0))
			require.Empty(t, l.Engine.SpillLogs())
			root := enginetest.OpenData(l.Machine.Disk())
			defer root.Close()
			kept, err := vfs.ReadFile(root, dir+".00000000000000000006.lost", 1<<10)
			require.NoError(t, err)
			require.Contains(t, string(kept), "1005")
			require.Equal(t, 1, enginetest.Count[dispatch.SpillDamaged](l))
			l.Close()
		})
	}
}

// rot corrupts payloads in the WAL or a spill log.
func rot(t *testing.T, l *enginetest.Lab, dir string, payloads ...string) {
	enginetest.RotFile(t, l, dir+enginetest.FirstWALSegment, payloads...)
}
