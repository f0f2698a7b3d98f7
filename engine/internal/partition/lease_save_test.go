package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/sim"
	"narad/sim/enginetest"
)

// storedLeases boots an engine, and returns n leases that are on its disk.
func storedLeases(l *enginetest.Lab, n int) (ds []*engine.Delivery) {
	l.MustBoot()
	l.CreateTopic(enginetest.DurableSpec)
	l.ProduceBatch(enginetest.Delayed(n, 0)...)
	for range n {
		ds = append(ds, l.MustConsume("t"))
	}
	l.Sleep(2 * time.Second)
	return ds
}

func beginAck(l *enginetest.Lab, d *engine.Delivery) (r private.Result) {
	l.Call(func(e *engine.Core) { r = e.BeginApply(d.Topic, d.Handle, private.Action{}) })
	return r
}

// SQS-16: if a lease were saved and its ack were not, a failover would block its key for a whole
// lease.
func TestChangeToStoredLeaseOutlastsPowerLoss(t *testing.T) {
	apply := func(a private.Action) func(*enginetest.Lab, *engine.Delivery) {
		return func(l *enginetest.Lab, d *engine.Delivery) { l.Apply(d, a) }
	}
	for _, c := range []struct {
		name   string
		change func(*enginetest.Lab, *engine.Delivery)
		want   engine.Counts // 5 s later
	}{
		{"ack", apply(private.Action{}), engine.Counts{}},
		{"nack", apply(private.Action{Op: private.OpNack}), engine.Counts{Visible: 1}},
		{"release", apply(private.Action{Op: private.OpRelease}), engine.Counts{Visible: 1}},
		{"shorten", apply(private.Action{Op: private.OpExtend, For: time.Second}), engine.Counts{Visible: 1}},
		{"delete", func(l *enginetest.Lab, d *engine.Delivery) { require.NoError(l.T, l.DeleteMessage(d)) }, engine.Counts{}},
		{"show", func(l *enginetest.Lab, d *engine.Delivery) {
			require.NoError(l.T, changeVisibility(l, d, 0))
		}, engine.Counts{Visible: 1}},
		{"repeated ack", func(l *enginetest.Lab, d *engine.Delivery) {
			beginAck(l, d)
			require.ErrorIs(l.T, l.Ack(d), engine.ErrLeaseGone)
		}, engine.Counts{}},
		{"repeated delete", func(l *enginetest.Lab, d *engine.Delivery) {
			beginAck(l, d)
			require.ErrorIs(l.T, l.DeleteMessage(d), engine.ErrMessageGone)
		}, engine.Counts{}},
	} {
		t.Run(c.name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				c.change(l, storedLeases(l, 1)[0])
				l.Machine.PowerLoss()
				l.MustBoot()
				l.Sleep(5 * time.Second)
				require.Equal(t, c.want, counts(l))
			})
		})
	}
}

// SQS-10: a save leaves new leases to the next tick, so that their acks need no save in turn.
func TestSaveStoresNoNewLease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		old := storedLeases(l, 1)[0]
		l.Produce("t", "short", "long")
		short, long := l.MustConsume("t"), l.MustConsume("t")
		require.NoError(t, l.Ack(old))
		require.False(t, beginAck(l, short).Pending())

		l.Sleep(2 * time.Second)
		l.Machine.PowerLoss()
		l.MustBoot()
		require.NoError(t, l.Ack(long))
	})
}

func TestAcksGoOnWithoutTheJournal(t *testing.T) {
	ackAll := func(l *enginetest.Lab, ds []*engine.Delivery) time.Duration {
		began := l.World.Now()
		for _, d := range ds {
			require.NoError(t, l.Ack(d))
		}
		return l.World.Now().Sub(began)
	}
	enginetest.Run(t, func(l *enginetest.Lab) {
		ds := storedLeases(l, 20)
		stalled := firstPartition(l).Tracker().Syncing()
		l.Call(func(*engine.Core) { stalled.Lock() })
		require.Less(t, ackAll(l, ds[:10]), 3*partition.LeaseSyncTimeout)
		l.Call(func(*engine.Core) { stalled.Unlock() })

		l.Machine.SetFaults(sim.FaultPlan{NoSpace: 1e6, Only: enginetest.HasSuffix(ledger.JournalName)})
		require.Less(t, ackAll(l, ds[10:]), partition.LeaseSyncTimeout)
	})
}

// SQS-16, RTY-17: a lease that was stored for a stop must not return once it has been acked.
func TestAckOfAKeptLeaseOutlastsPowerLoss(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		d := offer(l)
		l.Apply(d, private.Action{Op: private.OpConfirm})
		l.Close()
		l.MustBoot()
		require.NoError(t, l.Ack(d))
		l.Machine.PowerLoss()
		l.MustBoot()
		l.Sleep(5 * time.Second)
		require.Zero(t, l.Stats().Leases)
	})
}
