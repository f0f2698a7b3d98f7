package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/internal/record"
	"narad/sim"
)

// A hung commit loses its slot once, and the slot count is exact when it finally ends (WAL-19).
func TestHungCommitReturnsItsSlot(t *testing.T) {
	latency := sim.DefaultLatency()
	latency.Stalls, latency.Stall = 0, sim.Range{Min: 4 * time.Second, Max: 4 * time.Second}
	inWorldWith(t, sim.MachineConfig{Latency: latency}, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 2})
		l.sendTo(0, 1)
		l.sleep(time.Second)
		l.m.ArmFault(sim.Stall, sim.OpSync, "data/topics/t/p00000/00000000000000000000.log", 1)
		l.sendTo(0, 10)
		l.sleep(2 * time.Second)
		require.Equal(t, 1, count[dispatch.DestinationHung](l))
		require.Zero(t, l.engine.dispatcher.State().Running, "while it hangs")
		l.sleep(5 * time.Second)
		require.Len(t, l.dispatchedTo(0), 11)
		require.Zero(t, l.engine.dispatcher.State().Running, "when it has ended")
	})
}

// Once unroutable records become routable, later records are no longer held.
func TestHeldKeysAreReleased(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 2})
		l.call(func(e *core) {
			info, err := e.Topic("t")
			require.NoError(t, err)
			_, err = e.wal.Append(record.AppendProduce(nil, record.Produce{Topic: "t", Incarnation: info.ID, Partition: 2, Payload: []byte("early")}))
			require.NoError(t, err)
			l.sleep(100 * time.Millisecond)
			three := 3
			_, err = e.AlterTopic("t", TopicPatch{Partitions: &three})
			require.NoError(t, err)
		})
		l.sleep(3 * time.Second)
		require.Len(t, l.dispatchedTo(2), 1)
		l.sendTo(2, 1)
		l.sleep(walRetry / 2)
		require.Len(t, l.dispatchedTo(2), 2)
		require.Zero(t, l.engine.dispatcher.State().Unplaced)
	})
}

// LOG-17: a waiter that hit a transient error is retried even if nothing wakes the pump.
func TestWaiterRetriedAfterTransientError(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.call(func(e *core) {
			topic, err := e.topic("t")
			require.NoError(t, err)
			for _, again := range []bool{false, true} {
				w, other := newWaiter(AnyPartition), newWaiter(AnyPartition)
				for _, w := range []*waiter{w, other} { // the other keeps the flag up
					w.ready.Init(e.env)
					require.True(t, topic.waiting.Join(&w.Entry, func() {}))
				}
				require.Same(t, &w.Entry, topic.waiting.Pop(AnyPartition))
				topic.putBack(w, again)
				require.Equal(t, again, e.pump.Backlog() > 0)
				require.True(t, topic.waiting.Leave(&w.Entry, func() {}))
				require.True(t, topic.waiting.Leave(&other.Entry, func() {}))
			}
		})
	})
}

// INF-37: a request cancelled before it joins the queue does not wait.
func TestCancelledBeforeItWaits(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.call(func(e *core) {
			req := &private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second}
			req.Cancel()
			start := e.env.Now()
			_, err := e.Consume(req)
			require.ErrorIs(t, err, private.ErrCancelled)
			require.Less(t, e.env.Now().Sub(start), time.Second)
		})
	})
}

// A request that is about to wait does not block Close.
func TestClosedBeforeItWaits(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.call(func(e *core) {
			start := e.env.Now()
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second, Waiting: func() {
				require.True(t, e.gate.Close())
				e.wakeAllWaiters()
			}})
			require.ErrorIs(t, err, ErrClosed)
			require.Less(t, e.env.Now().Sub(start), time.Second)
		})
	})
}

// A waiter that the pump has served by the time it gives up takes the result, which holds a lease.
func TestServedWhileGivingUp(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a")
		d := l.mustConsume("t")
		l.call(func(e *core) {
			topic, w := e.topics["t"], newWaiter(AnyPartition)
			w.ready.Init(e.env)
			require.True(t, topic.waiting.Join(&w.Entry, func() {}))
			require.Same(t, &w.Entry, topic.waiting.Pop(AnyPartition))
			require.True(t, topic.respond(w, d, nil))
			got, _ := topic.giveUp(w, ErrEmpty)
			require.Same(t, d, got)
		})
	})
}
