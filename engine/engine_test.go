package engine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/task"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/statefile"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
	"narad/wal"
)

// WAL-04, INF-09, API-03: a message is produced, delivered with a handle, acked and never
// redelivered.
func TestProduceConsumeAck(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "hello")
		d := l.MustConsume("t")
		require.Equal(t, "hello", string(d.Payload))
		require.EqualValues(t, 0, d.Offset)
		require.NoError(t, l.Ack(d))
		require.ErrorIs(t, l.Ack(d), engine.ErrLeaseGone, "INF-15: a second ack is gone")
		_, err := l.Consume("t", 0)
		require.ErrorIs(t, err, engine.ErrEmpty)
	})
}

// REC-07, REC-08, DEL-14, FAIL-31: after a graceful shutdown, acked messages stay settled and
// leased ones are redelivered.
func TestGracefulRestart(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b", "c")
		a, b, c := l.MustConsume("t"), l.MustConsume("t"), l.MustConsume("t")
		require.NoError(t, l.Ack(a))
		require.NoError(t, l.Ack(c))
		l.Close()
		l.Machine.PowerLoss() // a graceful stop leaves nothing to lose
		l.MustBoot()
		require.Contains(t, l.Events, engine.Event(event.Opened{Clean: true}))
		again := l.MustConsume("t")
		require.Equal(t, b.Offset, again.Offset)
		require.ErrorIs(t, l.Ack(b), engine.ErrLeaseGone, "INF-24, FAIL-37: a handle from before the restart is void")
		require.NoError(t, l.Ack(again))
		_, err := l.Consume("t", 0)
		require.ErrorIs(t, err, engine.ErrEmpty)
	})
}

// REC-04, REC-05, INF-07: a process crash forgets leases and at most about one tick of acks.
func TestProcessCrash(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b")
		a, b := l.MustConsume("t"), l.MustConsume("t")
		require.NoError(t, l.Ack(a))
		l.Sleep(300 * time.Millisecond) // two ticks plus the prime
		l.Machine.CrashProcess()
		l.MustBoot()
		require.Contains(t, l.Events, engine.Event(event.Opened{Clean: false}))
		again := l.MustConsume("t") // immediately, although b's lease would still be live
		require.Equal(t, b.Offset, again.Offset)
	})
}

// REC-06, DEL-08: a power loss forgets at most the acks of about D + T + one sync.
func TestPowerLoss(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(1300 * time.Millisecond)
		l.Machine.PowerLoss()
		l.MustBoot()
		require.Equal(t, "b", string(l.MustConsume("t").Payload))
	})
}

// FAIL-12, WAL-03: an accepted message is delivered after a crash at any operation.
func TestCrashAtEveryOperation(t *testing.T) {
	for _, kind := range []sim.CrashKind{sim.ProcessCrash, sim.PowerFailure} {
		for n := 1; ; n++ {
			injected := false
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(0))
				l.Machine.ArmCrash(kind, n)
				accepted := false
				l.Process.Call("produce", env.Forever, func() {
					accepted = l.Engine.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("m")}) == nil
				})
				l.Process.WaitUntil(l.World.Now().Add(100 * time.Millisecond)) // let it be dispatched
				injected = !l.Process.Alive()
				if !injected {
					return
				}
				l.MustBoot()
				d, err := l.Consume("t", time.Second)
				if accepted || err == nil {
					require.NoError(t, err)
					require.Equal(t, "m", string(d.Payload))
				}
			})
			if !injected {
				require.Greater(t, n, 10, "the script has more operations than that")
				break
			}
		}
	}
}

