package engine_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim/enginetest"
)

const month = 30 * 24 * time.Hour

// trackedHourly creates the tracked topic t with a retention of one hour.
func trackedHourly(l *enginetest.Lab, backoff ...time.Duration) {
	spec := enginetest.HourlySpec(0)
	spec.Tracked, spec.Backoff = true, backoff
	l.CreateTopic(spec)
}

func storedBytes(l *enginetest.Lab) (size int64) {
	l.Call(func(e *engine.Core) {
		require.NoError(l.T, e.LoadStats("t", 0))
		size = firstPartition(l).View().Bytes
	})
	return size
}

// RTY-03: only a topic that expires messages refuses a wait that no message could survive.
func TestWaitBeyondTheRetention(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		trackedHourly(l, month)
		l.ProduceBatch(enginetest.Delayed(1, month)...)
		l.Produce("t", "a", "b")
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNackAfter, For: month})
		d := l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Expire: new(true)})
			require.ErrorContains(t, err, "outlasts retention_ms")
			_, err = e.AlterTopic("t", engine.TopicPatch{Expire: new(true), Backoff: new([]time.Duration{})})
			require.NoError(t, err)

			for _, op := range []private.AckOp{private.OpNackAfter, private.OpReleaseAfter} {
				err := e.Apply("t", d.Handle, private.Action{Op: op, For: time.Hour})
				require.ErrorIs(t, err, engine.ErrInvalid)
			}
			m := engine.Message{Topic: "t", Payload: []byte("c"), Delay: time.Hour}
			require.ErrorIs(t, e.Produce(m), engine.ErrInvalid)
			m.Delay -= time.Millisecond
			require.NoError(t, e.Produce(m))
		})
		require.NoError(t, l.Ack(d), "a refusal leaves the lease")
	})
}

func TestExpireSetting(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.HourlySpec(0))
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Expire: new(false)})
			require.ErrorIs(t, err, engine.ErrInvalid, "a plain topic cannot keep its messages")

			// These settings would be taken for those of an SQS queue, if nothing else were stored.
			got, err := e.AlterTopic("t", engine.TopicPatch{
				DurableLeases: new(true), DeleteAcked: new(true), MaxInFlight: new(40_000),
			})
			require.NoError(t, err)
			require.False(t, got.Expires())
			for _, patch := range []engine.TopicPatch{{Expire: new(true)}, {MaxInFlight: new(5)}} {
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
		first   engine.Message // the open job, which the finished ones follow
		backlog int            // jobs that no worker reaches
		paused  bool
		stop    string
	}{
		"leased":         {},
		"delayed":        {first: engine.Message{Delay: away}},
		"paused":         {paused: true},
		"with a backlog": {backlog: 100},
		"restarted":      {stop: "graceful"},
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.RunForHours(t, func(l *enginetest.Lab) {
				l.MustBoot()
				trackedHourly(l)
				c.first.Payload = []byte("open")
				l.ProduceBatch(c.first)
				for range finished {
					l.ProduceBatch(engine.Message{Payload: bytes.Repeat([]byte("x"), jobBytes)})
				}
				l.ProduceBatch(append(enginetest.Delayed(c.backlog, 0), engine.Message{Payload: []byte("last")})...)
				for acked := 0; acked < finished; {
					if d := l.MustConsume("t"); d.Offset > 0 {
						require.NoError(t, l.Ack(d))
						acked++
					}
				}
				l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: &c.paused})
				if c.stop != "" {
					enginetest.Restarts[c.stop](l)
				}

				l.Sleep(55 * time.Minute)
				require.Greater(t, storedBytes(l), int64(finished*jobBytes), "they can be replayed")
				l.Sleep(away - 50*time.Minute)
				require.Less(t, storedBytes(l), int64(2*jobBytes))

				l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(false)})
				require.Len(t, l.DrainPartition("t", 0), c.backlog+2)
				l.Sleep(10 * time.Minute)
				require.Zero(t, storedBytes(l))
				require.Zero(t, enginetest.Count[event.OpenExpired](l))
			})
		})
	}
}

