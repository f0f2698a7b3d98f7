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
)

// storedLeases boots an engine, and returns n leases that are on its disk.
func (l *lab) storedLeases(n int) (ds []*engine.Delivery) {
	l.mustBoot()
	l.topic(durableSpec)
	l.send(delayed(n, 0)...)
	for range n {
		ds = append(ds, l.mustConsume("t"))
	}
	l.sleep(2 * time.Second)
	return ds
}

func (l *lab) beginAck(d *engine.Delivery) (r private.Result) {
	l.call(func(e *core) { r = e.BeginApply(d.Topic, d.Handle, private.Action{}) })
	return r
}

// SQS-16: if a lease were saved and its ack were not, a failover would block its key for a whole
// lease.
func TestChangeToStoredLeaseOutlastsPowerLoss(t *testing.T) {
	apply := func(a private.Action) func(*lab, *engine.Delivery) {
		return func(l *lab, d *engine.Delivery) { l.apply(d, a) }
	}
	for _, c := range []struct {
		name   string
		change func(*lab, *engine.Delivery)
		want   engine.Counts // 5 s later
	}{
		{"ack", apply(private.Action{}), engine.Counts{}},
		{"nack", apply(private.Action{Op: private.OpNack}), engine.Counts{Visible: 1}},
		{"release", apply(private.Action{Op: private.OpRelease}), engine.Counts{Visible: 1}},
		{"shorten", apply(private.Action{Op: private.OpExtend, For: time.Second}), engine.Counts{Visible: 1}},
		{"delete", func(l *lab, d *engine.Delivery) { require.NoError(l.t, l.deleteMessage(d)) }, engine.Counts{}},
		{"show", func(l *lab, d *engine.Delivery) {
			require.NoError(l.t, l.changeVisibility(d, 0))
		}, engine.Counts{Visible: 1}},
		{"repeated ack", func(l *lab, d *engine.Delivery) {
			l.beginAck(d)
			require.ErrorIs(l.t, l.ack(d), engine.ErrLeaseGone)
		}, engine.Counts{}},
		{"repeated delete", func(l *lab, d *engine.Delivery) {
			l.beginAck(d)
			require.ErrorIs(l.t, l.deleteMessage(d), engine.ErrMessageGone)
		}, engine.Counts{}},
	} {
		t.Run(c.name, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				c.change(l, l.storedLeases(1)[0])
				l.m.PowerLoss()
				l.mustBoot()
				l.sleep(5 * time.Second)
				require.Equal(t, c.want, l.counts())
			})
		})
	}
}

// SQS-10: a save leaves new leases to the next tick, so that their acks need no save in turn.
func TestSaveStoresNoNewLease(t *testing.T) {
	inWorld(t, func(l *lab) {
		old := l.storedLeases(1)[0]
		l.produce("t", "short", "long")
		short, long := l.mustConsume("t"), l.mustConsume("t")
		require.NoError(t, l.ack(old))
		require.False(t, l.beginAck(short).Pending())

		l.sleep(2 * time.Second)
		l.m.PowerLoss()
		l.mustBoot()
		require.NoError(t, l.ack(long))
	})
}

func TestAcksGoOnWithoutTheJournal(t *testing.T) {
	ackAll := func(l *lab, ds []*engine.Delivery) time.Duration {
		began := l.w.Now()
		for _, d := range ds {
			require.NoError(t, l.ack(d))
		}
		return l.w.Now().Sub(began)
	}
	inWorld(t, func(l *lab) {
		ds := l.storedLeases(20)
		stalled := l.first().Tracker().Syncing()
		l.call(func(*core) { stalled.Lock() })
		require.Less(t, ackAll(l, ds[:10]), 3*partition.LeaseSyncTimeout)
		l.call(func(*core) { stalled.Unlock() })

		l.m.SetFaults(sim.FaultPlan{NoSpace: 1e6, Only: named(ledger.JournalName)})
		require.Less(t, ackAll(l, ds[10:]), partition.LeaseSyncTimeout)
	})
}

// SQS-16, RTY-17: a lease that was stored for a stop must not return once it has been acked.
func TestAckOfAKeptLeaseOutlastsPowerLoss(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		d := l.offer()
		l.apply(d, private.Action{Op: private.OpConfirm})
		l.close()
		l.mustBoot()
		require.NoError(t, l.ack(d))
		l.m.PowerLoss()
		l.mustBoot()
		l.sleep(5 * time.Second)
		require.Zero(t, l.stats().Leases)
	})
}
