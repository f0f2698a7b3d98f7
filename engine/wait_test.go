package engine_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/waitqueue"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/enginetest"
)

// PUMP-05, PUMP-06: a parked consumer is woken by a commit.
func TestWokenByCommit(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		_, result := l.StartConsume(engine.AnyPartition, 10*time.Second)
		start := l.World.Now()
		l.Produce("t", "a")
		d, err := result()
		require.NoError(t, err)
		require.Equal(t, "a", string(d.Payload))
		require.Less(t, l.World.Now().Sub(start), time.Second)
	})
}

// INF-19, PUMP-24: a nack wakes a parked consumer at once.
func TestWokenByNack(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		d := l.MustConsume("t")
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		start := l.World.Now()
		l.Call(func(e *engine.Core) { require.NoError(t, e.Nack("t", d.Handle)) })
		again, err := result()
		require.NoError(t, err)
		require.Equal(t, d.Offset, again.Offset)
		require.NotEqual(t, d.Handle, again.Handle)
		require.Less(t, l.World.Now().Sub(start), time.Second)
	})
}

// INV-17: so does a message that is given back before any consumer has seen it.
func TestWokenByRelease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		d := l.MustConsume("t")
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		start := l.World.Now()
		l.Call(func(e *engine.Core) {
			topic, err := e.FindTopic("t")
			require.NoError(t, err)
			topic.Release(d, event.CauseCut)
		})
		again, err := result()
		require.NoError(t, err)
		require.Equal(t, d.Offset, again.Offset)
		require.Less(t, l.World.Now().Sub(start), 100*time.Millisecond)
	})
}

// INF-21, PUMP-24, TIM-02, DEL-04, FAIL-02, FAIL-03: an expiry wakes a parked consumer within the
// purge cadence, and no earlier than the visibility timeout.
func TestWokenByExpiry(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(2 * time.Second))
		l.Produce("t", "a")
		d := l.MustConsume("t")
		leased := l.World.Now()
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		again, err := result()
		require.NoError(t, err)
		require.Equal(t, d.Offset, again.Offset)
		require.GreaterOrEqual(t, l.World.Now().Sub(leased), 2*time.Second-10*time.Millisecond)
		require.Less(t, l.World.Now().Sub(leased), 3100*time.Millisecond)
		require.ErrorIs(t, l.Ack(d), engine.ErrLeaseGone, "INF-13")
		require.NoError(t, l.Ack(again))
	})
}

// API-02: at the cap a consumer waits, and an ack that frees a slot wakes it.
func TestWokenByAckAtTheCap(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, MaxInFlight: 1})
		l.Produce("t", "a", "b")
		a := l.MustConsume("t")
		_, err := l.Consume("t", 0)
		require.ErrorIs(t, err, engine.ErrEmpty)
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		require.NoError(t, l.Ack(a))
		b, err := result()
		require.NoError(t, err)
		require.Equal(t, "b", string(b.Payload))
	})
}

// PUMP-22, API-02: a wait that times out returns ErrEmpty at its deadline.
func TestWaitEnds(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		start := l.World.Now()
		_, err := l.Consume("t", 2*time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		ended := &private.ConsumeRequest{Wait: 10 * time.Second}
		ended.EndWait()
		_, err = l.ConsumeBatch(ended, 1)
		require.ErrorIs(t, err, engine.ErrEmpty)
		require.InDelta(t, 2, l.World.Now().Sub(start).Seconds(), 0.1)
		l.Produce("t", "a") // the wait left no reservation behind
		require.Equal(t, "a", string(l.MustConsume("t").Payload))
	})
}

// PUMP-23, INF-37: a cancelled request returns immediately and holds no lease.
func TestCancel(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		req, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		l.Call(func(*engine.Core) { req.Cancel(); req.Cancel() })
		_, err := result()
		require.ErrorIs(t, err, private.ErrCancelled)
		l.Produce("t", "a")
		require.Equal(t, "a", string(l.MustConsume("t").Payload))
	})
}

// INF-37, PUMP-11: a record handed to a cancelled request is released immediately, whichever
// happens first.
func TestCancelMeetsHandOver(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.World.Linger("engine: reserved, not read", time.Millisecond) // the read itself takes no time
		for range 4000 {
			req, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
			l.Start(func(*engine.Core) {
				l.Sleep(l.World.Duration(0, 4*time.Millisecond)) // about what a commit takes
				req.Cancel()
			})
			l.Produce("t", "a")
			d, err := result()
			if err != nil {
				require.ErrorIs(t, err, private.ErrCancelled)
				d = l.MustConsume("t") // long before any visibility timeout
			}
			require.NoError(t, l.Ack(d))
		}
		require.Positive(t, enginetest.Count[event.LeaseEnded](l), "no cancel ever met a hand-over: the test proves nothing")
	})
}

