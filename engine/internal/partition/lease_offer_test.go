package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/sim/enginetest"
)

// offer produces a message, and leases it for a minute as a server does.
func offer(l *enginetest.Lab) *engine.Delivery {
	l.Produce("t", "job")
	l.Sleep(time.Second)
	return l.RequireBatch(&private.ConsumeRequest{Visibility: time.Minute, Tentative: true}, "job")[0]
}

// RTY-16
func TestOfferIsShortUntilItIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		ops       []private.AckOp
		lasts     time.Duration
		nextCount int
	}{
		"never":     {nil, private.DeliveryTimeout, 1},
		"confirmed": {[]private.AckOp{private.OpConfirm}, time.Minute, 2},
		"kept":      {[]private.AckOp{private.OpKeep}, time.Minute, 1},
		"extended":  {[]private.AckOp{private.OpExtend}, time.Minute, 1},
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.DurableSpec)
				d := offer(l)
				start := l.World.Now()
				l.Close()
				l.MustBoot()
				l.Stats() // loads the leases
				for _, op := range c.ops {
					l.Apply(d, private.Action{Op: op})
				}
				again := l.ConsumeAfter(start, c.lasts-100*time.Millisecond)
				require.Equal(t, c.nextCount, again.DeliveryCount)
			})
		})
	}
}

// RTY-17, RTY-02
func TestRemoteLeaseOutlastsGracefulStops(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		acked, forgotten := offer(l), offer(l)
		start := l.World.Now()
		l.Apply(acked, private.Action{Op: private.OpConfirm})
		l.Apply(forgotten, private.Action{Op: private.OpConfirm})
		l.Produce("t", "embedded")
		for range 2 { // a consumer within the process ends with it
			require.Equal(t, "embedded", string(l.MustConsume("t").Payload))
			l.Close()
			l.Sleep(10 * time.Second)
			l.MustBoot()
		}
		require.NoError(t, l.Ack(l.MustConsume("t"))) // only the first call waits for a save
		l.Call(func(e *engine.Core) {
			result := e.BeginApply("t", acked.Handle, private.Action{Op: private.OpAck})
			require.NoError(t, result.Err)
			require.False(t, result.Pending())
		})
		require.Equal(t, 1, l.ConsumeAfter(start, time.Minute-100*time.Millisecond).DeliveryCount)
	})
}

// RTY-08: the stop may have refused the worker's ack, whenever the confirmation arrives.
func TestLateConfirmationMakesNoFailure(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		d := offer(l)
		l.Close()
		l.MustBoot()
		l.Stats() // loads the leases
		l.Apply(d, private.Action{Op: private.OpConfirm})
		require.Equal(t, 1, l.ConsumeAfter(l.World.Now(), time.Minute-100*time.Millisecond).DeliveryCount)
	})
}

// RTY-08: the report for a purged topic reaches its successor, which has yet to open its ledger.
// The reports for the other topics of that response must not wait for this.
func TestReportDoesNotWaitForTheDisk(t *testing.T) {
	for _, op := range []private.AckOp{private.OpConfirm, private.OpKeep} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
			d := offer(l)
			l.Call(func(e *engine.Core) {
				_, err := e.PurgeTopic("t")
				require.NoError(t, err)
				start := l.World.Now()
				require.Error(t, e.Apply("t", d.Handle, private.Action{Op: op}))
				require.Equal(t, start, l.World.Now())
			})
		})
	}
}

// RTY-17
func TestLeaseFromBeforeTrackingOutlastsGracefulStops(t *testing.T) {
	for _, remote := range []bool{true, false} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
			l.Produce("t", "a")
			var d *engine.Delivery
			l.Call(func(e *engine.Core) {
				var err error
				d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Second, Tentative: remote})
				require.NoError(t, err)
				_, err = e.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
				require.NoError(t, err)
			})
			for range 2 {
				l.Close()
				l.MustBoot()
				l.Sleep(time.Second)
			}
			require.Equal(t, remote, l.Ack(d) == nil)
		})
	}
}

// INF-42: a cluster node would tell the client to retry until it has opened the partition.
func TestStaleHandleOpensNoPartition(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		d := offer(l)
		require.NoError(t, l.Ack(d))
		l.Close()
		l.MustBoot()
		l.Sleep(time.Second)
		require.ErrorIs(t, l.Ack(d), engine.ErrLeaseGone)
		require.Nil(t, firstPartition(l).Tracker())
	})
}
