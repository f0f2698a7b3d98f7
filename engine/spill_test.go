package engine_test

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/enginetest"
)

// checkpoint returns the WAL's checkpoint and its end.
func checkpoint(l *enginetest.Lab) (done, next uint64) {
	done, _ = l.Engine.WAL().Checkpoint()
	return done, l.Engine.WAL().Next()
}

func sendNumbered(l *enginetest.Lab, topic string, partition int32, from, to int) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		for i := from; i < to; i++ {
			require.NoError(l.T, e.Produce(engine.Message{Topic: topic, Partition: engine.Pin(partition), Payload: fmt.Appendf(nil, "%04d", i)}))
		}
	})
}

func numbered(from, to int) (want []string) {
	for i := from; i < to; i++ {
		want = append(want, fmt.Sprintf("%04d", i))
	}
	return want
}

// WAL-19, ORD-02: a partition that stays unavailable blocks no others. Its messages move to a spill
// log, which survives restarts, and the WAL checkpoint passes them. When it recovers it gets all of
// them once and in order, and the spill log is removed.
func TestSpill(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(enginetest.Restarts)) {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
				l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 2})
				sendNumbered(l, "t", 0, 0, 10)
				l.Sleep(time.Second)
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
				sendNumbered(l, "t", 0, 10, 30)
				sendNumbered(l, "u", 1, 0, 10)
				l.Sleep(dispatch.SpillAfter + 2*time.Second)
				done, next := checkpoint(l)
				require.Equal(t, next, done)
				require.Equal(t, 1, enginetest.Count[dispatch.SpillBegan](l))
				require.Equal(t, numbered(0, 10), l.DrainPartition("u", 1))
				parked := l.Engine.SpillLogs()
				require.Len(t, parked, 1)
				require.EqualValues(t, 20, parked[0].Messages)
				require.NotZero(t, parked[0].SinceMs)
				require.ErrorIs(t, parked[0].Err, syscall.EIO)
				l.Sleep(2 * time.Second) // the acks are durable

				enginetest.Restarts[name](l)
				sendNumbered(l, "t", 0, 30, 40)
				sendNumbered(l, "u", 1, 10, 20)
				l.Sleep(2 * time.Second)
				require.Equal(t, numbered(10, 20), l.DrainPartition("u", 1), "acked messages stay away")
				done, next = checkpoint(l)
				require.Equal(t, next, done)
				require.EqualValues(t, 30, l.Engine.SpillLogs()[0].Messages)
				enginetest.Restarts[name](l)

				l.Machine.ClearFaults()
				l.Sleep(emptyRetryMax + time.Second)
				sendNumbered(l, "t", 0, 40, 50)
				l.Sleep(time.Second)
				require.Equal(t, numbered(0, 50), l.DrainPartition("t", 0))
				require.Empty(t, l.Engine.SpillLogs())
				require.Empty(t, spillDirs(l))
				require.Equal(t, 1, enginetest.Count[dispatch.SpillEnded](l))
				l.Close()
			})
		})
	}
}

// spillDirs lists the spill log directories.
func spillDirs(l *enginetest.Lab) (names []string) {
	l.Call(func(e *engine.Core) {
		dir, err := e.Root().OpenDir("ingress/parked")
		if errors.Is(err, fs.ErrNotExist) {
			return
		}
		require.NoError(l.T, err)
		defer dir.Close()
		entries, err := dir.List()
		require.NoError(l.T, err)
		for _, entry := range entries {
			names = append(names, entry.Name)
		}
	})
	return names
}

// Messages that arrive while a spill log is draining follow its contents, including those being
// written just as its end is reached. Slow syncs ensure that there always are some.
func TestSpillUnderTraffic(t *testing.T) {
	latency := sim.DefaultLatency()
	latency.Stalls, latency.Sync = 0, sim.Range{Min: 20 * time.Millisecond, Max: 40 * time.Millisecond}
	enginetest.RunWith(t, enginetest.Config{Seed: 1, Machine: sim.MachineConfig{Latency: latency}}, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		n := 0
		for range 500 {
			sendNumbered(l, "t", 0, n, n+1)
			if n++; n == 200 {
				l.Machine.ClearFaults()
			}
		}
		l.Sleep(time.Second)
		require.Equal(t, 1, enginetest.Count[dispatch.SpillEnded](l))
		ascending(t, dispatchedTo(l, 0))
		require.Equal(t, numbered(0, n), l.DrainPartition("t", 0))
	})
}

