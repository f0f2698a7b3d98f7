package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/sim"
	"narad/wal"
)

// WAL records that are corrupted before dispatch, while the engine runs, are the only ones lost.
// They are reported, and all others are delivered without a restart.
func TestWALRecordCorruptedWhileServing(t *testing.T) {
	for _, window := range []int{0, 4} { // already read, or not yet
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(Options{DispatchWindow: window}))
			l.topic(TopicSpec{Name: "t", Partitions: 2})
			l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
			l.sendNumbered("t", 0, 0, 100)
			l.sleep(time.Second)
			rot(t, l, statefile.WALDir, "0005", "0050", "0099")
			l.m.ClearFaults()
			l.sendNumbered("t", 1, 0, 10)
			l.sleep(emptyRetryMax)
			l.sendNumbered("t", 0, 100, 110)
			l.sleep(time.Second)
			want := append(numbered(0, 5), numbered(6, 50)...)
			want = append(append(want, numbered(51, 99)...), numbered(100, 110)...)
			require.Equal(t, want, l.drained("t", 0))
			require.Equal(t, numbered(0, 10), l.drained("t", 1))
			lost := uint64(0)
			for _, v := range l.events {
				if w, ok := v.(event.WAL); ok {
					if d, ok := w.Event.(wal.Damaged); ok {
						lost += d.Lost
					}
				}
			}
			require.EqualValues(t, 3, lost)
			require.Zero(t, count[dispatch.DispatchStalled](l))
			done, next := l.checkpoint()
			require.Equal(t, next, done)
			l.close()
		})
	}
}

// Truncating the WAL stalls nothing, and the checkpoint passes the lost tail.
func TestWALTruncatedWhileServing(t *testing.T) {
	for _, window := range []int{0, 4} { // already read, or not yet
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(Options{DispatchWindow: window}))
			l.topic(TopicSpec{Name: "t", Partitions: 1})
			l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
			l.sendNumbered("t", 0, 0, 100)
			l.sleep(time.Second)
			root := openData(l.m.Disk())
			defer root.Close()
			f, err := root.Open(statefile.WALDir + firstSegment)
			require.NoError(t, err)
			defer f.Close()
			size, err := f.Size()
			require.NoError(t, err)
			require.NoError(t, f.Truncate(size*8/10))
			l.m.ClearFaults()
			l.sleep(emptyRetryMax)
			require.Zero(t, count[dispatch.DispatchStalled](l))
			require.Equal(t, numbered(0, 80), l.drained("t", 0))
			require.Zero(t, l.engine.Backlog())

			stops["graceful"](l)
			l.sendNumbered("t", 0, 100, 110)
			l.sleep(time.Second)
			require.Equal(t, numbered(100, 110), l.drained("t", 0))
			l.close()
		})
	}
}

// A corrupt message in a spill log is reported, and its bytes are preserved after the log is
// removed.
func TestSpilledRecordCorrupted(t *testing.T) {
	for _, stop := range []string{"none", "graceful", "killed"} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(TopicSpec{Name: "t", Partitions: 1})
			l.hide("topics/t/p00000")
			l.sendNumbered("t", 0, 0, 10)
			l.sleep(2 * spillAfter)
			dir := l.engine.SpillLogs()[0].Dir
			rot(t, l, dir, "0005")
			l.m.ClearFaults()
			stops[stop](l)
			l.sleep(2 * emptyRetryMax)
			require.Equal(t, append(numbered(0, 5), numbered(6, 10)...), l.drained("t", 0))
			require.Empty(t, l.engine.SpillLogs())
			root := openData(l.m.Disk())
			defer root.Close()
			kept, err := vfs.ReadFile(root, dir+".00000000000000000006.lost", 1<<10)
			require.NoError(t, err)
			require.Contains(t, string(kept), "1005")
			require.Equal(t, 1, count[dispatch.SpillDamaged](l))
			l.close()
		})
	}
}

// rot corrupts payloads in the WAL or a spill log.
func rot(t *testing.T, l *lab, dir string, payloads ...string) {
	rotFile(t, l, dir+firstSegment, payloads...)
}
