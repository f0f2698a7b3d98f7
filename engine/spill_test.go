package engine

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

	"narad/engine/dispatch"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/disk"
)

// checkpoint returns the WAL's checkpoint and its end.
func (l *lab) checkpoint() (done, next uint64) {
	done, _ = l.engine.wal.Checkpoint()
	return done, l.engine.wal.Next()
}

func (l *lab) sendNumbered(topic string, partition int32, from, to int) {
	l.t.Helper()
	l.call(func(e *core) {
		for i := from; i < to; i++ {
			require.NoError(l.t, e.Produce(Message{Topic: topic, Partition: Pin(partition), Payload: fmt.Appendf(nil, "%04d", i)}))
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
	for _, name := range slices.Sorted(maps.Keys(stops)) {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.topic(TopicSpec{Name: "t", Partitions: 1})
				l.topic(TopicSpec{Name: "u", Partitions: 2})
				l.sendNumbered("t", 0, 0, 10)
				l.sleep(time.Second)
				l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
				l.sendNumbered("t", 0, 10, 30)
				l.sendNumbered("u", 1, 0, 10)
				l.sleep(spillAfter + 2*time.Second)
				done, next := l.checkpoint()
				require.Equal(t, next, done)
				require.Equal(t, 1, count[dispatch.SpillBegan](l))
				require.Equal(t, numbered(0, 10), l.drained("u", 1))
				parked := l.engine.SpillLogs()
				require.Len(t, parked, 1)
				require.EqualValues(t, 20, parked[0].Messages)
				require.NotZero(t, parked[0].SinceMs)
				require.ErrorIs(t, parked[0].Err, syscall.EIO)
				l.sleep(2 * time.Second) // the acks are durable

				stops[name](l)
				l.sendNumbered("t", 0, 30, 40)
				l.sendNumbered("u", 1, 10, 20)
				l.sleep(2 * time.Second)
				require.Equal(t, numbered(10, 20), l.drained("u", 1), "acked messages stay away")
				done, next = l.checkpoint()
				require.Equal(t, next, done)
				require.EqualValues(t, 30, l.engine.SpillLogs()[0].Messages)
				stops[name](l)

				l.m.ClearFaults()
				l.sleep(emptyRetryMax + time.Second)
				l.sendNumbered("t", 0, 40, 50)
				l.sleep(time.Second)
				require.Equal(t, numbered(0, 50), l.drained("t", 0))
				require.Empty(t, l.engine.SpillLogs())
				require.Empty(t, l.spillDirs())
				require.Equal(t, 1, count[dispatch.SpillEnded](l))
				l.close()
			})
		})
	}
}

// spillDirs lists the spill log directories.
func (l *lab) spillDirs() (names []string) {
	l.call(func(e *core) {
		dir, err := e.root.OpenDir("ingress/parked")
		if errors.Is(err, fs.ErrNotExist) {
			return
		}
		require.NoError(l.t, err)
		defer dir.Close()
		entries, err := dir.List()
		require.NoError(l.t, err)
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
	inWorldWith(t, sim.MachineConfig{Latency: latency}, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
		n := 0
		for range 500 {
			l.sendNumbered("t", 0, n, n+1)
			if n++; n == 200 {
				l.m.ClearFaults()
			}
		}
		l.sleep(time.Second)
		require.Equal(t, 1, count[dispatch.SpillEnded](l))
		ascending(t, l.dispatchedTo(0))
		require.Equal(t, numbered(0, n), l.drained("t", 0))
	})
}

// Deleting a topic discards its spilled messages like those in the WAL, even if the node was down.
func TestSpillOfDeletedTopic(t *testing.T) {
	for _, how := range []string{"delete", "purge", "crash"} {
		t.Run(how, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.topic(TopicSpec{Name: "t", Partitions: 1})
				l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
				l.sendNumbered("t", 0, 0, 10)
				l.sleep(spillAfter + 2*time.Second)
				require.Len(t, l.spillDirs(), 1)
				l.m.ClearFaults()
				l.call(func(e *core) {
					var err error
					if how == "purge" {
						_, err = e.PurgeTopic("t")
					} else {
						err = e.DeleteTopic("t")
					}
					require.NoError(t, err)
				})
				if how == "crash" {
					l.m.PowerLoss()
					l.mustBoot()
				}
				l.sleep(2 * time.Second)
				require.Empty(t, l.spillDirs())
				require.Empty(t, l.engine.SpillLogs())
				if how == "purge" {
					l.sendNumbered("t", 0, 10, 20)
					l.sleep(time.Second)
					require.Equal(t, numbered(10, 20), l.drained("t", 0))
				}
				l.close()
			})
		})
	}
}