// PUMP-16, PUMP-03: parked consumers are served in arrival order, one record each.
func TestWaitersAreServedInOrder(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		var errs []func() (*engine.Delivery, error)
		for range 5 {
			_, a := l.StartConsume(engine.AnyPartition, 20*time.Second)
			errs = append(errs, a)
		}
		for i := range 5 {
			l.Produce("t", "a")
			d, err := errs[i]()
			require.NoError(t, err)
			require.EqualValues(t, i, d.Offset)
		}
		require.Equal(t, 5, enginetest.Count[event.Leased](l), "one reservation for each record")
	})
}

// PUMP-14, PUMP-17: a consumer pinned to an empty partition blocks no others.
func TestPinnedWaiterDoesNotBlockOthers(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		_, pinned := l.StartConsume(1, 5*time.Second)
		_, free := l.StartConsume(engine.AnyPartition, 5*time.Second)
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("zero")}))
		})
		d, err := free()
		require.NoError(t, err)
		require.Equal(t, "zero", string(d.Payload))
		_, err = pinned()
		require.ErrorIs(t, err, engine.ErrEmpty)
	})
}

// PUMP-18: a pinned waiter is served before a shared one.
func TestPinnedWaitersComeFirst(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		_, free := l.StartConsume(engine.AnyPartition, 5*time.Second)
		_, pinned := l.StartConsume(1, 5*time.Second)
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(1), Payload: []byte("one")}))
		})
		_, err := pinned()
		require.NoError(t, err)
		_, err = free()
		require.ErrorIs(t, err, engine.ErrEmpty)
	})
}

// Close fails parked consumers instead of waiting for them.
func TestCloseFailsWaiters(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		start := l.World.Now()
		l.Close()
		_, err := result()
		require.ErrorIs(t, err, engine.ErrClosed)
		require.Less(t, l.World.Now().Sub(start), time.Second)
	})
}

// PUMP-05, PUMP-07, Q-24: whatever ends a wait also does so while the request is not in the queue.
func TestWaitEndsWhileOutOfTheQueue(t *testing.T) {
	const hold, joining = 300 * time.Millisecond, "engine: found nothing, not parked"
	type request = private.ConsumeRequest
	message := engine.Message{Topic: "t", Payload: []byte("a")}
	const popped = "engine: waiter popped, not served"
	const scanned = "engine: scanned for a waiter, not answered"
	for _, c := range []struct {
		point string
		alone bool
	}{{joining, true}, {popped, true}, {scanned, true}, {scanned, false}} {
		point := c.point
		for want, end := range map[error]func(*engine.Core, *request) error{
			nil:                     func(e *engine.Core, _ *request) error { return e.Produce(message) },
			engine.ErrEmpty:         func(_ *engine.Core, r *request) error { r.EndWait(); return nil },
			engine.ErrClosed:        func(e *engine.Core, _ *request) error { return e.Close() },
			engine.ErrTopicNotFound: func(e *engine.Core, _ *request) error { return e.DeleteTopic("t") },
		} {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(0))
				l.RequireEmpty("t", 0)
				if point == joining {
					l.HoldNextAt(point, hold)
				}
				r, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
				if point != joining {
					l.HoldNextAt(point, hold)
				}
				start := l.World.Now()
				if c.alone {
					l.Call(func(*engine.Core) { l.Engine.TopicsByName()["t"].Notify() })
					l.Sleep(time.Millisecond)
				} else {
					l.RequireEmpty("t", time.Millisecond) // starts a pass, and empties the queue
				}
				require.Nil(t, l.Machine.Hold)
				ended := l.Start(func(e *engine.Core) { require.NoError(t, end(e, r)) })
				_, err := result()
				require.ErrorIs(t, err, want, point)
				require.Less(t, l.Since(start), hold+100*time.Millisecond, "%s: %v", point, want)
				ended()
			})
		}
	}
}

// PUMP-08, PUMP-09, PERF-14: notifying a topic without waiters does not allocate.
func TestNotifyAllocatesNothing(t *testing.T) {
	e := enginetest.OpenReal(t, t.TempDir())
	defer e.Close()
	_, err := e.CreateTopic(enginetest.PlainSpec(0))
	require.NoError(t, err)
	topic, err := e.FindTopic("t")
	require.NoError(t, err)
	require.Zero(t, testing.AllocsPerRun(1000, topic.Notify))
}

