package enginetest

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/disk"
)

// CallStride is the step of a loop that fails each file call in turn. The short test size takes a
// sample of the calls, and the others take them all.
func CallStride() int { return testsize.Pick(5, 1) }

// RunWithEachCallFailing runs script once for each file call that t's first partition makes after
// arm, and fails that call. It steps by [CallStride].
func RunWithEachCallFailing(t *testing.T, fault sim.Fault, script func(l *Lab, arm func())) {
	for n, left := 1, 0; left <= 0; n += CallStride() {
		left = n
		RunWith(t, Config{Seed: 1, Machine: sim.MachineConfig{Personality: disk.Adversarial}}, func(l *Lab) {
			for range n {
				l.World.Choose(2) // a different power loss each time
			}
			script(l, func() {
				l.Machine.AimFault(fault, sim.OpAny, func(path string) bool {
					if strings.Contains(path, "/t/p00000") {
						left--
					}
					return left == 0
				})
			})
		})
		require.False(t, n == 1 && left > 0, "the script makes no such call")
	}
}

// WithEachCallFailing runs try repeatedly on copies of a stopped engine's disk, and fails one more
// of the file calls below prefix in each run. failed returns that call's path, once it was made,
// and ends the fault.
func (l *Lab) WithEachCallFailing(prefix string, try func(failed func() string)) {
	image := l.Machine.Disk().Clone()
	for n, struck := 1, "?"; struck != ""; n++ {
		l.Machine.ReplaceDisk(image.Clone())
		left := n
		struck = ""
		l.Machine.AimFault(sim.FailRetryable, sim.OpAny, func(path string) bool {
			if strings.HasPrefix(path, prefix) {
				if left--; left == 0 {
					struck = path
				}
			}
			return left == 0
		})
		try(func() string { l.Machine.ClearFaults(); return struck })
		l.Machine.CrashProcess()
	}
}

// FailReads makes every read fail in the files whose names end in suffix.
func (l *Lab) FailReads(suffix string) {
	l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Only: HasSuffix(suffix)})
}

// FailRenames makes every rename in topics/ fail.
func (l *Lab) FailRenames() {
	inTopics := func(path string) bool {
		return strings.Count(path, "/") == 2 && strings.HasPrefix(path, "data/topics/")
	}
	l.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Op: sim.OpRename, Only: inTopics})
}

// Hide makes every attempt to open path, or anything below it, fail. The path is relative to the
// data directory.
func (l *Lab) Hide(path string) {
	below := func(p string) bool { return strings.HasPrefix(p, "data/"+path) }
	l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1_000_000, Only: below})
}

// MiB is a mebibyte.
const MiB = 1 << 20

// FillDisk takes all free space on the machine's disk, as another process might, and returns a
// function that frees it.
func (l *Lab) FillDisk() (empty func()) {
	root, err := disk.FS(l.Machine.Disk()).OpenRoot("other", true)
	require.NoError(l.T, err)
	defer root.Close()
	f, err := root.Create("file")
	require.NoError(l.T, err)
	defer f.Close()
	for size, at := int64(MiB), int64(0); size > 0; {
		if _, err := f.WriteAt(make([]byte, size), at); err != nil {
			size /= 2
			continue
		}
		at += size
	}
	return func() {
		root, err := disk.FS(l.Machine.Disk()).OpenRoot("other", false)
		require.NoError(l.T, err)
		defer root.Close()
		require.NoError(l.T, root.Remove("file"))
	}
}

// SetSyncTime makes every sync take d, and all other file calls no time.
func (l *Lab) SetSyncTime(d time.Duration) {
	l.Machine.SetLatency(sim.Latency{Sync: sim.Range{Min: d, Max: d}})
}

// HoldNextAt makes the next task that passes a point wait there for d, which lets a script act in a
// window that is otherwise too short to hit.
func (l *Lab) HoldNextAt(point string, d time.Duration) {
	l.Machine.Hold = func(at string) time.Duration {
		if at != point {
			return 0
		}
		l.Machine.Hold = nil
		return d
	}
}

// SegmentsOf limits faults to the segments of one partition of topic t, such as "p00000".
func SegmentsOf(partition string) func(path string) bool {
	return func(path string) bool {
		return strings.Contains(path, "/t/"+partition+"/") && strings.HasSuffix(path, ".log")
	}
}

// HasSuffix limits faults to files with the given suffix.
func HasSuffix(suffix string) func(string) bool {
	return func(path string) bool { return strings.HasSuffix(path, suffix) }
}

// Contains limits faults to paths that contain part.
func Contains(part string) func(string) bool {
	return func(path string) bool { return strings.Contains(path, part) }
}