// Deleting a topic discards its spilled messages like those in the WAL, even if the node was down.
func TestSpillOfDeletedTopic(t *testing.T) {
	for _, how := range []string{"delete", "purge", "crash"} {
		t.Run(how, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
				sendNumbered(l, "t", 0, 0, 10)
				l.Sleep(dispatch.SpillAfter + 2*time.Second)
				require.Len(t, spillDirs(l), 1)
				l.Machine.ClearFaults()
				l.Call(func(e *engine.Core) {
					var err error
					if how == "purge" {
						_, err = e.PurgeTopic("t")
					} else {
						err = e.DeleteTopic("t")
					}
					require.NoError(t, err)
				})
				if how == "crash" {
					l.Machine.PowerLoss()
					l.MustBoot()
				}
				l.Sleep(2 * time.Second)
				require.Empty(t, spillDirs(l))
				require.Empty(t, l.Engine.SpillLogs())
				if how == "purge" {
					sendNumbered(l, "t", 0, 10, 20)
					l.Sleep(time.Second)
					require.Equal(t, numbered(10, 20), l.DrainPartition("t", 0))
				}
				l.Close()
			})
		})
	}
}

// An unwritable spill log loses nothing. Its messages stay in the WAL while others proceed, and are
// dispatched from there once the partition recovers, whether or not the spill log ever worked.
func TestSpillLogFails(t *testing.T) {
	for _, first := range []bool{true, false} {
		t.Run(fmt.Sprintf("from the first message: %v", first), func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
				l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 2})
				parked := func(path string) bool { return strings.Contains(path, "/ingress/parked") }
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, NoSpace: 1_000_000, Only: func(path string) bool {
					return enginetest.SegmentsOf("p00000")(path) || first && parked(path)
				}})
				sendNumbered(l, "t", 0, 0, 20)
				l.Sleep(dispatch.SpillAfter + 2*time.Second)
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, NoSpace: 1_000_000, Only: func(path string) bool {
					return enginetest.SegmentsOf("p00000")(path) || parked(path)
				}})
				sendNumbered(l, "t", 0, 20, 40)
				sendNumbered(l, "u", 1, 0, 50)
				l.Sleep(20 * time.Second)
				require.Equal(t, numbered(0, 50), l.DrainPartition("u", 1))
				done, next := checkpoint(l)
				require.Less(t, done, next)
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, NoSpace: 1_000_000, Only: parked})
				if !first { // the spill log goes first, and cannot be opened while it is unwritable
					l.Machine.ClearFaults()
				}
				l.Sleep(emptyRetryMax + 5*time.Second)
				require.Equal(t, numbered(0, 40), l.DrainPartition("t", 0))
				done, next = checkpoint(l)
				require.Equal(t, next, done)
				l.Machine.ClearFaults()
				l.Sleep(emptyRetryMax)
				l.Close()
			})
		})
	}
}

// A spill log that is missing, or shorter than at shutdown, is reported. Later messages overtake
// it, so that they do not hold back the WAL.
func TestSpillLogIsMissing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 2})
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		sendNumbered(l, "t", 0, 0, 20)
		l.Sleep(dispatch.SpillAfter + 2*time.Second)
		l.Close()
		l.Machine.ClearFaults()
		name := ""
		move := func(to string) {
			root, err := disk.FS(l.Machine.Disk()).OpenRoot("data/ingress/parked", false)
			require.NoError(t, err)
			names, err := root.List()
			require.NoError(t, err)
			require.Len(t, names, 1)
			name = names[0].Name
			require.NoError(t, root.Rename(name, to))
		}
		move("elsewhere")
		was := name
		l.MustBoot()
		sendNumbered(l, "t", 0, 20, 30)
		sendNumbered(l, "u", 1, 0, 10)
		l.Sleep(5 * time.Second)
		require.Equal(t, numbered(0, 10), l.DrainPartition("u", 1))
		require.Equal(t, numbered(20, 30), l.DrainPartition("t", 0))
		require.ErrorContains(t, l.Engine.SpillLogs()[0].Err, "restore it")
		l.Close()
		move(was)
		l.MustBoot()
		l.Sleep(5 * time.Second)
		require.Equal(t, numbered(0, 20), l.DrainPartition("t", 0))
		l.Close()
	})
}

