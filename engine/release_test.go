package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/enginetest"
)

// A hung commit loses its slot once, and the slot count is exact when it finally ends (WAL-19).
func TestHungCommitReturnsItsSlot(t *testing.T) {
	latency := sim.DefaultLatency()
	latency.Stalls, latency.Stall = 0, sim.Range{Min: 4 * time.Second, Max: 4 * time.Second}
	enginetest.RunWith(t, enginetest.Config{Seed: 1, Machine: sim.MachineConfig{Latency: latency}}, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		sendTo(l, 0, 1)
		l.Sleep(time.Second)
		l.Machine.ArmFault(sim.Stall, sim.OpSync, "data/topics/t/p00000/00000000000000000000.log", 1)
		sendTo(l, 0, 10)
		l.Sleep(2 * time.Second)
		require.Equal(t, 1, enginetest.Count[dispatch.DestinationHung](l))
		require.Zero(t, l.Engine.Dispatcher().State().Running, "while it hangs")
		l.Sleep(5 * time.Second)
		require.Len(t, dispatchedTo(l, 0), 11)
		require.Zero(t, l.Engine.Dispatcher().State().Running, "when it has ended")
	})
}

// Once unroutable records become routable, later records are no longer held.
func TestHeldKeysAreReleased(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		l.Call(func(e *engine.Core) {
			info, err := e.Topic("t")
			require.NoError(t, err)
			_, err = e.WAL().Append(record.AppendProduce(nil, record.Produce{Topic: "t", Incarnation: info.ID, Partition: 2, Payload: []byte("early")}))
			require.NoError(t, err)
			l.Sleep(100 * time.Millisecond)
			three := 3
			_, err = e.AlterTopic("t", engine.TopicPatch{Partitions: &three})
			require.NoError(t, err)
		})
		l.Sleep(3 * time.Second)
		require.Len(t, dispatchedTo(l, 2), 1)
		sendTo(l, 2, 1)
		l.Sleep(walRetry / 2)
		require.Len(t, dispatchedTo(l, 2), 2)
		require.Zero(t, l.Engine.Dispatcher().State().Unplaced)
	})
}

// LOG-17: a waiter that hit a transient error is retried even if nothing wakes the pump.
func TestWaiterRetriedAfterTransientError(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			topic, err := e.FindTopic("t")
			require.NoError(t, err)
			for _, again := range []bool{false, true} {
				w, other := engine.NewWaiter(engine.AnyPartition), engine.NewWaiter(engine.AnyPartition)
				for _, w := range []*engine.Waiter{w, other} { // the other keeps the flag up
					w.Ready().Init(e.Env())
					require.True(t, topic.Waiting().Join(&w.Entry, func() {}))
				}
				require.Same(t, &w.Entry, topic.Waiting().Pop(engine.AnyPartition))
				topic.PutBack(w, again)
				require.Equal(t, again, e.Pump().Backlog() > 0)
				require.True(t, topic.Waiting().Leave(&w.Entry, func() {}))
				require.True(t, topic.Waiting().Leave(&other.Entry, func() {}))
			}
		})
	})
}

// INF-37: a request cancelled before it joins the queue does not wait.
func TestCancelledBeforeItWaits(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			req := &private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second}
			req.Cancel()
			start := e.Env().Now()
			_, err := e.Consume(req)
			require.ErrorIs(t, err, private.ErrCancelled)
			require.Less(t, e.Env().Now().Sub(start), time.Second)
		})
	})
}

// A request that is about to wait does not block Close.
func TestClosedBeforeItWaits(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			start := e.Env().Now()
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second, Waiting: func() {
				require.True(t, e.Gate().Close())
				e.WakeAllWaiters()
			}})
			require.ErrorIs(t, err, engine.ErrClosed)
			require.Less(t, e.Env().Now().Sub(start), time.Second)
		})
	})
}

// A waiter that the pump has served by the time it gives up takes the result, which holds a lease.
func TestServedWhileGivingUp(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		d := l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			topic, w := e.TopicsByName()["t"], engine.NewWaiter(engine.AnyPartition)
			w.Ready().Init(e.Env())
			require.True(t, topic.Waiting().Join(&w.Entry, func() {}))
			require.Same(t, &w.Entry, topic.Waiting().Pop(engine.AnyPartition))
			require.True(t, topic.Respond(w, d, nil))
			got, _ := topic.GiveUp(w, engine.ErrEmpty)
			require.Same(t, d, got)
		})
	})
}