// After a crash at any point in a topic's creation, the node starts and the topic can be created.
func TestCreateTopicCrashAtEveryOperation(t *testing.T) {
	for _, kind := range []sim.CrashKind{sim.ProcessCrash, sim.PowerFailure} {
		for n := 1; ; n++ {
			injected := false
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.Machine.ArmCrash(kind, n)
				created := false
				l.Process.Call("create", env.Forever, func() {
					_, err := l.Engine.CreateTopic(enginetest.PlainSpec(0))
					created = err == nil
				})
				injected = !l.Process.Alive()
				l.Machine.Disarm()
				if !injected {
					return
				}
				l.MustBoot()
				l.Call(func(e *engine.Core) {
					_, err := e.CreateTopic(enginetest.PlainSpec(0))
					if created {
						require.ErrorIs(t, err, engine.ErrTopicExists)
					} else if err != nil {
						require.ErrorIs(t, err, engine.ErrTopicExists)
					}
				})
				l.Produce("t", "x")
				require.Equal(t, "x", string(l.MustConsume("t").Payload))
			})
			if !injected {
				require.Greater(t, n, 10)
				break
			}
		}
	}
}

// WAL-10, WAL-11, WAL-12, WAL-29, FAIL-19, FAIL-20: a failed WAL rejects all produces until a
// restart, while consumes continue and accepted messages survive.
func TestWALFails(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "before")
		require.Equal(t, "before", string(l.MustConsume("t").Payload))
		l.Produce("t", "second")
		failed := func() (err error) {
			l.Call(func(e *engine.Core) {
				in := e.Ingress()
				err = in.Failed
				require.LessOrEqual(t, in.Checkpoint, in.Next)
				require.EqualValues(t, 3, in.Next)
			})
			return err
		}
		require.NoError(t, failed())
		l.Machine.SetFaults(sim.FaultPlan{SyncLost: 1_000_000, Only: enginetest.HasSuffix(".wal")})
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x")}), engine.ErrProduceFailed)
		})
		l.Machine.SetFaults(sim.FaultPlan{})
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("y")}), engine.ErrProduceFailed, "freeing the disk does not help")
		})
		var latched *wal.FailedError
		require.ErrorAs(t, failed(), &latched)
		require.Equal(t, "second", string(l.MustConsume("t").Payload))
		l.Machine.CrashProcess()
		l.MustBoot()
		l.Call(func(e *engine.Core) { require.NoError(t, e.Ingress().Failed) })
		l.Produce("t", "after")
		seen := map[string]bool{}
		for range 3 {
			d := l.MustConsume("t")
			seen[string(d.Payload)] = true
		}
		require.True(t, seen["before"] && seen["second"], "%v", seen)
	})
}

// LOG-25, WAL-27, Q-64: a partition log whose sync fails is reopened, and the commit is retried
// until it succeeds.
func TestPartitionLogFails(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Machine.SetFaults(sim.FaultPlan{SyncLost: 1_000_000, Only: enginetest.HasSuffix(".log")})
		l.Produce("t", "a")
		l.Sleep(time.Second)
		require.Greater(t, enginetest.Count[dispatch.DispatchFailed](l), 1)
		_, err := l.Consume("t", 0)
		require.Error(t, err, "only durable records are visible")
		l.Machine.SetFaults(sim.FaultPlan{})
		require.Equal(t, "a", string(l.MustConsume("t").Payload))
	})
}

// API-15, INF-25, INF-42, Q-56: handles that match no lease, or belong to another topic.
func TestInvalidHandles(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		d := l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			guess := d.Handle
			guess.Nonce++
			for _, h := range []inflight.Handle{guess, {Partition: 7, Offset: 0, Nonce: 1}, {Partition: 0, Offset: 99, Nonce: 1}, {Partition: -1}} {
				require.ErrorIs(t, e.Ack("t", h), engine.ErrLeaseGone)
				require.ErrorIs(t, e.Extend("t", h), engine.ErrLeaseGone)
				require.ErrorIs(t, e.Nack("t", h), engine.ErrLeaseGone)
			}
			require.ErrorIs(t, e.Ack("other", d.Handle), engine.ErrTopicNotFound)
		})
		require.NoError(t, l.Ack(d), "the real lease was not touched")
	})
}

