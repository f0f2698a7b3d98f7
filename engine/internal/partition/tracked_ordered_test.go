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
	"narad/sim/enginetest"
)

// ORD-12, ORD-13
func TestKeysTakeTurns(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1, Ordered: true})
		spec := enginetest.OrderedSpec
		spec.MaxDeliveries, spec.DeadLetterTopic = 5, "dead"
		l.CreateTopic(spec)
		l.ProduceBatch(enginetest.Keyed("a1", "a2", "b1", "a3", "a4")...)
		ds := l.RequireTurns("a1", "b1")

		l.Close()
		l.MustBoot()
		l.RequireTurns()
		start := l.World.Now()
		l.Apply(ds[0], private.Action{Op: private.OpNackAfter, For: 5 * time.Second})
		again := l.ConsumeAfter(start, 5*time.Second)
		require.Equal(t, "a1", string(again.Payload))
		require.NoError(t, l.Ack(ds[1]))

		// An ack, a dead letter and a deletion each wake a waiting consumer at once.
		d := again
		for i, settle := range []func(){
			func() { require.NoError(t, l.Ack(d)) },
			func() { l.Apply(d, private.Action{Op: private.OpReject}) },
			func() { require.NoError(t, l.DeleteMessage(d)) },
		} {
			_, result := l.StartConsume(engine.AnyPartition, 10*time.Second)
			start = l.World.Now()
			settle()
			next, err := result()
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint("a", i+2), string(next.Payload))
			require.Less(t, l.Since(start), time.Second)
			d = next
		}

		// A redrive goes to the end of the key's queue.
		l.ProduceBatch(enginetest.Keyed("a5")...)
		_, err := l.Redrive(engine.RedriveRequest{Topic: "dead"})
		require.NoError(t, err)
		require.NoError(t, l.Ack(d))
		require.NoError(t, l.Ack(l.RequireTurns("a5")[0]))
		l.RequireTurns("a2")
	})
}

// ORD-12, ORD-13
func TestSuccessorsDoNotHoldBackTheFirstMessage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.OrderedSpec)
		successors := func() *private.ConsumeRequest { return &private.ConsumeRequest{Successors: true} }
		l.ProduceBatch(enginetest.Keyed("a1", "b1")...)
		l.Sleep(time.Second)
		l.ProduceBatch(enginetest.Keyed("a2", "a3", "a4")...) // the intake has not reached these
		ds := l.RequireBatch(successors(), "a1", "a2", "a3", "a4", "b1")
		l.ProduceBatch(enginetest.Keyed("a5")...)

		require.NoError(t, l.DeleteMessage(ds[1]))
		require.NoError(t, changeVisibility(l, ds[2], 0))
		l.RequireBatch(successors())
		require.NoError(t, l.DeleteMessage(ds[2])) // although it is held

		require.NoError(t, changeVisibility(l, ds[0], 0))
		again := l.RequireBatch(successors(), "a1")
		require.NoError(t, changeVisibility(l, again[0], 0))
		l.Close()
		l.MustBoot()
		again = l.RequireBatch(successors(), "a1")
		require.NoError(t, l.DeleteMessage(again[0]))
		l.RequireBatch(successors()) // a4 is still leased

		require.NoError(t, changeVisibility(l, ds[3], 0))
		l.RequireBatch(successors(), "a4", "a5")
	})
}

// ORD-12: a message whose predecessor's lease has expired during the read is not returned either.
func TestSuccessorDoesNotOutliveItsPredecessor(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.OrderedSpec)
		l.ProduceBatch(enginetest.Keyed("a1", "a2")...)
		reads := 0
		l.RequireBatch(&private.ConsumeRequest{Successors: true, Holding: func(int) {
			if reads++; reads <= 2 {
				l.Engine.Env().Sleep(20 * time.Second)
			}
		}}, "a1")
	})
}

