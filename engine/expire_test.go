package engine

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/internal/testutil/testsize"
	"narad/segment"
)

const month = 30 * 24 * time.Hour

func (l *lab) storedBytes() (size int64) {
	l.call(func(e *core) {
		require.NoError(l.t, e.LoadStats("t", 0))
		size = l.first().View().Bytes
	})
	return size
}

// RTY-03: only a topic that expires messages refuses a wait that no message could survive.
func TestWaitBeyondTheRetention(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.trackedHourly(month)
		l.send(delayed(1, month)...)
		l.produce("t", "a", "b")
		l.apply(l.mustConsume("t"), private.Action{Op: private.OpNackAfter, For: month})
		d := l.mustConsume("t")
		l.call(func(e *core) {
			_, err := e.AlterTopic("t", TopicPatch{Expire: new(true)})
			require.ErrorContains(t, err, "outlasts retention_ms")
			_, err = e.AlterTopic("t", TopicPatch{Expire: new(true), Backoff: new([]time.Duration{})})
			require.NoError(t, err)

			for _, op := range []private.AckOp{private.OpNackAfter, private.OpReleaseAfter} {
				err := e.Apply("t", d.Handle, private.Action{Op: op, For: time.Hour})
				require.ErrorIs(t, err, ErrInvalid)
			}
			m := Message{Topic: "t", Payload: []byte("c"), Delay: time.Hour}
			require.ErrorIs(t, e.Produce(m), ErrInvalid)
			m.Delay -= time.Millisecond
			require.NoError(t, e.Produce(m))
		})
		require.NoError(t, l.ack(d), "a refusal leaves the lease")
	})
}

func TestExpireSetting(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(hourly(0))
		l.call(func(e *core) {
			_, err := e.AlterTopic("t", TopicPatch{Expire: new(false)})
			require.ErrorIs(t, err, ErrInvalid, "a plain topic cannot keep its messages")

			// These settings would be taken for those of an SQS queue, if nothing else were stored.
			got, err := e.AlterTopic("t", TopicPatch{
				DurableLeases: new(true), DeleteAcked: new(true), MaxInFlight: new(40_000),
			})
			require.NoError(t, err)
			require.False(t, got.Expires())
			for _, patch := range []TopicPatch{{Expire: new(true)}, {MaxInFlight: new(5)}} {
				got, err = e.AlterTopic("t", patch)
				require.NoError(t, err)
				require.True(t, got.Expires())
			}
		})
	})
}

// RTY-03, RET-05: an open job outlives the retention, and keeps no finished job on the disk.
func TestOpenJobOutlivesTheRetention(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates many hours
	const finished, jobBytes, away = 40, 4 << 10, 3 * time.Hour
	for name, c := range map[string]struct {
		first   Message // the open job, which the finished ones follow
		backlog int     // jobs that no worker reaches
		paused  bool
		stop    string
	}{
		"leased":         {},
		"delayed":        {first: Message{Delay: away}},
		"paused":         {paused: true},
		"with a backlog": {backlog: 100},
		"restarted":      {stop: "graceful"},
	} {
		t.Run(name, func(t *testing.T) {
			inHours(t, func(l *lab) {
				l.mustBoot()
				l.trackedHourly()
				c.first.Payload = []byte("open")
				l.send(c.first)
				for range finished {
					l.send(Message{Payload: bytes.Repeat([]byte("x"), jobBytes)})
				}
				l.send(append(delayed(c.backlog, 0), Message{Payload: []byte("last")})...)
				for acked := 0; acked < finished; {
					if d := l.mustConsume("t"); d.Offset > 0 {
						require.NoError(t, l.ack(d))
						acked++
					}
				}
				l.alter("t", TopicPatch{DeliveryPaused: &c.paused})
				if c.stop != "" {
					stops[c.stop](l)
				}

				l.sleep(55 * time.Minute)
				require.Greater(t, l.storedBytes(), int64(finished*jobBytes), "they can be replayed")
				l.sleep(away - 50*time.Minute)
				require.Less(t, l.storedBytes(), int64(2*jobBytes))

				l.alter("t", TopicPatch{DeliveryPaused: new(false)})
				require.Len(t, l.drained("t", 0), c.backlog+2)
				l.sleep(10 * time.Minute)
				require.Zero(t, l.storedBytes())
				require.Zero(t, count[event.OpenExpired](l))
			})
		})
	}
}

// Dead letters can wait for years, so looking after them must cost nothing.
func TestKeptLogStaysClosed(t *testing.T) {
	inHours(t, func(l *lab) {
		l.mustBoot()
		l.trackedHourly()
		l.produce("t", "a")
		opens := func() int {
			return len(l.reported(func(v Event) bool {
				log, _ := v.(event.Log)
				_, opened := log.Event.(segment.Recovered)
				return opened
			}))
		}
		l.sleep(70 * time.Minute)
		before := opens()
		l.sleep(30 * time.Minute)
		require.Equal(t, before, opens())

		l.alter("t", TopicPatch{Expire: new(true)})
		l.sleep(10 * time.Minute)
		require.Contains(t, l.events, event.OpenExpired{Key: Key{Topic: "t"}, Count: 1})
	})
}

