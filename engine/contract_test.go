package engine_test

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/enginetest"
)

// Clauses of the delivery contract that no other test covers.

// unsettled leases everything that is available now, without acking it.
func unsettled(l *enginetest.Lab) (all []*engine.Delivery) {
	l.T.Helper()
	for {
		d, err := l.Consume("t", 0)
		if errors.Is(err, engine.ErrEmpty) {
			return all
		}
		require.NoError(l.T, err)
		all = append(all, d)
	}
}

// next consumes a message that must be available immediately.
func next(l *enginetest.Lab) *engine.Delivery {
	l.T.Helper()
	d, err := l.Consume("t", 0)
	require.NoError(l.T, err)
	return d
}

var crashes = map[string]func(m *sim.Machine){
	"process crash": (*sim.Machine).CrashProcess,
	"power loss":    func(m *sim.Machine) { m.PowerLoss() },
}

// WAL-01, WAL-05, WAL-06, WAL-28: a 202 means that the record is in the node's WAL, where it stays
// until its partition has it. After a crash the dispatcher commits it unprompted.
func TestDispatchResumesAfterCrash(t *testing.T) {
	for name, crash := range crashes {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(0))
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.HasSuffix(".log")})
				sendTo(l, 0, 5)
				l.Sleep(time.Second)
				require.Empty(t, dispatchedTo(l, 0))
				crash(l.Machine)
				l.Machine.ClearFaults()
				l.MustBoot()
				l.Sleep(time.Second) // no client activity
				require.Equal(t, []uint64{1, 2, 3, 4, 5}, dispatchedTo(l, 0))
				require.Len(t, unsettled(l), 5)
			})
		})
	}
}

// WAL-15, DEL-10, FAIL-11, Q-66: records committed above the checkpoint are recognized after a
// crash and not committed again.
func TestStoredOnceAboveTheCheckpoint(t *testing.T) {
	for name, crash := range crashes {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Visibility: time.Minute})
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
				sendTo(l, 0, 1) // holds the checkpoint back
				sendTo(l, 1, 3)
				l.Sleep(time.Second)
				stored, _ := l.Engine.WAL().Checkpoint()
				require.EqualValues(t, 1, stored)
				require.Equal(t, []uint64{2, 3, 4}, dispatchedTo(l, 1))
				crash(l.Machine)
				l.MustBoot() // restart again, with the checkpoint unchanged
				l.Sleep(time.Second)
				crash(l.Machine)
				l.Machine.ClearFaults()
				l.MustBoot()
				sendTo(l, 1, 1)
				l.Sleep(time.Second)
				require.Equal(t, []uint64{2, 3, 4, 5}, dispatchedTo(l, 1))
				stored, _ = l.Engine.WAL().Checkpoint()
				require.EqualValues(t, 6, stored)
				require.Len(t, unsettled(l), 5)
			})
		})
	}
}

// LOG-10: a message that a client sends twice is stored as two independent copies, which are leased
// and acked separately.
func TestCopiesAreIndependent(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Call(func(e *engine.Core) {
			for range 2 {
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("m")}))
			}
		})
		l.Sleep(time.Second)
		copies := unsettled(l)
		require.Len(t, copies, 2, "both are out at the same time")
		require.EqualValues(t, []int64{0, 1}, []int64{copies[0].Offset, copies[1].Offset})
		require.NotEqual(t, copies[0].Handle.Nonce, copies[1].Handle.Nonce)
		require.NoError(t, l.Ack(copies[1]))
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Extend("t", copies[0].Handle), "an ack settles only its own message")
		})
		require.NoError(t, l.Ack(copies[0]))
		require.ErrorIs(t, l.Ack(copies[1]), engine.ErrLeaseGone)
	})
}

// WAL-08, FAIL-08, DEL-09, DEL-19: a produce interrupted by a crash may or may not have been
// accepted. Retrying loses nothing but may duplicate it, since there is no deduplication.
func TestProduceWithoutResponse(t *testing.T) {
	copies := map[int]bool{}
	for n := 1; ; n++ {
		injected := false
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Machine.ArmCrash(sim.ProcessCrash, n)
			responded := l.Process.Call("produce", env.Forever, func() {
				require.NoError(t, l.Engine.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("m")}))
			}) == sim.Done
			injected = !responded
			if !injected {
				return
			}
			l.MustBoot()
			l.Produce("t", "m")
			l.Sleep(time.Second)
			got := unsettled(l)
			for _, d := range got {
				require.Equal(t, "m", string(d.Payload))
			}
			copies[len(got)] = true
		})
		if !injected {
			break
		}
	}
	require.Equal(t, map[int]bool{1: true, 2: true}, copies)
}

