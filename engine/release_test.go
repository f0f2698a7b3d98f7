package engine

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/inflight"
	"narad/internal/dispatch"
	"narad/internal/metastore"
	"narad/internal/private"
	"narad/internal/record"
	"narad/internal/topicdir"
	"narad/segment"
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
				require.True(t, e.gate.close())
				e.wakeAllWaiters()
			}})
			require.ErrorIs(t, err, ErrClosed)
			require.Less(t, e.env.Now().Sub(start), time.Second)
		})
	})
}

// LOG-19: if a consume on a purged incarnation releases a lease in the successor's table, the
// successor's consumers are woken.
func TestSuccessorIsWoken(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "old")
		l.mustConsume("t")
		var old *partition
		var lease inflight.Lease
		l.call(func(e *core) {
			topic, err := e.topic("t")
			require.NoError(t, err)
			old = topic.partitions()[0]
			_, err = e.PurgeTopic("t")
			require.NoError(t, err)
			require.NoError(t, e.Produce(Message{Topic: "t", Partition: Pin(0), Payload: []byte("new")}))
			s, err := e.Stats("t")
			for ; s[0].HighWatermark == 0; s, err = e.Stats("t") {
				require.NoError(t, err)
				e.env.Sleep(time.Millisecond)
			}
			old.queue.mu.Lock()
			lease, _, _ = old.queue.table.Reserve(e.env.Now(), 1)
			old.queue.mu.Unlock()
		})
		_, result := l.waiting(AnyPartition, 20*time.Second)
		start := l.w.Now()
		l.call(func(*core) { old.release(lease, event.CauseReadFail) })
		d, err := result()
		require.NoError(t, err)
		require.Equal(t, "new", string(d.Payload))
		require.Less(t, l.w.Now().Sub(start), time.Second)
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

// closeLog makes every read of t's first partition find its log closed, for the next second.
func (l *lab) closeLog() {
	l.start(func(e *core) {
		log, err := l.first().open()
		require.NoError(l.t, err)
		require.NoError(l.t, log.Close())
		e.env.Sleep(time.Second)
		l.first().dropLog(log)
	})
	l.sleep(100 * time.Millisecond)
}

// LOG-13: a log may be closed under any number of attempts to read it. A call that may wait then
// waits, and the others give up.
func TestLogKeepsClosing(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.m.Hold = func(point string) time.Duration {
			if point == "engine: waiter popped, not served" {
				return 10 * time.Millisecond // lets time pass while the pump retries
			}
			return 0
		}
		l.mustBoot()
		l.topic(durableSpec)
		l.produce("t", "job")
		d := l.mustConsume("t")
		require.NoError(t, l.changeVisibility(d, 0))
		l.closeLog()
		require.ErrorIs(t, l.deleteMessage(d), errOutOfReach)
		l.call(func(e *core) {
			_, err := e.Replay("t", 0, 0)
			require.Error(t, err)
		})
		require.Equal(t, "job", string(l.mustConsume("t").Payload))
	})
}

// The same goes for the reads that refill a ledger.
func TestLogClosesUnderARefill(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.sleep(time.Second)
		l.call(func(e *core) {
			p := l.first()
			log, err := p.open()
			require.NoError(t, err)
			tracker := p.tracker()
			tracker.refilling.Lock() // keeps the record from the ledger until the log is closed
			_, err = log.Commit([]segment.Record{{Payload: []byte("a")}})
			require.NoError(t, errors.Join(err, log.Close()))
			tracker.refilling.Unlock()
			_, err = tracker.refillAhead(false)
			require.NoError(t, err)
			_, err = e.Consume(&private.ConsumeRequest{Topic: "t"})
			require.ErrorIs(t, err, ErrEmpty)
			p.dropLog(log)
		})
		l.mustConsume("t")
	})
}

// MOV-04: a manifest describes an open log, even if that was closed while the lease table was read.
func TestManifestReopensTheLog(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a")
		l.sleep(time.Second)
		l.m.Hold = func(point string) time.Duration {
			if point != "engine: consumer state read, lease table not stored" {
				return 0
			}
			l.start(func(*core) { l.first().dropLog(l.first().log) })
			return time.Second
		}
		l.call(func(e *core) {
			p := l.first()
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: p.topic.info.ID, Epoch: p.epoch}
			m, _, err := e.Manifest(at)
			require.NoError(t, err)
			require.EqualValues(t, 1, m.End)
		})
	})
}

// LOG-25: a log is reopened under its lease table, whose files are the committer's, and needs no
// cursors unless it has children. A late report of the former log's failure leaves it open.
func TestReopenedLogIsLeftAlone(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a", "b")
		l.mustConsume("t")
		failed := l.first().log
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool {
			return strings.Contains(path, "/consumer.") || strings.Contains(path, topicdir.CursorsName)
		}})
		l.call(func(e *core) {
			l.first().dropLog(failed)
			_, err := e.Replay("t", 0, 0)
			require.NoError(t, err)
			l.first().dropLog(failed)
		})
		require.True(t, l.first().view().Open)
	})
}
