package engine

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
)

func (l *lab) setRetention(d time.Duration) (err error) {
	l.call(func(e *core) { _, err = e.AlterTopic("t", TopicPatch{Retention: new(d)}) })
	return err
}

// RTY-03: a delay or backoff that no message could survive is refused, and the lease stays.
func TestBackoffBeyondRetentionIsRefused(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.trackedHourly()
		l.produce("t", "a")
		d, long := l.mustConsume("t"), []time.Duration{time.Second, 2 * time.Hour}
		l.call(func(e *core) {
			require.ErrorContains(t, e.Apply("t", d.Handle, private.Action{Op: private.OpNackAfter, For: time.Hour}), "the retention of topic t")
			require.ErrorContains(t, e.Apply("t", d.Handle, private.Action{Op: private.OpReleaseAfter, For: time.Hour}), "the retention of topic t")
			_, err := e.CreateTopic(TopicSpec{Name: "u", Retention: time.Hour, Backoff: long})
			require.ErrorIs(t, err, ErrInvalid)
			_, err = e.AlterTopic("t", TopicPatch{Backoff: &long})
			require.ErrorIs(t, err, ErrInvalid)
			_, err = e.AlterTopic("t", TopicPatch{Backoff: &long, Retention: new(time.Duration(0))})
			require.NoError(t, err)
		})
		require.ErrorContains(t, l.setRetention(time.Hour), "outlasts retention_ms")
		require.NoError(t, l.ack(d))

		l.close()
		l.mustBoot()
		l.call(func(e *core) {
			err := e.Apply("t", d.Handle, private.Action{Op: private.OpNackAfter, For: time.Second})
			require.ErrorIs(t, err, ErrLeaseGone, "the ledger is closed")
		})
	})
}

// RTY-03: a release makes no dead letter, so a dead-letter topic allows it no longer delay.
func TestReleaseBeyondRetentionIsRefused(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "dead", Tracked: true})
		spec := hourly(0)
		spec.MaxDeliveries, spec.DeadLetterTopic = 3, "dead"
		l.topic(spec)
		l.produce("t", "a")
		d := l.mustConsume("t")
		l.call(func(e *core) {
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpReleaseAfter, For: time.Hour}), ErrInvalid)
			require.NoError(t, e.Apply("t", d.Handle, private.Action{Op: private.OpNackAfter, For: time.Hour}))
		})
	})
}

// RTY-03: a shorter retention waits for delayed messages wherever they are, and then goes on.
func TestRetentionWaitsForDelays(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates many hours
	const delay = 3 * time.Hour
	for name, c := range map[string]struct {
		backlog, delayed int
		down             time.Duration
	}{
		"in memory":              {delayed: 1},
		"in runs":                {delayed: 40},
		"behind a backlog":       {backlog: 40, delayed: 1},
		"stopped until long due": {delayed: 1, down: 10 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			inHours(t, func(l *lab) {
				require.NoError(t, l.boot(tiny))
				l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
				l.send(append(delayed(c.backlog, 0), delayed(c.delayed, delay)...)...)
				require.NoError(t, l.setRetention(time.Hour))
				l.sleep(delay - time.Hour)
				require.Equal(t, 1, count[event.RetentionHeld](l))
				if c.down > 0 {
					l.close()
					l.sleep(c.down)
					require.NoError(t, l.boot(tiny))
				} else {
					l.sleep(time.Hour)
				}
				l.sleep(50 * time.Minute)
				require.Empty(t, l.reported(isRemoval))
				for range c.backlog + c.delayed {
					require.NoError(t, l.ack(l.mustConsume("t")))
				}
				l.sleep(6 * time.Minute)
				require.NotEmpty(t, l.reported(isRemoval))
			})
		})
	}
}

// A backlog that expires at once is searched once, not again for each of its segments.
func TestSearchOfTheLogIsLinear(t *testing.T) {
	const segments = 60
	inHours(t, func(l *lab) {
		o := tiny
		o.SegmentBytes, o.CacheBytes = 4096, 1
		require.NoError(t, l.boot(o))
		l.trackedHourly()
		for range segments {
			l.send(Message{Payload: make([]byte, 4096)})
			l.sleep(100 * time.Millisecond)
		}
		reads := 0
		l.m.AimFault(sim.FailEIO, sim.OpRead, func(path string) bool {
			if strings.HasSuffix(path, ".log") {
				reads++
			}
			return false
		})
		l.sleep(70 * time.Minute)
		require.EqualValues(t, segments, l.stats().Oldest)
		require.Less(t, reads, 10*segments)
	})
}

// RTY-03: a plain topic has no delays, so a record that cannot be read does not hold up retention.
func TestPlainTopicIsNotSearchedForDelays(t *testing.T) {
	inHours(t, func(l *lab) {
		o := Options{SegmentBytes: 4 << 10, CacheBytes: 1, IdleAfter: 3 * time.Hour}
		require.NoError(t, l.boot(o))
		l.topic(hourly(0))
		for range 2 {
			l.into(0, make([]byte, 5<<10))
		}
		l.sleep(10 * time.Minute) // retention has read the segment's age
		l.failReads("00.log")
		l.sleep(2 * time.Hour)
		require.EqualValues(t, 2, l.first().View().Oldest)
	})
}