// WAL-14: if a batch produce gets no response, any part of it may have been accepted. Each stored
// message is intact and stored once.
func TestBatchWithoutResponse(t *testing.T) {
	const size = 4
	parts := map[int]int{}
	for seed := range uint64(8) {
		for n := 1; ; n++ {
			injected := false
			enginetest.RunWith(t, enginetest.Config{Seed: seed<<32 + uint64(n)}, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(0))
				var batch []engine.Message
				sent := map[string]bool{}
				// Each spans more than a sector, so the disk may keep only some of them.
				for i := range size {
					payload := fmt.Sprintf("%d %02000d", i, i)
					sent[payload] = true
					batch = append(batch, engine.Message{Partition: engine.Pin(0), Payload: []byte(payload)})
				}
				l.Machine.ArmCrash(sim.PowerFailure, n)
				injected = l.Process.Call("produce", env.Forever, func() { require.NoError(t, l.Engine.ProduceBatch("t", batch)) }) != sim.Done
				if !injected {
					return
				}
				l.MustBoot()
				l.Sleep(time.Second)
				got := unsettled(l)
				for _, d := range got {
					require.True(t, sent[string(d.Payload)])
					delete(sent, string(d.Payload))
				}
				parts[len(got)]++
			})
			if !injected {
				break
			}
		}
	}
	require.True(t, parts[0] > 0 && parts[size] > 0 && len(parts) > 2, "%v", parts)
}

// LOG-01: a partition is one directory, which holds the only copy of a message outside the WAL.
func TestOneDirectoryForAPartition(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		for p := range int32(3) {
			l.Call(func(e *engine.Core) {
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(p), Payload: fmt.Appendf(nil, "message %d", p)}))
			})
		}
		l.Sleep(time.Second)
		require.Len(t, unsettled(l), 3)
		l.Close()
		root, err := disk.FS(l.Machine.Disk()).OpenRoot("data/topics", false)
		require.NoError(t, err)
		files := map[string]string{}
		readAll(t, root, "", files)
		for p := range 3 {
			var holders []string
			for name, content := range files {
				if strings.Contains(content, fmt.Sprintf("message %d", p)) {
					holders = append(holders, name)
				}
			}
			require.Equal(t, []string{fmt.Sprintf("/t/p%05d/%020d.log", p, 0)}, holders)
		}
	})
}

// readAll reads all files below a directory.
func readAll(t *testing.T, dir vfs.Dir, at string, files map[string]string) {
	infos, err := dir.List()
	require.NoError(t, err)
	for _, info := range infos {
		if info.Dir {
			sub, err := dir.OpenDir(info.Name)
			require.NoError(t, err)
			readAll(t, sub, at+"/"+info.Name, files)
			continue
		}
		f, err := dir.Open(info.Name)
		require.NoError(t, err)
		content := make([]byte, info.Size)
		_, err = f.ReadAt(content, 0)
		require.NoError(t, err)
		files[at+"/"+info.Name] = string(content)
	}
}

// FAIL-01, FAIL-02, DEL-04: a consumer that dies holding a lease does not affect other clients. Its
// message is redelivered after the visibility timeout, and not before.
func TestConsumerDies(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(2 * time.Second))
		l.Produce("t", "a")
		taken := l.World.Now()
		require.Equal(t, "a", string(l.MustConsume("t").Payload)) // and then disappears
		l.Produce("t", "b")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		again, err := l.Consume("t", 10*time.Second)
		require.NoError(t, err)
		require.Equal(t, "a", string(again.Payload))
		require.GreaterOrEqual(t, l.World.Now().Sub(taken), 2*time.Second)
		require.Less(t, l.World.Now().Sub(taken), 3100*time.Millisecond)
		require.NoError(t, l.Ack(again))
		require.Empty(t, unsettled(l))
	})
}

// FAIL-03, FAIL-04, DEL-04: a handler that exceeds the visibility timeout loses its message to
// another consumer, and its late ack fails. One that keeps extending its lease keeps the message.
func TestSlowHandler(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(2 * time.Second))
		l.Produce("t", "slow", "careful")
		slow, careful := l.MustConsume("t"), l.MustConsume("t")
		for range 6 {
			l.Sleep(1500 * time.Millisecond)
			l.Call(func(e *engine.Core) { require.NoError(t, e.Extend("t", careful.Handle)) })
		}
		other := next(l)
		require.Equal(t, slow.Offset, other.Offset)
		require.Empty(t, unsettled(l), "the extended lease is still held")
		require.ErrorIs(t, l.Ack(slow), engine.ErrLeaseGone)
		require.NoError(t, l.Ack(other))
		require.NoError(t, l.Ack(careful))
	})
}

