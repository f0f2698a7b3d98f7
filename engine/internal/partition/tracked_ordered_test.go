package partition_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env/vfs"
	"narad/internal/testutil/testsize"
	"narad/sim"
)

// ORD-12, ORD-13
func TestKeysTakeTurns(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "dead", Partitions: 1, Ordered: true})
		spec := orderedSpec
		spec.MaxDeliveries, spec.DeadLetterTopic = 5, "dead"
		l.topic(spec)
		l.send(keyed("a1", "a2", "b1", "a3", "a4")...)
		ds := l.requireTurns("a1", "b1")

		l.close()
		l.mustBoot()
		l.requireTurns()
		start := l.w.Now()
		l.apply(ds[0], private.Action{Op: private.OpNackAfter, For: 5 * time.Second})
		again := l.consumeAfter(start, 5*time.Second)
		require.Equal(t, "a1", string(again.Payload))
		require.NoError(t, l.ack(ds[1]))

		// An ack, a dead letter and a deletion each wake a waiting consumer at once.
		d := again
		for i, settle := range []func(){
			func() { require.NoError(t, l.ack(d)) },
			func() { l.apply(d, private.Action{Op: private.OpReject}) },
			func() { require.NoError(t, l.deleteMessage(d)) },
		} {
			_, result := l.waiting(engine.AnyPartition, 10*time.Second)
			start = l.w.Now()
			settle()
			next, err := result()
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint("a", i+2), string(next.Payload))
			require.Less(t, l.since(start), time.Second)
			d = next
		}

		// A redrive goes to the end of the key's queue.
		l.send(keyed("a5")...)
		_, err := l.redrive(engine.RedriveRequest{Topic: "dead"})
		require.NoError(t, err)
		require.NoError(t, l.ack(d))
		require.NoError(t, l.ack(l.requireTurns("a5")[0]))
		l.requireTurns("a2")
	})
}

// ORD-12, ORD-13
func TestSuccessorsDoNotHoldBackTheFirstMessage(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(orderedSpec)
		successors := func() *private.ConsumeRequest { return &private.ConsumeRequest{Successors: true} }
		l.send(keyed("a1", "b1")...)
		l.sleep(time.Second)
		l.send(keyed("a2", "a3", "a4")...) // the intake has not reached these
		ds := l.requireBatch(successors(), "a1", "a2", "a3", "a4", "b1")
		l.send(keyed("a5")...)

		require.NoError(t, l.deleteMessage(ds[1]))
		require.NoError(t, l.changeVisibility(ds[2], 0))
		l.requireBatch(successors())
		require.NoError(t, l.deleteMessage(ds[2])) // although it is held

		require.NoError(t, l.changeVisibility(ds[0], 0))
		again := l.requireBatch(successors(), "a1")
		require.NoError(t, l.changeVisibility(again[0], 0))
		l.close()
		l.mustBoot()
		again = l.requireBatch(successors(), "a1")
		require.NoError(t, l.deleteMessage(again[0]))
		l.requireBatch(successors()) // a4 is still leased

		require.NoError(t, l.changeVisibility(ds[3], 0))
		l.requireBatch(successors(), "a4", "a5")
	})
}

// ORD-12: a message whose predecessor's lease has expired during the read is not returned either.
func TestSuccessorDoesNotOutliveItsPredecessor(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(orderedSpec)
		l.send(keyed("a1", "a2")...)
		reads := 0
		l.requireBatch(&private.ConsumeRequest{Successors: true, Holding: func(int) {
			if reads++; reads <= 2 {
				envOf(l.engine).Sleep(20 * time.Second)
			}
		}}, "a1")
	})
}