// RTY-05, RTY-11: whichever read fails, no message comes early, and no duplicate comes at all.
func TestIntakeSurvivesAFailedCall(t *testing.T) {
	eachPartitionCall(t, sim.FailRetryable, func(l *lab, arm func()) {
		o := tiny
		o.CacheBytes, o.SegmentBytes = 1, 4<<10
		require.NoError(t, l.boot(o))
		l.topic(oneTracked)
		l.send(delayed(12, 2*time.Second)...)
		for _, id := range []string{"a", "b", "a"} {
			l.send(Message{ID: id, Payload: make([]byte, 5<<10), Delay: time.Hour})
			l.sleep(100 * time.Millisecond)
		}
		l.close()
		l.editPartition(ledger.Quarantine) // every record is taken in again
		arm()
		require.NoError(t, l.boot(o))
		l.sleep(5 * time.Second)
		l.m.ClearFaults()
		l.sleep(2 * time.Second)
		require.Len(t, l.drained("t", 0), 12)
		require.EqualValues(t, 2, l.stats().Delayed)
	})
}

// RTY-05: only a slow append of a delayed message is noted on disk. A note that cannot be written
// or read fails neither a produce nor a start.
func TestNoteOfSlowAppends(t *testing.T) {
	inWorld(t, func(l *lab) {
		const note = statefile.IngressDir + "/" + statefile.SlowAppendsName
		isNoted := func() bool {
			_, _, err := l.m.Disk().Lookup(l.m.Disk().Root(), "data/"+note)
			return err == nil
		}
		l.mustBoot()
		l.topic(oneTracked)
		l.send(delayed(1, time.Minute)...)
		l.setSyncTime(time.Second)
		l.send(delayed(1, 0)...)
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: named(statefile.IngressDir)})
		l.send(delayed(1, time.Minute)...)
		l.m.ClearFaults()
		require.False(t, isNoted())
		m := Message{Payload: []byte("a")}
		m.Fields = (&segment.Attributes{ID: "a", SentMs: 1, DelayMs: 5000}).Append(nil)
		l.send(m)
		require.True(t, isNoted())
		l.setSyncTime(0)
		l.close()
		l.tamper(note, replaceBy([]byte("torn")))
		l.mustBoot()
	})
}

// RTY-03: a short backoff on an old message is awaited, but a message that keeps failing does not
// pin its log.
func TestRetentionWaitsForOneBackoff(t *testing.T) {
	inHours(t, func(l *lab) {
		l.mustBoot()
		l.trackedHourly(30 * time.Minute)
		l.produce("t", "a")
		l.sleep(55 * time.Minute)
		l.mustConsume("t") // the lease expires
		l.sleep(40 * time.Minute)
		d := l.mustConsume("t")
		require.Equal(t, 2, d.DeliveryCount)
		l.call(func(e *core) {
			require.ErrorContains(t, e.Apply("t", d.Handle, private.Action{Op: private.OpNackAfter, For: time.Minute}), "cannot be delayed again")
		})
		l.apply(d, private.Action{Op: private.OpExtend, For: time.Minute})
		l.apply(d, private.Action{Op: private.OpNack})
		l.sleep(2 * time.Minute)
		require.Contains(t, l.events, event.OpenExpired{Key: Key{Topic: "t"}, Count: 1})
	})
}

// RTY-05: the time in the WAL counts towards a delay, across a restart.
func TestDelayCountsFromTheProduce(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.call(func(e *core) { e.dispatcher.Stop() })
		l.send(delayed(1, 20*time.Second)...)
		accepted := l.w.Now()
		l.m.CrashProcess()
		l.sleep(15 * time.Second)
		l.mustBoot()
		l.consumeAfter(accepted, 20*time.Second)
	})
}

// RTY-05: the time that a slow sync takes comes before the 202, and does not count.
func TestSlowAppendShortensNoDelay(t *testing.T) {
	var s delayStarts
	s.begin(1000)
	require.Zero(t, s.waitedMs(1000, 9000))
	s.end(1000, 9000)
	require.Zero(t, s.waitedMs(1000, 9001))
	require.EqualValues(t, 2000-record.ResponseMs, s.waitedMs(1000, 11_000))
	require.EqualValues(t, 1000-record.ResponseMs, s.waitedMs(10_000, 11_000))
}

// RTY-05: nor does it count after a restart before the message was dispatched.
func TestSlowAppendIsRememberedAcrossRestarts(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.call(func(e *core) { e.dispatcher.Stop() })
		l.m.SetLatency(sim.Latency{Sync: sim.Range{Min: 4 * time.Second, Max: 4 * time.Second}})
		l.call(func(e *core) { // the delay counts although the last batch of the append has none
			errs := make([]error, 2)
			e.ProduceEach([][]Message{
				{{Topic: "t", Payload: []byte("a"), Delay: 20 * time.Second}},
				{{Topic: "none", Payload: []byte("b")}},
			}, errs)
			require.NoError(t, errs[0])
		})
		accepted := l.w.Now()
		l.m.CrashProcess()
		l.m.SetLatency(sim.Latency{})
		l.sleep(15 * time.Second)
		l.mustBoot()
		l.consumeAfter(accepted, 20*time.Second)
	})
}