// hideFirstSegment moves the oldest of a WAL's segments away. The returned function restores it.
func hideFirstSegment(l *enginetest.Lab, path string) (restore func()) {
	dir, err := disk.FS(l.Machine.Disk()).OpenRoot("data/"+path, false)
	require.NoError(l.T, err)
	files, err := dir.List()
	require.NoError(l.T, err)
	require.True(l.T, strings.HasSuffix(files[1].Name, ".wal"), "it needs a second segment")
	first := files[0].Name
	require.NoError(l.T, enginetest.MoveAway(dir, first))
	return func() {
		l.Tamper(path+"/moved away", func(d vfs.Dir, name string) error { return d.Rename(name, first) })
	}
}

// INV-37: after a graceful stop, a spill log without its first segment is refused until that is
// restored.
func TestSpillLogLacksItsStart(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{WALSegmentBytes: 4096}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		for i := 0; i < 200; i += 50 {
			sendNumbered(l, "t", 0, i, i+50)
			l.Sleep(dispatch.SpillAfter + 2*time.Second)
		}
		dir := l.Engine.SpillLogs()[0].Dir
		l.Close()
		l.Machine.ClearFaults()
		restore := hideFirstSegment(l, dir)
		for range 2 { // the second mark must carry the start over
			l.MustBoot()
			sendNumbered(l, "t", 0, 200, 201) // it bypasses the spill log
			l.Sleep(5 * time.Second)
			require.Equal(t, numbered(200, 201), l.DrainPartition("t", 0))
			require.ErrorContains(t, l.Engine.SpillLogs()[0].Err, "restore")
			l.Close()
		}
		restore()
		l.MustBoot()
		l.Sleep(5 * time.Second)
		require.Equal(t, numbered(0, 200), l.DrainPartition("t", 0))
	})
}

// INV-37: so is an ingress WAL whose first segment had messages that were not dispatched.
func TestWALLacksItsStart(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{WALSegmentBytes: 4096}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		sendNumbered(l, "t", 0, 0, 200)
		l.Close()
		l.Machine.ClearFaults()
		restore := hideFirstSegment(l, statefile.WALDir)
		require.ErrorContains(t, l.Boot(engine.Options{}), "restore")
		restore()
		l.MustBoot()
		l.Sleep(5 * time.Second)
		require.Equal(t, numbered(0, 200), l.DrainPartition("t", 0))
	})
}

// INV-37: and, after a crash, a WAL that is gone altogether.
func TestWALIsMissingAfterACrash(t *testing.T) {
	const segment = statefile.WALDir + enginetest.FirstWALSegment
	for _, name := range []string{statefile.IngressDir, statefile.WALDir, segment} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
				sendNumbered(l, "t", 0, 0, 10)
				l.Machine.CrashProcess()
				l.Machine.ClearFaults()
				l.Tamper(name, enginetest.MoveAway)
				for range 2 { // a refusal must not leave a new WAL behind
					require.ErrorContains(t, l.Boot(engine.Options{}), "narad repair")
				}
				refused := l.Machine.Disk().Clone()

				l.Tamper(name, func(d vfs.Dir, base string) error {
					_ = vfs.RemoveAll(d, base) // the empty directories that the start has made
					return d.Rename("moved away", base)
				})
				l.MustBoot()
				l.Sleep(5 * time.Second)
				require.Equal(t, numbered(0, 10), l.DrainPartition("t", 0))
				l.Close()

				l.Machine.ReplaceDisk(refused)
				l.Tamper(segment, enginetest.ReplaceBy(nil))
				l.MustBoot()
				sendNumbered(l, "t", 0, 10, 11)
				l.Sleep(5 * time.Second)
				require.Equal(t, numbered(10, 11), l.DrainPartition("t", 0))
			})
		})
	}
}

// INV-37: if its checkpoint is left, the WAL continues there.
func TestWALHasOnlyItsCheckpointAfterACrash(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		sendNumbered(l, "t", 0, 0, 10)
		l.Sleep(5 * time.Second)
		l.Machine.CrashProcess()
		l.Tamper(statefile.WALDir+enginetest.FirstWALSegment, enginetest.MoveAway)
		const next = "00000000000000000011.wal"
		err := l.Boot(engine.Options{})
		require.ErrorContains(t, err, next)
		require.ErrorContains(t, err, "narad repair")
		require.NotContains(t, err.Error(), "delete the checkpoint")

		l.Tamper(statefile.WALDir+"/"+next, enginetest.ReplaceBy(nil))
		l.MustBoot()
		sendNumbered(l, "t", 0, 10, 11)
		l.Sleep(5 * time.Second)
		require.Equal(t, numbered(0, 11), l.DrainPartition("t", 0))
	})
}