// ORD-15
func TestStuckKeyDelaysNoOther(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it sends 120,000 messages
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(orderedSpec)
		backlog := make([]engine.Message, engine.MaxProduceBatch)
		for i := range backlog {
			backlog[i] = keyed("a")[0]
		}
		send := func(batches int) {
			for range batches {
				l.send(backlog...)
			}
		}
		blockers := func() (b []private.Blocker) {
			l.call(func(e *core) { b = e.Blockers("t", 0) })
			return b
		}
		l.send(keyed("a")...)
		stuck := l.requireBatch(&private.ConsumeRequest{Visibility: time.Hour}, "a")[0]
		send(120)
		l.send(keyed("b")...)
		other := l.mustConsume("t")
		require.Equal(t, "b", string(other.Payload))
		require.NoError(t, l.ack(other))
		require.Equal(t, []private.Blocker{{Key: "a", Behind: 120_000}}, blockers())
		l.sleep(time.Minute)
		require.GreaterOrEqual(t, l.first().View().OverdueMs, time.Minute.Milliseconds())

		l.close()
		l.mustBoot()
		l.send(keyed("c")...)
		require.NoError(t, l.ack(l.requireTurns("c")[0]))

		// Beyond the limit the key is named.
		send(12)
		l.send(keyed("d")...)
		l.requireEmpty("t", 5*time.Second)
		require.True(t, blockers()[0].BlocksOthers)
		require.Equal(t, "lookahead", l.first().View().AtLimit)
		require.InDelta(t, ledger.MaxOrdered, blockers()[0].Behind, 256)
		require.NoError(t, l.ack(stuck))
		l.requireTurns("a")
	})
}

// ORD-16
func TestUnreadablePartitionRefusesOrderedProduces(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(orderedSpec)
		l.send(keyed("a1")...)
		l.close()
		l.failReads(".log")
		l.mustBoot()
		l.call(func(e *core) {
			err := e.ProduceBatch("t", keyed("a2"))
			require.ErrorIs(t, err, engine.ErrUnavailable)
			require.NotErrorIs(t, err, engine.ErrOutcomeUnknown)
		})
		l.m.SetFaults(sim.FaultPlan{})
		l.sleep(5 * time.Second)
		l.send(keyed("a3")...)
		l.requireBatch(&private.ConsumeRequest{Successors: true}, "a1", "a3")
	})
}

// ORD-17
func TestKeyGoesOnAfterACorruptRecord(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(orderedSpec)
		for _, m := range keyed("a1", "a2", "a3", "a4 is damaged", "a5") {
			l.send(m)
		}
		l.close()
		l.editPartition(func(dir vfs.Dir) error {
			name := l.logs(dir)[0]
			b, err := vfs.ReadFile(dir, name, mib)
			require.NoError(t, err)
			b[bytes.Index(b, []byte("damaged"))]++
			return vfs.ReplaceFile(dir, name, b)
		})
		require.NoError(t, l.boot(tiny))
		for _, want := range []string{"a1", "a2", "a3", "a5"} {
			d := l.requireTurns(want)[0]
			l.requireTurns()
			require.NoError(t, l.ack(d))
		}
		require.Equal(t, 1, count[event.CorruptSkipped](l))
	})
}

// A run of bad jobs must not hold up its key for a tick each.
func TestDeadLettersOfAKeyDoNotWaitForTheTimer(t *testing.T) {
	for _, fail := range []func(*lab, *engine.Delivery){
		func(l *lab, d *engine.Delivery) { l.apply(d, private.Action{Op: private.OpNack}) },
		func(l *lab, d *engine.Delivery) { l.apply(d, private.Action{Op: private.OpNackAfter}) },
		func(l *lab, d *engine.Delivery) { l.apply(d, private.Action{Op: private.OpReject}) },
		func(l *lab, d *engine.Delivery) { require.NoError(t, l.changeVisibility(d, 0)) },
	} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.m.SetLatency(sim.Latency{})
			l.topic(engine.TopicSpec{Name: "dead", Partitions: 1})
			spec := orderedSpec
			spec.MaxDeliveries, spec.DeadLetterTopic = 1, "dead"
			l.topic(spec)
			jobs := []string{"a1", "a2", "a3", "a4"}
			l.send(keyed(jobs...)...)

			start := l.w.Now()
			for _, job := range jobs {
				fail(l, l.requireBatch(&private.ConsumeRequest{Wait: time.Second}, job)[0])
			}
			require.Less(t, l.since(start), partition.TimerInterval)
		})
	}
}