// RTY-05: a disk that is slow to read a delayed message does not postpone it.
func TestSlowReadLengthensNoDelay(t *testing.T) {
	inWorld(t, func(l *lab) {
		// Messages that fill several frames, and no cache, make the ledger read from the disk.
		require.NoError(t, l.boot(Options{CacheBytes: 1}))
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		slow := sim.Range{Min: 2 * time.Second, Max: 2 * time.Second}
		l.m.SetLatency(sim.Latency{Read: slow, Waits: 1_000_000})
		large := Message{Payload: make([]byte, 512<<10), Delay: 2 * time.Minute}
		l.send(large, large, large)
		accepted := l.w.Now()
		l.sleep(100 * time.Second)
		l.m.SetLatency(sim.Latency{})
		l.consumeAfter(accepted, 2*time.Minute)
	})
}

// RTY-05: the sending time of a message that is produced again may be from another node's clock.
func TestDelayIgnoresTheSendingTime(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		a := segment.Attributes{ID: "a", SentMs: 1, DelayMs: 5000}
		m := Message{Payload: []byte("a")}
		m.Fields = a.Append(nil)
		l.send(m)
		l.consumeAfter(l.w.Now(), 5*time.Second)
	})
}

// RTY-03: retention still waits for an overdue message that was released, or that has deliveries
// left before its dead-letter topic.
func TestRetentionWaitsForAnOverdueMessage(t *testing.T) {
	for _, op := range []private.AckOp{private.OpRelease, private.OpNack} {
		inHours(t, func(l *lab) {
			l.mustBoot()
			l.topic(TopicSpec{Name: "dead", Tracked: true})
			l.topic(TopicSpec{Name: "t", Partitions: 1, MaxDeliveries: 10, DeadLetterTopic: "dead"})
			l.produce("t", "a")
			l.apply(l.mustConsume("t"), private.Action{Op: private.OpNackAfter, For: 2 * time.Hour})
			require.NoError(t, l.setRetention(time.Hour))
			l.sleep(2*time.Hour + time.Minute)
			l.apply(l.mustConsume("t"), private.Action{Op: op})
			l.sleep(10 * time.Minute)
			require.NoError(t, l.ack(l.mustConsume("t")))
		})
	}
}

func TestRemovingTheDeadLetterTopicChecksTheBackoff(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "dead", Tracked: true})
		spec := hourly(0)
		spec.MaxDeliveries, spec.DeadLetterTopic, spec.Backoff = 3, "dead", []time.Duration{6 * time.Hour}
		l.topic(spec)
		l.call(func(e *core) {
			_, err := e.AlterTopic("t", TopicPatch{MaxDeliveries: new(0), DeadLetterTopic: new("")})
			require.ErrorContains(t, err, "outlasts retention_ms")
		})
	})
}

// RET-11: messages that are acked, young or still delayed do not count.
func TestCountExpired(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		inHours(t, func(l *lab) {
			l.mustBoot()
			l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			l.produce("t", "unacked", "acked", "waiting")
			want := private.Expired{End: 3, Unacked: 2}
			if tracked {
				l.send(Message{Topic: "t", Payload: []byte("delayed"), Delay: 24 * time.Hour})
				want.End++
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
					require.Zero(t, got)
				})
				stops["graceful"](l)
			}
		})
	}
}

// Retention is no sign of consumers, but a consume is, and so is an ack from before a restart.
func TestFanoutOnly(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		inHours(t, func(l *lab) {
			fanoutOnly := func() (is bool) {
				l.call(func(e *core) {
					require.NoError(t, e.LoadStats("t", 0))
					v, _ := e.Describe("t")
					is = v.Partitions[0].FanoutOnly
				})
				return is
			}
			l.mustBoot()
			l.topic(TopicSpec{Name: "t", Partitions: 1, Retention: time.Hour, Tracked: tracked})
			require.False(t, fanoutOnly())
			l.topic(TopicSpec{Name: "child", Partitions: 1})
			l.attach("t", "child", 0)
			l.produce("t", "expires")
			l.sleep(70 * time.Minute)
			require.EqualValues(t, 1, l.oldest())
			require.True(t, fanoutOnly())
			if tracked {
				require.Contains(t, l.events, event.OpenExpired{Key: Key{Topic: "t"}, Count: 1, FanoutOnly: true})
			}

			l.requireEmpty("t", 0)
			require.False(t, fanoutOnly())
			l.produce("t", "acked", "stuck")
			require.NoError(t, l.ack(l.mustConsume("t")))
			stops["graceful"](l)
			require.False(t, fanoutOnly())
		})
	}
}