// ORD-03, INV-34, DEL-05, Q-61: a message that expires or is nacked is redelivered after newer
// ones. After a nack it is available to any consumer immediately.
func TestRedeliveryReorders(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(2 * time.Second))
		l.Produce("t", "a", "b", "c")
		l.Sleep(100 * time.Millisecond)
		a := next(l)
		require.EqualValues(t, 1, next(l).Offset)
		l.Call(func(e *engine.Core) { require.NoError(t, e.Nack("t", a.Handle)) })
		require.EqualValues(t, 0, next(l).Offset, "after a newer one")
		require.NoError(t, l.Ack(next(l)))
		l.Sleep(2 * time.Second)
		require.EqualValues(t, 0, next(l).Offset, "after two newer ones")
	})
}

// ORD-04, INV-34, Q-60, CON-08: once the acked-ahead set fills up behind a stranded lease, the
// partition delivers nothing, not even new messages. A waiting consume returns at its deadline or
// when the lease expires, after which delivery resumes.
func TestStrandedLeaseReorders(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Visibility: 5 * time.Second, MaxAckedAhead: 2})
		l.Produce("t", "a", "b", "c", "d")
		taken := l.World.Now()
		hole := l.MustConsume("t")
		for range 2 {
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		asked := l.World.Now()
		_, err := l.Consume("t", 0)
		require.ErrorIs(t, err, engine.ErrEmpty)
		require.Less(t, l.World.Now().Sub(asked), 50*time.Millisecond, "CON-08: without a wait it is not held")
		asked = l.World.Now()
		_, err = l.Consume("t", time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		require.InDelta(t, 1, l.World.Now().Sub(asked).Seconds(), 0.1, "not at once")
		again, err := l.Consume("t", 10*time.Second)
		require.NoError(t, err)
		require.Equal(t, hole.Offset, again.Offset, "after newer ones")
		require.Less(t, l.World.Now().Sub(taken), 6100*time.Millisecond)
		require.NoError(t, l.Ack(again))
		require.Equal(t, "d", string(next(l).Payload))
	})
}

// ORD-05, INV-34, DEL-07, DEL-08: acks made just before a crash are lost, and their messages are
// redelivered after newer ones that were processed long before.
func TestCrashReorders(t *testing.T) {
	for name, crash := range crashes {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(time.Minute))
				l.Produce("t", "a", "b", "c")
				l.Sleep(100 * time.Millisecond)
				a, b := next(l), next(l)
				require.NoError(t, l.Ack(b))
				l.Sleep(1300 * time.Millisecond) // this ack is durable
				require.NoError(t, l.Ack(a))
				crash(l.Machine) // within a tick of the ack
				l.MustBoot()
				l.Sleep(100 * time.Millisecond)
				require.Equal(t, a.Offset, next(l).Offset, "after b, although its ack succeeded")
				require.EqualValues(t, 2, next(l).Offset)
				require.Empty(t, unsettled(l))
			})
		})
	}
}

// FAIL-14, INV-09: a shorter durability interval loses fewer acks in a power loss. With D = 10 ms,
// T is 10 ms too, and an ack is safe after about two intervals and a sync.
func TestShortDurabilityInterval(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{CommitInterval: 10 * time.Millisecond}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b", "c")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(300 * time.Millisecond) // the file is primed
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(50 * time.Millisecond)
		l.Machine.PowerLoss()
		require.NoError(t, l.Boot(o))
		require.EqualValues(t, 2, l.MustConsume("t").Offset)
	})
}

// PUMP-01, PUMP-02: one pump serves all topics. Neither a topic nor a parked consume starts a task.
func TestOnePump(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0)) // exclude any cost of the first topic
		const topics, consumers = 5, 20
		before := l.World.Stats().Tasks
		for i := range topics {
			l.CreateTopic(engine.TopicSpec{Name: fmt.Sprint("t", i), Partitions: 4})
		}
		require.EqualValues(t, topics, l.World.Stats().Tasks-before, "one task per call, started by the test")
		before = l.World.Stats().Tasks
		got := 0
		for i := range consumers {
			l.Process.Env().Go("consumer", func() {
				if _, err := l.Engine.Consume(&private.ConsumeRequest{Topic: fmt.Sprint("t", i%topics), Wait: engine.MaxWait}); err == nil {
					got++
				}
			})
		}
		l.Sleep(2 * time.Second)
		require.EqualValues(t, consumers, l.World.Stats().Tasks-before)
		for i := range topics {
			l.Produce(fmt.Sprint("t", i), "a", "b", "c", "d")
		}
		l.Sleep(2 * time.Second)
		require.Equal(t, consumers, got)
	})
}

