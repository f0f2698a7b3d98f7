package committer

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/testutil/testsize"
)

// dirtyCounts are the dirty partition counts cited by PERF-06, PERF-08 and COM-33, plus larger
// ones.
var dirtyCounts = []int{12, 64, 256, 1024, 10_000}

// realCommitter is a committer on the real file system, with every partition primed and no
// background task.
type realCommitter struct {
	*Committer
	keys   []Key
	states map[Key]int64
}

func newRealCommitter(b *testing.B, n int) *realCommitter {
	e := env.OS()
	root, err := e.FS().OpenRoot(b.TempDir(), true)
	require.NoError(b, err)
	b.Cleanup(func() { root.Close() })
	r := &realCommitter{states: map[Key]int64{}}
	for i := range n {
		k := Key{Topic: "t", Partition: int32(i)}
		require.NoError(b, root.Mkdir(fmt.Sprintf("p%d", i)))
		r.keys, r.states[k] = append(r.keys, k), 0
	}
	require.NoError(b, root.Sync())
	r.Committer, err = newCommitter(e, Options{
		Interval: time.Second, Root: root, MaxOpen: 4096, Path: func(k Key) string { return fmt.Sprintf("p%d", k.Partition) },
		State: func(k Key, _ []int64) (State, uint64, bool) { return State{Committed: r.states[k]}, 1, true },
	})
	require.NoError(b, err)
	b.Cleanup(func() { r.finish() })
	r.ackAll()
	r.windows()
	return r
}

func (r *realCommitter) ackAll() {
	for _, k := range r.keys {
		r.states[k]++
		r.Dirty(k)
	}
}

// windows runs a tick without its writeouts.
func (r *realCommitter) windows() {
	r.beginTick()
	r.writeWindows()
	r.endTick()
}

// writeouts makes everything durable, one partition at a time (COM-09).
func (r *realCommitter) writeouts() {
	for _, k := range r.keys {
		if p := r.schedule.files[k]; p != nil {
			r.writeoutStep(p)
		}
	}
}

func forDirty(b *testing.B, measure func(b *testing.B, r *realCommitter)) {
	for _, n := range dirtyCounts {
		b.Run(fmt.Sprintf("dirty=%d", n), func(b *testing.B) {
			if n > 1024 && !testsize.AtLeast(testsize.Medium) {
				b.Skip("priming so many takes a while")
			}
			measure(b, newRealCommitter(b, n))
		})
	}
}

// BenchmarkWindows measures a tick that writes every partition to the page cache without syncing.
func BenchmarkWindows(b *testing.B) {
	forDirty(b, func(b *testing.B, r *realCommitter) {
		for b.Loop() {
			r.ackAll()
			r.windows()
		}
	})
}

// BenchmarkWriteout measures making every partition durable.
func BenchmarkWriteout(b *testing.B) {
	forDirty(b, func(b *testing.B, r *realCommitter) {
		for b.Loop() {
			b.StopTimer()
			r.ackAll()
			r.windows()
			b.StartTimer()
			r.writeouts()
		}
	})
}

// BenchmarkClose measures a graceful stop, which writes and syncs both files of every partition.
func BenchmarkClose(b *testing.B) {
	for _, n := range dirtyCounts {
		b.Run(fmt.Sprintf("dirty=%d", n), func(b *testing.B) {
			if n > 1024 && !testsize.AtLeast(testsize.Medium) {
				b.Skip("priming so many takes a while")
			}
			for b.Loop() {
				b.StopTimer()
				r := newRealCommitter(b, n)
				r.ackAll()
				b.StartTimer()
				require.NoError(b, r.finish())
			}
		})
	}
}