// CON-15, LOG-17: a parked consumer survives its partition's log being closed and reopened.
func TestWaiterOutlivesAReopenedLog(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		l.Machine.ArmFault(sim.SyncLost, sim.OpSync, "data/topics/t/p00000/00000000000000000000.log", 1)
		l.Produce("t", "a")
		d, err := result()
		require.NoError(t, err)
		require.Equal(t, "a", string(d.Payload))
		require.Positive(t, enginetest.Count[dispatch.DispatchFailed](l), "the log was never closed: the test proves nothing")
	})
}

// CON-19: a message whose lease expires during the hand-over is not returned, and the request keeps
// waiting.
func TestExpiredLeaseIsNotDelivered(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		l.Call(func(e *engine.Core) {
			topic, err := e.FindTopic("t")
			require.NoError(t, err)
			w := engine.NewWaiter(engine.AnyPartition)
			w.Ready().Init(e.Env())
			require.True(t, topic.Waiting().Join(&w.Entry, func() {}))
			require.Same(t, &w.Entry, topic.Waiting().Pop(engine.AnyPartition))
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("a")}))
			e.Env().Sleep(200 * time.Millisecond)
			d, err := topic.Try(engine.AnyPartition, event.HandoutPump)
			require.NoError(t, err)
			require.True(t, topic.Respond(w, d, nil))
			e.Env().Sleep(2 * time.Second)
			_, err = topic.Served(w)
			require.ErrorIs(t, err, partition.ErrLeaseExpired)
		})
	})
}

// PUMP-07: if the only queued waiter leaves while the pump holds another, the wake-up dropped in
// the meantime is recovered.
func TestPutBackSeesTheMissedWakeUp(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			topic, err := e.FindTopic("t")
			require.NoError(t, err)
			a, b := engine.NewWaiter(engine.AnyPartition), engine.NewWaiter(engine.AnyPartition)
			for _, w := range []*engine.Waiter{a, b} {
				w.Ready().Init(e.Env())
				require.True(t, topic.Waiting().Join(&w.Entry, func() {}))
			}
			require.Same(t, &a.Entry, topic.Waiting().Pop(engine.AnyPartition))
			require.True(t, topic.Waiting().Leave(&b.Entry, func() {}))
			require.False(t, topic.Waiting().Present(), "notify now drops further signals")
			back, missed := topic.Waiting().PutBack(&a.Entry)
			require.True(t, back)
			require.True(t, missed)
			require.True(t, topic.Waiting().Present())
			require.Same(t, &a.Entry, topic.Waiting().Pop(engine.AnyPartition))
			back, missed = topic.Waiting().PutBack(&a.Entry)
			require.True(t, back)
			require.False(t, missed)
		})
	})
}

// PUMP-12, PERF-01, CON-03: ten thousand parked consumers cost nothing while nothing happens.
func TestParkedConsumersCostNothing(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	steps := func(parked int) (idle int64) {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 4})
			for i := range parked {
				partition := engine.AnyPartition
				if i%3 == 0 {
					partition = int32(i % 4)
				}
				l.Process.Env().Go("parked", func() {
					l.Engine.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(partition), Wait: engine.MaxWait})
				})
			}
			l.Sleep(5 * time.Second)
			before := l.World.Steps()
			l.Sleep(10 * time.Second)
			idle = l.World.Steps() - before
		})
		return idle
	}
	require.Equal(t, steps(0), steps(10_000))
}

// PUMP-03, PUMP-04, PUMP-15: a commit of one record costs two reservations at most,
// however many consumers are parked.
func TestCommitCostIsProportionalToDeliveries(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		for range 1000 {
			l.Process.Env().Go("parked", func() {
				l.Engine.Consume(&private.ConsumeRequest{Topic: "t", Wait: engine.MaxWait})
			})
		}
		l.Sleep(time.Second)
		l.Events = nil
		l.Produce("t", "a")
		l.Sleep(time.Second)
		require.Equal(t, 1, enginetest.Count[event.Leased](l))
		require.Equal(t, 1, enginetest.Count[event.WaiterServed](l))
		require.LessOrEqual(t, enginetest.Count[event.PumpPass](l), 2)
		require.LessOrEqual(t, enginetest.Count[event.PumpPutBack](l), 2)
	})
}