// ORD-15
func TestStuckKeyDelaysNoOther(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it sends 120,000 messages
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.OrderedSpec)
		backlog := make([]engine.Message, engine.MaxProduceBatch)
		for i := range backlog {
			backlog[i] = enginetest.Keyed("a")[0]
		}
		send := func(batches int) {
			for range batches {
				l.ProduceBatch(backlog...)
			}
		}
		blockers := func() (b []private.Blocker) {
			l.Call(func(e *engine.Core) { b = e.Blockers("t", 0) })
			return b
		}
		l.ProduceBatch(enginetest.Keyed("a")...)
		stuck := l.RequireBatch(&private.ConsumeRequest{Visibility: time.Hour}, "a")[0]
		send(120)
		l.ProduceBatch(enginetest.Keyed("b")...)
		other := l.MustConsume("t")
		require.Equal(t, "b", string(other.Payload))
		require.NoError(t, l.Ack(other))
		require.Equal(t, []private.Blocker{{Key: "a", Behind: 120_000}}, blockers())
		l.Sleep(time.Minute)
		require.GreaterOrEqual(t, firstPartition(l).View().OverdueMs, time.Minute.Milliseconds())

		l.Close()
		l.MustBoot()
		l.ProduceBatch(enginetest.Keyed("c")...)
		require.NoError(t, l.Ack(l.RequireTurns("c")[0]))

		// Beyond the limit the key is named.
		send(12)
		l.ProduceBatch(enginetest.Keyed("d")...)
		l.RequireEmpty("t", 5*time.Second)
		require.True(t, blockers()[0].BlocksOthers)
		require.Equal(t, "lookahead", firstPartition(l).View().AtLimit)
		require.InDelta(t, ledger.MaxOrdered, blockers()[0].Behind, 256)
		require.NoError(t, l.Ack(stuck))
		l.RequireTurns("a")
	})
}

// ORD-16
func TestUnreadablePartitionRefusesOrderedProduces(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.OrderedSpec)
		l.ProduceBatch(enginetest.Keyed("a1")...)
		l.Close()
		l.FailReads(".log")
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			err := e.ProduceBatch("t", enginetest.Keyed("a2"))
			require.ErrorIs(t, err, engine.ErrUnavailable)
			require.NotErrorIs(t, err, engine.ErrOutcomeUnknown)
		})
		l.Machine.SetFaults(sim.FaultPlan{})
		l.Sleep(5 * time.Second)
		l.ProduceBatch(enginetest.Keyed("a3")...)
		l.RequireBatch(&private.ConsumeRequest{Successors: true}, "a1", "a3")
	})
}

// ORD-17
func TestKeyGoesOnAfterACorruptRecord(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(enginetest.OrderedSpec)
		for _, m := range enginetest.Keyed("a1", "a2", "a3", "a4 is damaged", "a5") {
			l.ProduceBatch(m)
		}
		l.Close()
		l.EditPartition(func(dir vfs.Dir) error {
			name := l.SegmentNames(dir)[0]
			b, err := vfs.ReadFile(dir, name, enginetest.MiB)
			require.NoError(t, err)
			b[bytes.Index(b, []byte("damaged"))]++
			return vfs.ReplaceFile(dir, name, b)
		})
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		for _, want := range []string{"a1", "a2", "a3", "a5"} {
			d := l.RequireTurns(want)[0]
			l.RequireTurns()
			require.NoError(t, l.Ack(d))
		}
		require.Equal(t, 1, enginetest.Count[event.CorruptSkipped](l))
	})
}

// A run of bad jobs must not hold up its key for a tick each.
func TestDeadLettersOfAKeyDoNotWaitForTheTimer(t *testing.T) {
	for _, fail := range []func(*enginetest.Lab, *engine.Delivery){
		func(l *enginetest.Lab, d *engine.Delivery) { l.Apply(d, private.Action{Op: private.OpNack}) },
		func(l *enginetest.Lab, d *engine.Delivery) { l.Apply(d, private.Action{Op: private.OpNackAfter}) },
		func(l *enginetest.Lab, d *engine.Delivery) { l.Apply(d, private.Action{Op: private.OpReject}) },
		func(l *enginetest.Lab, d *engine.Delivery) { require.NoError(t, changeVisibility(l, d, 0)) },
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.Machine.SetLatency(sim.Latency{})
			l.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1})
			spec := enginetest.OrderedSpec
			spec.MaxDeliveries, spec.DeadLetterTopic = 1, "dead"
			l.CreateTopic(spec)
			jobs := []string{"a1", "a2", "a3", "a4"}
			l.ProduceBatch(enginetest.Keyed(jobs...)...)

			start := l.World.Now()
			for _, job := range jobs {
				fail(l, l.RequireBatch(&private.ConsumeRequest{Wait: time.Second}, job)[0])
			}
			require.Less(t, l.Since(start), partition.TimerInterval)
		})
	}
}
