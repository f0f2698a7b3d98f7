package engine

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/engine/private"
	"narad/sim"
)

// RTY-08: a release is no failure, and its delay survives a restart.
func TestRelease(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(1)
		l.produce("t", "a")
		l.produce("t", "b")
		l.sleep(time.Second)
		l.apply(l.mustConsume("t"), private.Action{Op: private.OpRelease})
		other := l.mustConsume("t")
		require.Equal(t, "b", string(other.Payload), "a released message must not starve the others")
		l.apply(other, private.Action{Op: private.OpAck})

		d := l.mustConsume("t")
		l.call(func(e *core) {
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpReleaseAfter, For: -1}), ErrInvalid)
		})
		start := l.w.Now()
		l.apply(d, private.Action{Op: private.OpReleaseAfter, For: time.Minute})
		l.close()
		l.mustBoot()
		require.Equal(t, 1, l.consumeAfter(start, time.Minute).DeliveryCount)
		l.requireEmpty("dead", time.Second)
	})
}

func TestReleaseInAPlainTopic(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.produce("t", "a")
		d := l.mustConsume("t")
		l.call(func(e *core) {
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpReleaseAfter, For: time.Second}), ErrNotTracked)
			require.NoError(t, e.Apply("t", d.Handle, private.Action{Op: private.OpRelease}))
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpRelease}), ErrLeaseGone)
		})
		require.Equal(t, d.Offset, l.mustConsume("t").Offset)
	})
}

// RTY-08: a tentative lease counts only once it is confirmed.
func TestTentativeLease(t *testing.T) {
	for _, confirm := range []private.Action{{Op: private.OpConfirm}, {Op: private.OpExtend, For: time.Millisecond}} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.retrying(1)
			l.produce("t", "a")
			consume := func() (d *Delivery) {
				l.call(func(e *core) {
					var err error
					d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute, Tentative: true})
					require.NoError(t, err)
				})
				return d
			}
			expired, d := consume(), consume()
			l.call(func(e *core) { require.ErrorIs(t, e.Apply("t", expired.Handle, confirm), ErrLeaseGone) })
			l.apply(d, private.Action{Op: private.OpExtend})
			l.apply(consume(), confirm)
			l.sleep(time.Minute)
			require.Equal(t, 1, l.mustConsume("dead").DeadLetter.Failures)
		})
	}
}

// RTY-08: a redrive's leases are no deliveries, however long it takes.
func TestSlowRedriveIsNoFailure(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(1)
		l.produce("t", "a")
		l.apply(l.mustConsume("t"), private.Action{Op: private.OpReject})
		l.sleep(time.Second)
		l.call(func(e *core) {
			result, err := e.Redrive(RedriveRequest{Topic: "dead", Allow: func(Topic, *Delivery) (bool, error) {
				e.env.Sleep(2 * private.RedriveLease)
				return false, nil
			}})
			require.NoError(t, err)
			require.Equal(t, 1, result.Refused)
		})
		require.Equal(t, 1, l.mustConsume("dead").DeliveryCount)
	})
}

// RTY-09: a dead letter has the text of its last failure that had one.
func TestErrorText(t *testing.T) {
	kept := strings.Repeat("é", 62)
	nack := func(text string) func(*lab) {
		return func(l *lab) { l.apply(l.mustConsume("t"), private.Action{Op: private.OpNack, Error: text}) }
	}
	for name, test := range map[string]struct {
		last func(*lab)
		want string
	}{
		"nack":    {nack("second"), "second"},
		"no text": {nack(""), "first"},
		"unsafe":  {nack("a\n\x1b[2J\xff\u009b"), "a  [2J\uFFFD "},
		"long":    {nack("x" + strings.Repeat("é", MaxError) + "y"), "x" + kept + "…" + kept + "y"},
		"expiry":  {func(l *lab) { l.mustConsume("t"); l.sleep(time.Minute) }, "first"},
		"reject":  {func(l *lab) { l.apply(l.mustConsume("t"), private.Action{Op: private.OpReject, Error: "bad"}) }, "bad"},
		"restart, then a lower limit": {func(l *lab) {
			l.close()
			l.mustBoot()
			l.apply(l.mustConsume("t"), private.Action{Op: private.OpRelease})
			l.call(func(e *core) {
				_, err := e.AlterTopic("t", TopicPatch{MaxDeliveries: new(1)})
				require.NoError(l.t, err)
			})
		}, "first"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.retrying(2)
				l.produce("t", "a")
				nack("first")(l)
				test.last(l)
				require.Equal(t, test.want, l.mustConsume("dead").DeadLetter.Error)
			})
		})
	}
}

// INV-05: a lease keeps its length if the visibility timeout is raised while its message is read.
// The difference must not be taken for time that the response has spent on its way.
func TestRaisedVisibilityRestartsNoLease(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(Options{CacheBytes: 1}))
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: 30 * time.Second})
		large := Message{Payload: make([]byte, 512<<10)}
		l.send(large, large, large)
		l.sleep(time.Second)

		slow := sim.Range{Min: time.Second, Max: time.Second}
		l.m.SetLatency(sim.Latency{Read: slow, Waits: 1_000_000})
		var d *Delivery
		consumed := l.start(func(e *core) {
			var err error
			d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute, Tentative: true})
			require.NoError(t, err)
		})
		for len(l.reported(func(v Event) bool { _, is := v.(event.Leased); return is })) == 0 {
			l.sleep(10 * time.Millisecond)
		}
		l.m.SetLatency(sim.Latency{})
		l.call(func(e *core) {
			_, err := e.AlterTopic("t", TopicPatch{Visibility: new(time.Hour)})
			require.NoError(t, err)
		})
		require.Nil(t, d, "the read must outlast the change")
		consumed()

		l.apply(d, private.Action{Op: private.OpConfirm})
		l.sleep(time.Minute)
		require.Error(t, l.ack(d))
	})
}

// RTY-08: the time that a slow response takes is not taken from the consumer's lease.
func TestLateConfirmationRestartsTheLease(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.send(Message{Payload: []byte("job")})
		var d *Delivery
		l.call(func(e *core) {
			var err error
			d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute, Visibility: 10 * time.Second, Tentative: true})
			require.NoError(t, err)
		})
		l.sleep(8 * time.Second)
		l.apply(d, private.Action{Op: private.OpConfirm})
		l.sleep(9 * time.Second)
		l.apply(d, private.Action{Op: private.OpConfirm}) // only the first one restarts it
		l.apply(l.consumeAfter(l.w.Now(), 900*time.Millisecond), private.Action{Op: private.OpNack})

		l.call(func(e *core) { // a prompt one restarts nothing
			var err error
			d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Visibility: 10 * time.Second, Tentative: true})
			require.NoError(t, err)
		})
		l.sleep(3 * time.Second)
		l.apply(d, private.Action{Op: private.OpConfirm})
		l.consumeAfter(l.w.Now(), 6900*time.Millisecond)
	})
}
