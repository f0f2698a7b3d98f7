package engine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/sim"
	"narad/sim/enginetest"
)

// RTY-08: a release is no failure, and its delay survives a restart.
func TestRelease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(1)
		l.Produce("t", "a")
		l.Produce("t", "b")
		l.Sleep(time.Second)
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpRelease})
		other := l.MustConsume("t")
		require.Equal(t, "b", string(other.Payload), "a released message must not starve the others")
		l.Apply(other, private.Action{Op: private.OpAck})

		d := l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpReleaseAfter, For: -1}), engine.ErrInvalid)
		})
		start := l.World.Now()
		l.Apply(d, private.Action{Op: private.OpReleaseAfter, For: time.Minute})
		l.Close()
		l.MustBoot()
		require.Equal(t, 1, l.ConsumeAfter(start, time.Minute).DeliveryCount)
		l.RequireEmpty("dead", time.Second)
	})
}

func TestReleaseInAPlainTopic(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.Produce("t", "a")
		d := l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpReleaseAfter, For: time.Second}), engine.ErrNotTracked)
			require.NoError(t, e.Apply("t", d.Handle, private.Action{Op: private.OpRelease}))
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpRelease}), engine.ErrLeaseGone)
		})
		require.Equal(t, d.Offset, l.MustConsume("t").Offset)
	})
}

// RTY-08: a tentative lease counts only once it is confirmed.
func TestTentativeLease(t *testing.T) {
	for _, confirm := range []private.Action{{Op: private.OpConfirm}, {Op: private.OpExtend, For: time.Millisecond}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateRetrying(1)
			l.Produce("t", "a")
			consume := func() (d *engine.Delivery) {
				l.Call(func(e *engine.Core) {
					var err error
					d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute, Tentative: true})
					require.NoError(t, err)
				})
				return d
			}
			expired, d := consume(), consume()
			l.Call(func(e *engine.Core) { require.ErrorIs(t, e.Apply("t", expired.Handle, confirm), engine.ErrLeaseGone) })
			l.Apply(d, private.Action{Op: private.OpExtend})
			l.Apply(consume(), confirm)
			l.Sleep(time.Minute)
			require.Equal(t, 1, l.MustConsume("dead").DeadLetter.Failures)
		})
	}
}

// RTY-08: a redrive's leases are no deliveries, however long it takes.
func TestSlowRedriveIsNoFailure(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(1)
		l.Produce("t", "a")
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpReject})
		l.Sleep(time.Second)
		l.Call(func(e *engine.Core) {
			result, err := e.Redrive(engine.RedriveRequest{Topic: "dead", Allow: func(engine.Topic, *engine.Delivery) (bool, error) {
				e.Env().Sleep(2 * private.RedriveLease)
				return false, nil
			}})
			require.NoError(t, err)
			require.Equal(t, 1, result.Refused)
		})
		require.Equal(t, 1, l.MustConsume("dead").DeliveryCount)
	})
}

// RTY-09: a dead letter has the text of its last failure that had one.
func TestErrorText(t *testing.T) {
	kept := strings.Repeat("é", 62)
	nack := func(text string) func(*enginetest.Lab) {
		return func(l *enginetest.Lab) { l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack, Error: text}) }
	}
	for name, test := range map[string]struct {
		last func(*enginetest.Lab)
		want string
	}{
		"nack":    {nack("second"), "second"},
		"no text": {nack(""), "first"},
		"unsafe":  {nack("a\n\x1b[2J\xff\u009b"), "a  [2J\uFFFD "},
		"long":    {nack("x" + strings.Repeat("é", engine.MaxError) + "y"), "x" + kept + "…" + kept + "y"},
		"expiry":  {func(l *enginetest.Lab) { l.MustConsume("t"); l.Sleep(time.Minute) }, "first"},
		"reject": {func(l *enginetest.Lab) {
			l.Apply(l.MustConsume("t"), private.Action{Op: private.OpReject, Error: "bad"})
		}, "bad"},
		"restart, then a lower limit": {func(l *enginetest.Lab) {
			l.Close()
			l.MustBoot()
			l.Apply(l.MustConsume("t"), private.Action{Op: private.OpRelease})
			l.Call(func(e *engine.Core) {
				_, err := e.AlterTopic("t", engine.TopicPatch{MaxDeliveries: new(1)})
				require.NoError(l.T, err)
			})
		}, "first"},
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateRetrying(2)
				l.Produce("t", "a")
				nack("first")(l)
				test.last(l)
				require.Equal(t, test.want, l.MustConsume("dead").DeadLetter.Error)
			})
		})
	}
}

// INV-05: a lease keeps its length if the visibility timeout is raised while its message is read.
// The difference must not be taken for time that the response has spent on its way.
func TestRaisedVisibilityRestartsNoLease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{CacheBytes: 1}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: 30 * time.Second})
		large := engine.Message{Payload: make([]byte, 512<<10)}
		l.ProduceBatch(large, large, large)
		l.Sleep(time.Second)

		slow := sim.Range{Min: time.Second, Max: time.Second}
		l.Machine.SetLatency(sim.Latency{Read: slow, Waits: 1_000_000})
		var d *engine.Delivery
		consumed := l.Start(func(e *engine.Core) {
			var err error
			d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute, Tentative: true})
			require.NoError(t, err)
		})
		for len(l.Reported(func(v engine.Event) bool { _, is := v.(event.Leased); return is })) == 0 {
			l.Sleep(10 * time.Millisecond)
		}
		l.Machine.SetLatency(sim.Latency{})
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Visibility: new(time.Hour)})
			require.NoError(t, err)
		})
		require.Nil(t, d, "the read must outlast the change")
		consumed()

		l.Apply(d, private.Action{Op: private.OpConfirm})
		l.Sleep(time.Minute)
		require.Error(t, l.Ack(d))
	})
}

// RTY-08: the time that a slow response takes is not taken from the consumer's lease.
func TestLateConfirmationRestartsTheLease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(engine.Message{Payload: []byte("job")})
		var d *engine.Delivery
		l.Call(func(e *engine.Core) {
			var err error
			d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute, Visibility: 10 * time.Second, Tentative: true})
			require.NoError(t, err)
		})
		l.Sleep(8 * time.Second)
		l.Apply(d, private.Action{Op: private.OpConfirm})
		l.Sleep(9 * time.Second)
		l.Apply(d, private.Action{Op: private.OpConfirm}) // only the first one restarts it
		l.Apply(l.ConsumeAfter(l.World.Now(), 900*time.Millisecond), private.Action{Op: private.OpNack})

		l.Call(func(e *engine.Core) { // a prompt one restarts nothing
			var err error
			d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Visibility: 10 * time.Second, Tentative: true})
			require.NoError(t, err)
		})
		l.Sleep(3 * time.Second)
		l.Apply(d, private.Action{Op: private.OpConfirm})
		l.ConsumeAfter(l.World.Now(), 6900*time.Millisecond)
	})
}