// An unwritable spill log loses nothing. Its messages stay in the WAL while others proceed, and are
// dispatched from there once the partition recovers, whether or not the spill log ever worked.
func TestSpillLogFails(t *testing.T) {
	for _, first := range []bool{true, false} {
		t.Run(fmt.Sprintf("from the first message: %v", first), func(t *testing.T) {
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.topic(TopicSpec{Name: "t", Partitions: 1})
				l.topic(TopicSpec{Name: "u", Partitions: 2})
				parked := func(path string) bool { return strings.Contains(path, "/ingress/parked") }
				l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, NoSpace: 1_000_000, Only: func(path string) bool {
					return only("p00000")(path) || first && parked(path)
				}})
				l.sendNumbered("t", 0, 0, 20)
				l.sleep(spillAfter + 2*time.Second)
				l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, NoSpace: 1_000_000, Only: func(path string) bool {
					return only("p00000")(path) || parked(path)
				}})
				l.sendNumbered("t", 0, 20, 40)
				l.sendNumbered("u", 1, 0, 50)
				l.sleep(20 * time.Second)
				require.Equal(t, numbered(0, 50), l.drained("u", 1))
				done, next := l.checkpoint()
				require.Less(t, done, next)
				l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, NoSpace: 1_000_000, Only: parked})
				if !first { // the spill log goes first, and cannot be opened while it is unwritable
					l.m.ClearFaults()
				}
				l.sleep(emptyRetryMax + 5*time.Second)
				require.Equal(t, numbered(0, 40), l.drained("t", 0))
				done, next = l.checkpoint()
				require.Equal(t, next, done)
				l.m.ClearFaults()
				l.sleep(emptyRetryMax)
				l.close()
			})
		})
	}
}

// A spill log that is missing, or shorter than at shutdown, is reported. Later messages overtake
// it, so that they do not hold back the WAL.
func TestSpillLogIsMissing(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.topic(TopicSpec{Name: "u", Partitions: 2})
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
		l.sendNumbered("t", 0, 0, 20)
		l.sleep(spillAfter + 2*time.Second)
		l.close()
		l.m.ClearFaults()
		name := ""
		move := func(to string) {
			root, err := disk.FS(l.m.Disk()).OpenRoot("data/ingress/parked", false)
			require.NoError(t, err)
			names, err := root.List()
			require.NoError(t, err)
			require.Len(t, names, 1)
			name = names[0].Name
			require.NoError(t, root.Rename(name, to))
		}
		move("elsewhere")
		was := name
		l.mustBoot()
		l.sendNumbered("t", 0, 20, 30)
		l.sendNumbered("u", 1, 0, 10)
		l.sleep(5 * time.Second)
		require.Equal(t, numbered(0, 10), l.drained("u", 1))
		require.Equal(t, numbered(20, 30), l.drained("t", 0))
		require.ErrorContains(t, l.engine.SpillLogs()[0].Err, "restore it")
		l.close()
		move(was)
		l.mustBoot()
		l.sleep(5 * time.Second)
		require.Equal(t, numbered(0, 20), l.drained("t", 0))
		l.close()
	})
}

// hideFirstSegment moves the oldest of a WAL's segments away. The returned function restores it.
func (l *lab) hideFirstSegment(path string) (restore func()) {
	dir, err := disk.FS(l.m.Disk()).OpenRoot("data/"+path, false)
	require.NoError(l.t, err)
	files, err := dir.List()
	require.NoError(l.t, err)
	require.True(l.t, strings.HasSuffix(files[1].Name, ".wal"), "it needs a second segment")
	first := files[0].Name
	require.NoError(l.t, moveAway(dir, first))
	return func() {
		l.tamper(path+"/moved away", func(d vfs.Dir, name string) error { return d.Rename(name, first) })
	}
}