// WAL-24, Q-47: a key always maps to the same partition, pins are honored, and other messages are
// assigned round-robin.
func TestPartitionChoice(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 4})
		of := map[string]int32{}
		l.Call(func(e *engine.Core) {
			send := func(m engine.Message) {
				m.Topic = "t"
				require.NoError(t, e.Produce(m))
			}
			for i := range 8 {
				send(engine.Message{Key: []byte("k"), Payload: fmt.Append(nil, "key", i)})
				send(engine.Message{Partition: engine.Pin(int32(i % 4)), Key: []byte("k"), Payload: fmt.Append(nil, "explicit", i)})
				send(engine.Message{Payload: fmt.Append(nil, "free", i)})
			}
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(4), Payload: []byte("x")}), engine.ErrInvalid)
		})
		for range 24 {
			d := l.MustConsume("t")
			of[string(d.Payload)] = d.Partition
		}
		perPartition := map[int32]int{}
		for i := range 8 {
			require.Equal(t, of["key0"], of[fmt.Sprint("key", i)])
			require.EqualValues(t, i%4, of[fmt.Sprint("explicit", i)])
			perPartition[of[fmt.Sprint("free", i)]]++
		}
		require.Equal(t, map[int32]int{0: 2, 1: 2, 2: 2, 3: 2}, perPartition)
	})
}

func TestProduceBounds(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0)}), engine.ErrInvalid)
			require.NotErrorAs(t, e.Produce(engine.Message{Topic: "t"}), new(*engine.BatchError))
			require.ErrorIs(t, e.ProduceBatch("t", enginetest.Delayed(engine.MaxProduceBatch+1, 0)), engine.ErrInvalid)
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: make([]byte, engine.MaxPayload+1)}), engine.ErrTooLarge)
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Key: make([]byte, engine.MaxKey+1), Payload: []byte("x")}), engine.ErrTooLarge)
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "none", Partition: engine.Pin(0), Payload: []byte("x")}), engine.ErrTopicNotFound)
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: make([]byte, engine.MaxPayload)}))
		})
		require.Len(t, l.MustConsume("t").Payload, engine.MaxPayload)
	})
}

func TestTopics(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			for _, bad := range []engine.TopicSpec{
				{Name: ""}, {Name: ".."}, {Name: "a/b"}, {Name: strings.Repeat("x", 201)},
				{Name: "x", Partitions: -1}, {Name: "x", Partitions: engine.MaxPartitions + 1}, {Name: "x", Visibility: time.Nanosecond},
				{Name: "x", Retention: time.Millisecond}, {Name: "x", MaxInFlight: -1}, {Name: "x", MaxAckedAhead: -1},
			} {
				_, err := e.CreateTopic(bad)
				require.ErrorIs(t, err, engine.ErrInvalid, "%+v", bad)
			}
			made, err := e.CreateTopic(engine.TopicSpec{Name: "Orders"})
			require.NoError(t, err)
			require.EqualValues(t, 3, made.Partitions)
			require.EqualValues(t, 30_000, made.VisibilityMs, "TIM-05, CFG-03")
			require.EqualValues(t, 1024, made.MaxInFlight, "CFG-05")
			require.EqualValues(t, 1024, made.MaxAckedAhead, "CFG-04")
			require.Len(t, made.ID, 16)
			for _, name := range []string{"Orders", "orders"} {
				_, err = e.CreateTopic(engine.TopicSpec{Name: name})
				require.ErrorIs(t, err, engine.ErrTopicExists)
			}
			_, err = e.CreateTopic(engine.TopicSpec{Name: "a"})
			require.NoError(t, err)
			got, err := e.Topic("Orders")
			require.NoError(t, err)
			require.Equal(t, made, got)
		})
		l.Machine.PowerLoss()
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			list := e.Topics("", 10)
			require.Len(t, list, 2, "a topic exists durably when its creation returns")
			require.Equal(t, "Orders", list[0].Name)
			require.Len(t, e.Topics("Orders", 10), 1)
		})
	})
}

// The remaining tests use the real file system.

func TestOpenTwice(t *testing.T) {
	dir := t.TempDir()
	e := enginetest.OpenReal(t, dir)
	_, err := engine.OpenCore(dir, engine.Options{})
	require.ErrorIs(t, err, vfs.ErrLocked)
	require.NoError(t, e.Close())
	require.ErrorIs(t, e.Close(), engine.ErrClosed)
	require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x")}), engine.ErrClosed)
	require.NoError(t, enginetest.OpenReal(t, dir).Close())
}