// RTY-03: a parent keeps what its workers or a child lack.
func TestRetentionOfAParent(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for name, c := range map[string]struct {
		acked, lacking, removed bool
	}{
		"acked and copied":      {acked: true, removed: true},
		"acked, but not copied": {acked: true, lacking: true},
		"its workers are away":  {},
	} {
		t.Run(name, func(t *testing.T) {
			inHours(t, func(l *lab) {
				l.mustBoot()
				l.trackedHourly()
				l.topic(TopicSpec{Name: "child", Partitions: 1})
				link := l.attach("t", "child", 0)
				l.produce("t", "a")
				l.sleep(time.Second)
				if c.acked {
					require.NoError(t, l.ack(l.mustConsume("t")))
				}
				if !c.lacking {
					file := topicdir.Cursors{Cursors: []topicdir.Cursor{{Epoch: link.Epoch, Next: 1}}}
					l.call(func(*core) { require.NoError(t, l.first().SaveCursors(0, file, []uint32{1})) })
				}
				l.sleep(80 * time.Minute)
				require.Equal(t, c.removed, l.oldest() == 1)
			})
		})
	}
}

// RET-11: messages that are acked or young do not count, unless they are due too late.
func TestCountExpired(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		inHours(t, func(l *lab) {
			l.mustBoot()
			l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			l.produce("t", "unacked", "acked", "waiting")
			want, wantLater := private.Expired{End: 3, Unacked: 2}, private.Expired{}
			if tracked {
				l.send(Message{Topic: "t", Payload: []byte("delayed"), Delay: 24 * time.Hour})
				want = private.Expired{End: 4, Unacked: 3}
				wantLater.Unacked = 1
			}
			l.mustConsume("t")
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(70 * time.Minute)
			l.produce("t", "young")
			l.sleep(time.Second)
			for range 2 {
				l.call(func(e *core) {
					got, err := e.CountExpired("t", 0, time.Hour.Milliseconds())
					require.NoError(t, err)
					require.Equal(t, want, got)
					got, err = e.CountExpired("t", 0, 2*time.Hour.Milliseconds())
					require.NoError(t, err)
					require.Equal(t, wantLater, got)
				})
				stops["graceful"](l)
			}
		})
	}
}

// RET-11: a delay counts from its commit on, also behind a backlog that the ledger has not read.
func TestCountExpiredReadsTheBacklog(t *testing.T) {
	for _, backlog := range []int{0, 5000} {
		inHours(t, func(l *lab) {
			l.mustBoot()
			l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
			l.produce("t", slices.Repeat([]string{"waiting"}, backlog)...)
			l.send(Message{Topic: "t", Payload: []byte("soon"), Delay: time.Minute})
			l.send(Message{Topic: "t", Payload: []byte("too late"), Delay: 24 * time.Hour})
			l.call(func(e *core) {
				e.FlushDispatch("t")
				got, err := e.CountExpired("t", 0, time.Hour.Milliseconds())
				require.NoError(t, err)
				require.Equal(t, private.Expired{Unacked: 1}, got)
			})
		})
	}
}

// RET-11: a jump of the clock makes earlier messages younger, but not later ones.
func TestCountExpiredAfterClockJump(t *testing.T) {
	inHours(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.m.JumpWall(48 * time.Hour)
		l.sleep(2 * time.Minute)
		l.send(Message{Topic: "t", Payload: []byte("too late"), Delay: 24 * time.Hour})
		l.sleep(time.Second)
		l.call(func(e *core) {
			got, err := e.CountExpired("t", 0, time.Hour.Milliseconds())
			require.NoError(t, err)
			require.Equal(t, private.Expired{Unacked: 1}, got)
		})
	})
}

func TestFanoutOnlyRefusesConsumers(t *testing.T) {
	ctx := t.Context()
	e, err := Open(t.TempDir(), Options{})
	require.NoError(t, err)
	defer e.Close()
	topic, err := e.CreateTopic(ctx, TopicSpec{Name: "t", FanoutOnly: true})
	require.NoError(t, err)
	require.True(t, topic.Tracked)
	_, err = e.Consume(ctx, ConsumeRequest{Topic: "t", Wait: time.Second})
	require.ErrorIs(t, err, ErrFanoutOnly)
	_, err = e.ConsumeBatch(ctx, ConsumeRequest{Topic: "t", Wait: time.Second}, 2)
	require.ErrorIs(t, err, ErrFanoutOnly)
	_, err = e.Redrive(ctx, RedriveRequest{Topic: "t"})
	require.ErrorIs(t, err, ErrFanoutOnly)
}