// INV-37: after a graceful stop, a spill log without its first segment is refused until that is
// restored.
func TestSpillLogLacksItsStart(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(Options{WALSegmentBytes: 4096}))
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
		for i := 0; i < 200; i += 50 {
			l.sendNumbered("t", 0, i, i+50)
			l.sleep(spillAfter + 2*time.Second)
		}
		dir := l.engine.SpillLogs()[0].Dir
		l.close()
		l.m.ClearFaults()
		restore := l.hideFirstSegment(dir)
		for range 2 { // the second mark must carry the start over
			l.mustBoot()
			l.sendNumbered("t", 0, 200, 201) // it bypasses the spill log
			l.sleep(5 * time.Second)
			require.Equal(t, numbered(200, 201), l.drained("t", 0))
			require.ErrorContains(t, l.engine.SpillLogs()[0].Err, "restore")
			l.close()
		}
		restore()
		l.mustBoot()
		l.sleep(5 * time.Second)
		require.Equal(t, numbered(0, 200), l.drained("t", 0))
	})
}

// INV-37: so is an ingress WAL whose first segment had messages that were not dispatched.
func TestWALLacksItsStart(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(Options{WALSegmentBytes: 4096}))
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
		l.sendNumbered("t", 0, 0, 200)
		l.close()
		l.m.ClearFaults()
		restore := l.hideFirstSegment(statefile.WALDir)
		require.ErrorContains(t, l.boot(Options{}), "restore")
		restore()
		l.mustBoot()
		l.sleep(5 * time.Second)
		require.Equal(t, numbered(0, 200), l.drained("t", 0))
	})
}

// INV-37: and, after a crash, a WAL that is gone altogether.
func TestWALIsMissingAfterACrash(t *testing.T) {
	const segment = statefile.WALDir + firstSegment
	for _, name := range []string{statefile.IngressDir, statefile.WALDir, segment} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.topic(TopicSpec{Name: "t", Partitions: 1})
				l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
				l.sendNumbered("t", 0, 0, 10)
				l.m.CrashProcess()
				l.m.ClearFaults()
				l.tamper(name, moveAway)
				for range 2 { // a refusal must not leave a new WAL behind
					require.ErrorContains(t, l.boot(Options{}), "narad repair")
				}
				refused := l.m.Disk().Clone()

				l.tamper(name, func(d vfs.Dir, base string) error {
					_ = vfs.RemoveAll(d, base) // the empty directories that the start has made
					return d.Rename("moved away", base)
				})
				l.mustBoot()
				l.sleep(5 * time.Second)
				require.Equal(t, numbered(0, 10), l.drained("t", 0))
				l.close()

				l.m.ReplaceDisk(refused)
				l.tamper(segment, replaceBy(nil))
				l.mustBoot()
				l.sendNumbered("t", 0, 10, 11)
				l.sleep(5 * time.Second)
				require.Equal(t, numbered(10, 11), l.drained("t", 0))
			})
		})
	}
}

// INV-37: if its checkpoint is left, the WAL continues there.
func TestWALHasOnlyItsCheckpointAfterACrash(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.sendNumbered("t", 0, 0, 10)
		l.sleep(5 * time.Second)
		l.m.CrashProcess()
		l.tamper(statefile.WALDir+firstSegment, moveAway)
		const next = "00000000000000000011.wal"
		err := l.boot(Options{})
		require.ErrorContains(t, err, next)
		require.ErrorContains(t, err, "narad repair")
		require.NotContains(t, err.Error(), "delete the checkpoint")

		l.tamper(statefile.WALDir+"/"+next, replaceBy(nil))
		l.mustBoot()
		l.sendNumbered("t", 0, 10, 11)
		l.sleep(5 * time.Second)
		require.Equal(t, numbered(0, 11), l.drained("t", 0))
	})
}

// An unreadable partition directory does not prevent startup after a kill.
func TestStartWithRefusedPartition(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 2})
		l.sendNumbered("t", 0, 0, 10)
		l.sendNumbered("t", 1, 0, 10)
		l.sleep(time.Second)
		require.Equal(t, numbered(0, 10), l.drained("t", 0)) // so that it has consumer state
		l.sleep(2 * time.Second)
		l.m.CrashProcess()
		refused := func(path string) bool { return strings.Contains(path+"/", "/t/p00000/") }
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1_000_000, Only: refused})
		l.mustBoot()
		require.Equal(t, numbered(0, 10), l.drained("t", 1))
		l.m.ClearFaults()
		l.sleep(2 * time.Second)
		require.Empty(t, l.drained("t", 0))
		l.close()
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
		hit := func(name string) bool { return only(name)("/" + op.Path) }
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
				_, err := s.engine.CreateTopic(TopicSpec{Name: "t", Partitions: 2, Visibility: 20 * time.Second})
				return err
			},
			func() error { return s.produce(6, 40) },
			func() error { return s.sleep(spillAfter + time.Second) },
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
	last, seen := map[Key]string{}, map[string]bool{}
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
