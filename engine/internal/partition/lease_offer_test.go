package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
)

// offer produces a message, and leases it for a minute as a server does.
func (l *lab) offer() *engine.Delivery {
	l.produce("t", "job")
	l.sleep(time.Second)
	return l.requireBatch(&private.ConsumeRequest{Visibility: time.Minute, Tentative: true}, "job")[0]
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
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.topic(durableSpec)
				d := l.offer()
				start := l.w.Now()
				l.close()
				l.mustBoot()
				l.stats() // loads the leases
				for _, op := range c.ops {
					l.apply(d, private.Action{Op: op})
				}
				again := l.consumeAfter(start, c.lasts-100*time.Millisecond)
				require.Equal(t, c.nextCount, again.DeliveryCount)
			})
		})
	}
}

// RTY-17, RTY-02
func TestRemoteLeaseOutlastsGracefulStops(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		acked, forgotten := l.offer(), l.offer()
		start := l.w.Now()
		l.apply(acked, private.Action{Op: private.OpConfirm})
		l.apply(forgotten, private.Action{Op: private.OpConfirm})
		l.produce("t", "embedded")
		for range 2 { // a consumer within the process ends with it
			require.Equal(t, "embedded", string(l.mustConsume("t").Payload))
			l.close()
			l.sleep(10 * time.Second)
			l.mustBoot()
		}
		require.NoError(t, l.ack(l.mustConsume("t"))) // only the first call waits for a save
		l.call(func(e *core) {
			result := e.BeginApply("t", acked.Handle, private.Action{Op: private.OpAck})
			require.NoError(t, result.Err)
			require.False(t, result.Pending())
		})
		require.Equal(t, 1, l.consumeAfter(start, time.Minute-100*time.Millisecond).DeliveryCount)
	})
}

// RTY-08: the stop may have refused the worker's ack, whenever the confirmation arrives.
func TestLateConfirmationMakesNoFailure(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		d := l.offer()
		l.close()
		l.mustBoot()
		l.stats() // loads the leases
		l.apply(d, private.Action{Op: private.OpConfirm})
		require.Equal(t, 1, l.consumeAfter(l.w.Now(), time.Minute-100*time.Millisecond).DeliveryCount)
	})
}

// RTY-08: the report for a purged topic reaches its successor, which has yet to open its ledger.
// The reports for the other topics of that response must not wait for this.
func TestReportDoesNotWaitForTheDisk(t *testing.T) {
	for _, op := range []private.AckOp{private.OpConfirm, private.OpKeep} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
			d := l.offer()
			l.call(func(e *core) {
				_, err := e.PurgeTopic("t")
				require.NoError(t, err)
				start := l.w.Now()
				require.Error(t, e.Apply("t", d.Handle, private.Action{Op: op}))
				require.Equal(t, start, l.w.Now())
			})
		})
	}
}

// RTY-17
func TestLeaseFromBeforeTrackingOutlastsGracefulStops(t *testing.T) {
	for _, remote := range []bool{true, false} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1})
			l.produce("t", "a")
			var d *engine.Delivery
			l.call(func(e *core) {
				var err error
				d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Second, Tentative: remote})
				require.NoError(t, err)
				_, err = e.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
				require.NoError(t, err)
			})
			for range 2 {
				l.close()
				l.mustBoot()
				l.sleep(time.Second)
			}
			require.Equal(t, remote, l.ack(d) == nil)
		})
	}
}

// INF-42: a cluster node would tell the client to retry until it has opened the partition.
func TestStaleHandleOpensNoPartition(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		d := l.offer()
		require.NoError(t, l.ack(d))
		l.close()
		l.mustBoot()
		l.sleep(time.Second)
		require.ErrorIs(t, l.ack(d), engine.ErrLeaseGone)
		require.Nil(t, l.first().Tracker())
	})
}