// Waiting is called only by a consume that finds nothing, before it waits.
func TestWaiting(t *testing.T) {
	e, err := engine.OpenCore(t.TempDir(), engine.Options{})
	require.NoError(t, err)
	defer e.Close()
	_, err = e.CreateTopic(engine.TopicSpec{Name: "orders"})
	require.NoError(t, err)
	for _, count := range []int{0, 2} {
		calls := 0
		consume := func(wait time.Duration, then func(*private.ConsumeRequest)) error {
			r := &private.ConsumeRequest{Topic: "orders", Wait: wait}
			r.Waiting = func() { calls++; then(r) }
			if count == 0 {
				_, err := e.Consume(r)
				return err
			}
			_, err := e.ConsumeBatch(r, count, nil)
			return err
		}
		nothing := func(*private.ConsumeRequest) {}
		require.ErrorIs(t, consume(0, nothing), engine.ErrEmpty)
		require.Zero(t, calls, "it does not wait")
		require.ErrorIs(t, consume(time.Minute, (*private.ConsumeRequest).Cancel), private.ErrCancelled)
		require.Equal(t, 1, calls, "a cancellation from within is not lost")
		require.NoError(t, e.Produce(engine.Message{Topic: "orders", Partition: engine.Pin(0), Payload: []byte("x")}))
		require.Eventually(t, func() bool {
			v, err := e.Describe("orders")
			return err == nil && v.Partitions[0].HighWatermark > v.Partitions[0].Committed+1+int64(v.Partitions[0].Leases)
		},
			20*time.Second, time.Millisecond)
		require.NoError(t, consume(time.Minute, nothing))
		require.Equal(t, 1, calls, "a message was there")
	}
}

// addToken registers another node's token for t. The hold that it gets is never claimed.
func addToken(l *enginetest.Lab) (q *waitqueue.Queue) {
	l.Call(func(e *engine.Core) {
		q, _, _ = e.WaitQueue("t")
		require.True(l.T, q.Register("other", time.Minute, func(*waitqueue.Hold) {}))
	})
	return q
}

// TOK-05: a hold keeps one message from the shared queue, and none from a pinned request.
func TestHoldKeepsOnlyItsShare(t *testing.T) {
	for partition, messages := range map[int32]int{0: 1, engine.AnyPartition: 2} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			q := addToken(l)
			l.Produce("t", "promised")
			l.Sleep(100 * time.Millisecond)
			_, result := l.StartConsume(0, time.Second)
			_, err := result()
			require.NoError(t, err)

			_, result = l.StartConsume(partition, 5*time.Second)
			require.Equal(t, 1, q.Holds())
			l.ProduceBatch(enginetest.Delayed(messages, 0)...)
			_, err = result()
			require.NoError(t, err)
		})
	}
}

// the pump does not reach a request behind a token, so it must notice the Close by itself.
func TestCloseEndsAWaitThatJoinsBehindAToken(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		addToken(l)
		l.HoldNextAt("engine: found nothing, not parked", 300*time.Millisecond)
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		start := l.World.Now()
		closed := l.Start(func(e *engine.Core) { require.NoError(t, e.Close()) })
		_, err := result()
		require.ErrorIs(t, err, engine.ErrClosed)
		require.Less(t, l.Since(start), time.Second)
		closed()
	})
}

// A deletion wakes the queue, which lacks the request that the pump is serving. On a node without
// an open log, nothing else would bring the pump back to it.
func TestDeletionEndsTheWaitOfAPoppedRequest(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		n := s.Trio.Nodes[(slices.Index(s.Trio.Nodes, s.Peer)+2)%3]
		n.HoldNextAt("engine: scanned for a waiter, not answered", time.Second)
		_, result := n.StartConsume(engine.AnyPartition, 20*time.Second)
		require.Nil(t, n.Machine.Hold, "the pump holds the request")
		start := n.World.Now()
		s.DeleteTopic("t")
		_, err := result()
		require.ErrorIs(t, err, engine.ErrTopicNotFound)
		require.Less(t, n.Since(start), 2*time.Second)
	})
}

// A wait ends with its time or its topic even while the pump is stuck, and is then not requeued.
func TestWaitEndsWithoutThePump(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 1})
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		l.HoldNextAt("engine: waiter popped, not served", 10*time.Second)
		l.RequireEmpty("u", time.Second)
		l.Events = nil
		start := l.World.Now()
		l.DeleteTopic("t")
		_, err := result()
		require.ErrorIs(t, err, engine.ErrTopicNotFound)
		require.Less(t, l.Since(start), time.Second)
		l.Sleep(10 * time.Second)
		require.Zero(t, enginetest.Count[event.PumpPutBack](l))
	})
}