// An unreadable partition directory does not prevent startup after a kill.
func TestStartWithRefusedPartition(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		sendNumbered(l, "t", 0, 0, 10)
		sendNumbered(l, "t", 1, 0, 10)
		l.Sleep(time.Second)
		require.Equal(t, numbered(0, 10), l.DrainPartition("t", 0)) // so that it has consumer state
		l.Sleep(2 * time.Second)
		l.Machine.CrashProcess()
		refused := func(path string) bool { return strings.Contains(path+"/", "/t/p00000/") }
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1_000_000, Only: refused})
		l.MustBoot()
		require.Equal(t, numbered(0, 10), l.DrainPartition("t", 1))
		l.Machine.ClearFaults()
		l.Sleep(2 * time.Second)
		require.Empty(t, l.DrainPartition("t", 0))
		l.Close()
	})
}

// spillRun is a run in which a partition fails and then recovers, so that a spill log is
// created, written, drained and removed. If a sibling is healthy, a reroute starts and ends too.
func spillRun(d *disk.Disk, hook disk.Hook, l *oracle, broken ...string) error {
	next, failing := 0, true
	faulty := func(op disk.Op) error {
		if err := hook(op); err != nil {
			return err
		}
		hit := func(name string) bool { return enginetest.SegmentsOf(name)("/" + op.Path) }
		if failing && op.Kind.Changes() && slices.ContainsFunc(broken, hit) {
			return syscall.EIO
		}
		return nil
	}
	return runProcess(3, d, faulty, func(e *env.Env) error {
		s := &driver{oracle: l, env: e, next: &next}
		return first(
			s.open,
			func() error {
				_, err := s.engine.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Visibility: 20 * time.Second})
				return err
			},
			func() error { return s.produce(6, 40) },
			func() error { return s.sleep(dispatch.SpillAfter + time.Second) },
			func() error { return s.produce(4, 1500) },
			func() error { return s.sleep(1500 * time.Millisecond) },
			func() error { failing = false; return s.produce(4, 1500) },
			func() error { return s.sleep(emptyRetryMax) },
			func() error { return s.produce(2, 40) },
			func() error { return s.sleep(time.Second) },
			s.close,
		)
	})
}

// inOrder requires that the first copies of each partition's messages are in produce order.
func (f *found) inOrder() error {
	last, seen := map[engine.Key]string{}, map[string]bool{}
	for _, at := range slices.SortedFunc(maps.Keys(f.delivered), func(a, b place) int { return int(a.Offset - b.Offset) }) {
		id := f.delivered[at]
		if !seen[id] && id < last[at.Key] {
			return fmt.Errorf("%v holds %s, which comes after %s", at, id, last[at.Key])
		}
		seen[id] = true
		last[at.Key] = max(last[at.Key], id)
	}
	return nil
}

// INV-02, WAL-19: after a crash at any operation of spilling, draining or removal, every accepted
// message is delivered in order.
func TestProofSpillCrashImages(t *testing.T) {
	for _, personality := range []disk.Personality{disk.Adversarial, disk.Ordered} {
		t.Run(personality.String(), func(t *testing.T) {
			d, l := disk.New(personality), newOracle()
			rec := newImageRecorder(d, testsize.Pick(4, 4, 4, 20), "parking", func() int { return l.version }, l.promise)
			require.NoError(t, spillRun(d, rec.hook, l, "p00000", "p00001"))
			rec.capture("its end")
			parked, failures := 0, 0
			for n, i := range rec.images {
				if !sampled(n, 23, 5) {
					continue
				}
				f, err := reopen(5, i.disk, nil)
				require.NoError(t, err, i.origin)
				if f.parked {
					parked++
				}
				f.loud = nil
				if err := first(func() error { return f.check(i.promise) }, f.inOrder); err != nil && failures < 5 {
					failures++
					t.Errorf("%s:\n%v", i.origin, err)
				}
			}
			require.Greater(t, parked, testsize.Pick(0, 0, 20), "crashes that left a spill log")
			t.Logf("%d images of crashes, %d with a spill log", len(rec.images), parked)
		})
	}
}