// Dead letters can wait for years, so looking after them must cost nothing.
func TestKeptLogStaysClosed(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		trackedHourly(l)
		l.Produce("t", "a")
		opens := func() int {
			return len(l.Reported(func(v engine.Event) bool {
				log, _ := v.(event.Log)
				_, opened := log.Event.(segment.Recovered)
				return opened
			}))
		}
		l.Sleep(70 * time.Minute)
		before := opens()
		l.Sleep(30 * time.Minute)
		require.Equal(t, before, opens())

		l.AlterTopic("t", engine.TopicPatch{Expire: new(true)})
		l.Sleep(10 * time.Minute)
		require.Contains(t, l.Events, event.OpenExpired{Key: engine.Key{Topic: "t"}, Count: 1})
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
			enginetest.RunForHours(t, func(l *enginetest.Lab) {
				l.MustBoot()
				trackedHourly(l)
				l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
				link := l.Attach("t", "child", 0)
				l.Produce("t", "a")
				l.Sleep(time.Second)
				if c.acked {
					require.NoError(t, l.Ack(l.MustConsume("t")))
				}
				if !c.lacking {
					file := topicdir.Cursors{Cursors: []topicdir.Cursor{{Epoch: link.Epoch, Next: 1}}}
					l.Call(func(*engine.Core) { require.NoError(t, firstPartition(l).SaveCursors(0, file, []uint32{1})) })
				}
				l.Sleep(80 * time.Minute)
				require.Equal(t, c.removed, l.Oldest() == 1)
			})
		})
	}
}

// RET-11: messages that are acked or young do not count, unless they are due too late.
func TestCountExpired(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		enginetest.RunForHours(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			l.Produce("t", "unacked", "acked", "waiting")
			want, wantLater := private.Expired{End: 3, Unacked: 2}, private.Expired{}
			if tracked {
				l.ProduceBatch(engine.Message{Topic: "t", Payload: []byte("delayed"), Delay: 24 * time.Hour})
				want = private.Expired{End: 4, Unacked: 3}
				wantLater.Unacked = 1
			}
			l.MustConsume("t")
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(70 * time.Minute)
			l.Produce("t", "young")
			l.Sleep(time.Second)
			for range 2 {
				l.Call(func(e *engine.Core) {
					got, err := e.CountExpired("t", 0, time.Hour.Milliseconds())
					require.NoError(t, err)
					require.Equal(t, want, got)
					got, err = e.CountExpired("t", 0, 2*time.Hour.Milliseconds())
					require.NoError(t, err)
					require.Equal(t, wantLater, got)
				})
				enginetest.Restarts["graceful"](l)
			}
		})
	}
}

// RET-11: a delay counts from its commit on, also behind a backlog that the ledger has not read.
func TestCountExpiredReadsTheBacklog(t *testing.T) {
	for _, backlog := range []int{0, 5000} {
		enginetest.RunForHours(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
			l.Produce("t", slices.Repeat([]string{"waiting"}, backlog)...)
			l.ProduceBatch(engine.Message{Topic: "t", Payload: []byte("soon"), Delay: time.Minute})
			l.ProduceBatch(engine.Message{Topic: "t", Payload: []byte("too late"), Delay: 24 * time.Hour})
			l.Call(func(e *engine.Core) {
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
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Machine.JumpWall(48 * time.Hour)
		l.Sleep(2 * time.Minute)
		l.ProduceBatch(engine.Message{Topic: "t", Payload: []byte("too late"), Delay: 24 * time.Hour})
		l.Sleep(time.Second)
		l.Call(func(e *engine.Core) {
			got, err := e.CountExpired("t", 0, time.Hour.Milliseconds())
			require.NoError(t, err)
			require.Equal(t, private.Expired{Unacked: 1}, got)
		})
	})
}

func TestFanoutOnlyRefusesConsumers(t *testing.T) {
	ctx := t.Context()
	e, err := engine.Open(t.TempDir(), engine.Options{})
	require.NoError(t, err)
	defer e.Close()
	topic, err := e.CreateTopic(ctx, engine.TopicSpec{Name: "t", FanoutOnly: true})
	require.NoError(t, err)
	require.True(t, topic.Tracked)
	_, err = e.Consume(ctx, engine.ConsumeRequest{Topic: "t", Wait: time.Second})
	require.ErrorIs(t, err, engine.ErrFanoutOnly)
	_, err = e.ConsumeBatch(ctx, engine.ConsumeRequest{Topic: "t", Wait: time.Second}, 2)
	require.ErrorIs(t, err, engine.ErrFanoutOnly)
	_, err = e.Redrive(ctx, engine.RedriveRequest{Topic: "t"})
	require.ErrorIs(t, err, engine.ErrFanoutOnly)
}