func TestOptions(t *testing.T) {
	for _, bad := range []engine.Options{
		{CommitInterval: time.Millisecond}, {CommitInterval: time.Hour}, {SegmentBytes: 1}, {WALSegmentBytes: 1},
		{MaxConsumerFiles: -1}, {DispatchWindow: -1}, {IdleAfter: time.Millisecond}, {FrameBytes: -1},
		{FrameBytes: 129 << 20}, {RetentionInterval: time.Hour},
		{DispatchBytes: -1}, {LedgerEntries: -1}, {DedupEntries: -1}, {CacheBytes: -1},
	} {
		_, err := engine.OpenCore(t.TempDir(), bad)
		require.ErrorIs(t, err, engine.ErrInvalid, "%+v", bad)
	}
	require.NoError(t, engine.Options{CommitInterval: 10 * time.Millisecond}.Validate(), "CFG-01")
	require.NoError(t, engine.Options{CommitInterval: time.Minute}.Validate(), "CFG-01")
}

// corruptMiddle returns a data directory in which partition 0 of topic t holds three separately
// committed messages, the second of which is corrupt.
func corruptMiddle(t *testing.T, spec engine.TopicSpec) (dir string) {
	t.Helper()
	dir = t.TempDir()
	e := enginetest.OpenReal(t, dir)
	_, err := e.CreateTopic(spec)
	require.NoError(t, err)
	for i := range 3 { // one commit each: wait until it is visible
		require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: fmt.Append(nil, "message ", i)}))
		require.Eventually(t, func() bool {
			s, err := e.Stats("t")
			return err == nil && s[0].HighWatermark == int64(i+1)
		}, 10*time.Second, time.Millisecond)
	}
	require.NoError(t, e.Close())
	file := filepath.Join(dir, "topics", "t", "p00000", fmt.Sprintf("%020d.log", 0))
	raw, err := os.ReadFile(file)
	require.NoError(t, err)
	raw[strings.Index(string(raw), "message 1")] ^= 1
	require.NoError(t, os.WriteFile(file, raw, 0o600))
	return dir
}

// LOG-11, LOG-12, INF-35: an unreadable record is the only one lost. Its neighbors are delivered,
// and the frontier passes it.
func TestCorruptRecordIsSkipped(t *testing.T) {
	dir := corruptMiddle(t, engine.TopicSpec{Name: "t", Partitions: 1})
	var skipped []int64
	e, err := engine.OpenCore(dir, engine.Options{Listener: func(v engine.Event) {
		if s, ok := v.(event.CorruptSkipped); ok {
			skipped = append(skipped, s.Offset)
		}
	}})
	require.NoError(t, err)
	var got []string
	for {
		d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
		if errors.Is(err, engine.ErrEmpty) {
			break
		}
		require.NoError(t, err)
		got = append(got, string(d.Payload))
		require.NoError(t, e.Ack("t", d.Handle))
	}
	require.Equal(t, []string{"message 0", "message 2"}, got)
	require.Equal(t, []int64{1}, skipped)
	s, err := e.Stats("t")
	require.NoError(t, err)
	require.EqualValues(t, 2, s[0].Committed)
	require.NoError(t, e.Close())
}