// PUMP-26: a waiter that never collects its result is given one record, once, and the pump moves
// on.
func TestPumpNeverBlocksOnWaiter(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		dead := engine.NewWaiter(engine.AnyPartition)
		l.Call(func(e *engine.Core) {
			dead.Ready().Init(e.Env())
			require.True(t, e.TopicsByName()["t"].Waiting().Join(&dead.Entry, func() {}))
		})
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		l.Produce("t", "a", "b", "c")
		d, err := result()
		require.NoError(t, err)
		require.Equal(t, "b", string(d.Payload))
		require.Equal(t, "c", string(l.MustConsume("t").Payload))
		l.Call(func(e *engine.Core) { require.True(t, e.TopicsByName()["t"].Waiting().IsServed(&dead.Entry)) })
		require.Equal(t, "a", string(dead.Delivery().Payload))
	})
}

// PUMP-25: a busy topic does not use the pump. A consume that finds a record does not park, and
// commits without waiters notify nobody.
func TestBusyTopicsDoNotPump(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		const n = 50
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		l.Produce("t", "quiet")
		_, err := result()
		require.NoError(t, err)
		require.Positive(t, enginetest.Count[event.PumpPass](l), "a quiet one does")
		l.Events = nil
		for i := range n {
			l.Produce("t", fmt.Sprint(i))
		}
		l.Sleep(100 * time.Millisecond)
		for i := range n {
			l.Produce("t", fmt.Sprint(n+i))
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		require.Zero(t, enginetest.Count[event.PumpPass](l))
		require.Zero(t, enginetest.Count[event.WaiterJoined](l))
	})
}

// Q-23, LOG-13: the pump reads the records it delivers. If a read fails, the record is released,
// its waiter gets the error, and other waiters are unaffected.
func TestPumpCannotRead(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, MaxInFlight: 1})
		l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 1})
		for range 3 {
			l.Produce("t", strings.Repeat("x", 600_000)) // larger than a single read
			l.Sleep(time.Second)
		}
		l.Close()
		l.MustBoot() // nothing is cached
		require.NoError(t, l.Ack(l.MustConsume("t")))
		before := l.MustConsume("t")
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		var other *engine.Delivery
		served := l.Start(func(e *engine.Core) {
			var err error
			other, err = e.Consume(&private.ConsumeRequest{Topic: "u", Wait: 20 * time.Second})
			require.NoError(t, err)
		})
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		require.NoError(t, l.Ack(before)) // frees the cap: the pump takes the next one
		_, err := result()
		require.ErrorIs(t, err, syscall.EIO)
		require.Equal(t, 1, enginetest.Count[event.LeaseEnded](l))
		l.Produce("u", "other")
		served()
		require.Equal(t, "other", string(other.Payload))
		l.Machine.ClearFaults()
		require.EqualValues(t, 2, next(l).Offset, "it is not lost, and not skipped")
	})
}

// a corrupt offset above the frontier is skipped and counted again after a restart, because
// the counter counts skips rather than offsets.
func TestSkipsAreRecounted(t *testing.T) {
	dir := corruptMiddle(t, enginetest.PlainSpec(time.Minute))
	for range 2 {
		var skipped []int64
		e, err := engine.OpenCore(dir, engine.Options{Listener: func(v engine.Event) {
			if s, ok := v.(event.CorruptSkipped); ok {
				skipped = append(skipped, s.Offset)
			}
		}})
		require.NoError(t, err)
		for _, want := range []string{"message 0", "message 2"} { // neither is acked
			d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
			require.NoError(t, err)
			require.Equal(t, want, string(d.Payload))
		}
		require.NoError(t, e.Close())
		require.Equal(t, []int64{1}, skipped)
	}
}

// LOG-21, CON-13: a pass over many partitions resolves their logs under one lock.
func TestManyLogsAtOnce(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 8})
		require.Empty(t, unsettled(l)) // opens them all
		l.Call(func(e *engine.Core) {
			topic := e.TopicsByName()["t"]
			visits := 0
			err := topic.Pass(engine.AnyPartition, func(_ *partition.Partition, log *segment.Log) (bool, error) {
				visits++
				require.Equal(t, visits == 1, log == nil, "only the first is resolved by the visit")
				if visits == 2 {
					topic.LogsMu().Lock() // a second lookup would deadlock and fail the simulation
				}
				return false, nil
			})
			topic.LogsMu().Unlock()
			require.NoError(t, err)
			require.Equal(t, 8, visits)
		})
	})
}