// Q-04, AVL-16: consumer state beyond the end of the log, as on a partially restored
// volume, does not settle later messages, even if a commit is the first use of the partition.
func TestConsumerStateBeyondTheLog(t *testing.T) {
	dir := t.TempDir()
	e := enginetest.OpenReal(t, dir)
	_, err := e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
	require.NoError(t, err)
	for i := range 5 {
		require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: fmt.Append(nil, "old ", i)}))
	}
	for range 5 {
		d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0), Wait: 10 * time.Second})
		require.NoError(t, err)
		require.NoError(t, e.Ack("t", d.Handle))
	}
	require.NoError(t, e.Close())
	require.NoError(t, os.Remove(filepath.Join(dir, "topics", "t", "p00000", fmt.Sprintf("%020d.log", 0))))

	e = enginetest.OpenReal(t, dir) // the log's bounds record where it ended
	var short *segment.DamageError
	_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
	require.ErrorAs(t, err, &short)
	require.NoError(t, e.Close())
	require.NoError(t, os.Remove(filepath.Join(dir, "topics", "t", "p00000", segment.BoundsFile)))

	e = enginetest.OpenReal(t, dir) // and so does the clean mark
	var damaged *engine.CorruptError
	_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
	require.ErrorAs(t, err, &damaged)
	require.Contains(t, damaged.File, "topics/t/p00000")
	require.NoError(t, e.Close())
	// An operator accepts the loss.
	require.NoError(t, os.Remove(filepath.Join(dir, statefile.CleanMarkName)))

	var clamped []event.FrontierClamped
	e, err = engine.OpenCore(dir, engine.Options{Listener: func(v engine.Event) {
		if c, ok := v.(event.FrontierClamped); ok {
			clamped = append(clamped, c)
		}
	}})
	require.NoError(t, err)
	for i := range 5 {
		require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: fmt.Append(nil, "new ", i)}))
	}
	log, err := e.TopicsByName()["t"].Partitions()[0].OpenLog()
	require.NoError(t, err)
	require.Eventually(t, func() bool { return log.HighWatermark() == 5 }, time.Minute, time.Millisecond)
	for i := range 5 {
		d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint("new ", i), string(d.Payload))
	}
	require.Equal(t, []event.FrontierClamped{{Key: engine.Key{Topic: "t", Partition: 0}, Frontier: 4, HW: 0}}, clamped)
	require.NoError(t, e.Close())
}

// A graceful shutdown records where the logs ended, so that a file truncated between frames or a
// corrupt last frame is not mistaken for the result of a crash.
func TestCleanMark(t *testing.T) {
	dir := t.TempDir()
	e := enginetest.OpenReal(t, dir)
	_, err := e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
	require.NoError(t, err)
	require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("kept")}))
	_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0), Wait: 10 * time.Second})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	// The partition is not opened, so its recorded end is carried over.
	require.NoError(t, enginetest.OpenReal(t, dir).Close())

	mark := filepath.Join(dir, statefile.CleanMarkName)
	raw, err := os.ReadFile(mark)
	require.NoError(t, err)
	m, err := statefile.DecodeCleanMark(raw)
	require.NoError(t, err)
	require.Len(t, m.Partitions, 1)
	require.EqualValues(t, 1, m.Partitions[0].HighWatermark)
	require.EqualValues(t, 2, m.WALNext)
	for i := range raw { // corruption anywhere invalidates the mark
		raw[i] ^= 1
		_, err := statefile.DecodeCleanMark(raw)
		require.Error(t, err, "byte %d", i)
		_, err = statefile.DecodeCleanMark(raw[:i])
		require.Error(t, err)
		raw[i] ^= 1
	}

	wal := filepath.Join(dir, "ingress", "produce", fmt.Sprintf("%020d.wal", 1))
	whole, err := os.ReadFile(wal)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(wal, nil, 0o600))
	require.NoError(t, os.Remove(filepath.Join(dir, "ingress", "produce", "checkpoint")))
	var damaged *engine.CorruptError
	for range 2 { // twice, to show that nothing was forgotten
		_, err = engine.OpenCore(dir, engine.Options{})
		require.ErrorAs(t, err, &damaged)
	}
	require.NoError(t, os.WriteFile(wal, whole, 0o600))
	require.NoError(t, enginetest.OpenReal(t, dir).Close())
}

// After close and wait, no call is inside the gate and none can enter.
func TestGate(t *testing.T) {
	for range 50 {
		var g task.Gate
		g.Init(env.OS())
		var inside atomic.Int64
		var group sync.WaitGroup
		for range 4 {
			group.Go(func() {
				for g.Enter() {
					inside.Add(1)
					runtime.Gosched()
					inside.Add(-1)
					g.Leave()
				}
			})
		}
		var closed atomic.Int64
		for range 2 {
			group.Go(func() {
				if g.Close() {
					closed.Add(1)
				}
				g.Wait()
				if n := inside.Load(); n != 0 {
					t.Errorf("%d calls are inside", n)
				}
				if g.Enter() || !g.IsClosed() {
					t.Error("it is open")
				}
			})
		}
		group.Wait()
		require.Equal(t, int64(1), closed.Load())
	}
}
