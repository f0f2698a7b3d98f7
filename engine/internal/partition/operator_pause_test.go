package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/age"
	"narad/engine/event"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim"
)

// PAU-01, PAU-03: leases that exist work as before, and a long poll sleeps until the resume.
func TestPauseStopsOnlyNewLeases(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Visibility: 2 * time.Second, Tracked: tracked})
			l.produce("t", "acked", "nacked", "expired")
			acked, nacked := l.mustConsume("t"), l.mustConsume("t")
			l.mustConsume("t")

			l.alter("t", engine.TopicPatch{DeliveryPaused: new(true)})
			l.produce("t", "new")
			l.call(func(e *core) {
				require.NoError(t, e.Extend("t", acked.Handle))
				require.NoError(t, e.Ack("t", acked.Handle))
				require.NoError(t, e.Nack("t", nacked.Handle))
			})
			l.requireNoLease("t")

			var d *engine.Delivery
			var err error
			wait := l.start(func(e *core) {
				d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second})
			})
			l.sleep(5 * time.Second)
			passes := count[event.PumpPass](l)
			l.sleep(10 * time.Second)
			require.Nil(t, d)
			require.Equal(t, passes, count[event.PumpPass](l), "the pump is not idle")

			l.alter("t", engine.TopicPatch{DeliveryPaused: new(false)})
			resumed := l.w.Now()
			wait()
			require.NoError(t, err)
			require.Less(t, l.w.Now().Sub(resumed), 100*time.Millisecond)
			got := []string{string(d.Payload), string(l.mustConsume("t").Payload), string(l.mustConsume("t").Payload)}
			require.ElementsMatch(t, []string{"nacked", "expired", "new"}, got)
			require.Equal(t, 2, count[event.TopicPaused](l))
		})
	}
}

// PAU-04
func TestPauseOutlastsOtherChanges(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.alter("t", engine.TopicPatch{DeliveryPaused: new(true)})
		for _, change := range []func(){
			func() { l.alter("t", engine.TopicPatch{MaxInFlight: new(5), Tracked: new(true)}) },
			func() { l.call(func(e *core) { _, err := e.PurgeTopic("t"); require.NoError(t, err) }) },
			func() { l.m.PowerLoss(); l.mustBoot() },
		} {
			change()
			l.produce("t", "a")
			l.requireNoLease("t")
		}
		l.call(func(e *core) {
			_, err := e.Redrive(engine.RedriveRequest{Topic: "t"})
			require.ErrorIs(t, err, engine.ErrPaused)
		})
		l.alter("t", engine.TopicPatch{DeliveryPaused: new(false)})
		l.mustConsume("t")
	})
}

// PAU-05: the warning counts from the oldest unacked message, even if nothing has used the
// partition since it went idle or the engine restarted.
func TestPauseWarnsBeforeRetention(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates many hours
	for _, tracked := range []bool{false, true} {
		for _, restart := range []bool{false, true} {
			inHours(t, func(l *lab) {
				expiring := func() (is bool) {
					l.call(func(e *core) {
						v, err := e.Describe("t")
						require.NoError(t, err)
						require.False(t, v.Partitions[1].PausedExpiring, "an empty partition")
						is = v.Partitions[0].PausedExpiring
					})
					return is
				}
				send := func() {
					l.call(func(e *core) {
						require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("a")}))
					})
					l.sleep(time.Second)
				}
				l.mustBoot()
				l.topic(engine.TopicSpec{Name: "t", Partitions: 2, Retention: time.Hour, Expire: tracked})
				send()
				d := l.mustConsume("t")
				l.call(func(e *core) { require.NoError(t, e.Ack("t", d.Handle)) })
				l.sleep(10 * time.Minute)
				send()
				l.alter("t", engine.TopicPatch{DeliveryPaused: new(true)})
				if restart {
					l.m.CrashProcess()
					l.mustBoot()
				}

				l.sleep(43 * time.Minute)
				require.False(t, expiring())
				l.sleep(4 * time.Minute)
				require.True(t, expiring())
				l.sleep(5 * time.Minute)
				require.Equal(t, 1, count[event.PausedExpiring](l))

				l.alter("t", engine.TopicPatch{Retention: new(2 * time.Hour)})
				l.sleep(2 * time.Minute)
				require.False(t, expiring())
				l.sleep(40 * time.Minute)
				require.True(t, expiring())
				l.alter("t", engine.TopicPatch{Retention: new(time.Duration(0))})
				require.False(t, expiring())
				l.alter("t", engine.TopicPatch{Retention: new(2 * time.Hour)})
				l.sleep(2 * time.Minute)
				require.True(t, expiring())
				l.alter("t", engine.TopicPatch{DeliveryPaused: new(false)})
				require.False(t, expiring())
				l.mustConsume("t")
			})
		}
	}
}

// PAU-05: a round that cannot read the oldest unsettled message does not warn. A warning ends when
// retention has removed the messages.
func TestPauseWarningOfABusyPartition(t *testing.T) {
	inHours(t, func(l *lab) {
		l.mustBoot()
		l.topic(hourly(0))
		l.produce("t", "acked")
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.sleep(10 * time.Minute)
		l.produce("t", "open")
		l.alter("t", engine.TopicPatch{DeliveryPaused: new(true)})
		l.sleep(time.Minute)
		l.call(func(*core) { l.holdOpenMu(40 * time.Minute) })
		require.Zero(t, count[event.PausedExpiring](l))
		l.sleep(6 * time.Minute)
		require.True(t, l.first().View().PausedExpiring)
		l.sleep(30 * time.Minute)
		require.False(t, l.first().View().PausedExpiring)
	})
}

// PAU-05: the check waits for no other task, and leaves the log closed or open as it was.
func TestPauseCheckIsUnobtrusive(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.into(0, []byte("a"))
		l.close()
		l.mustBoot()
		l.sleep(time.Second)
		l.call(func(*core) {
			p := l.first()
			l.m.AimFault(sim.FailEIO, sim.OpOpen, contains("p00000"))
			_, known := p.LoadHead(0)
			require.False(t, known)
			_, known = p.LoadHead(0)
			require.True(t, known)
			require.False(t, p.View().Open)

			_, err := p.OpenLog()
			require.NoError(t, err)
			l.sleep(time.Second)
			p.LoadHead(1)
			require.True(t, p.View().Open)

			p.Queue().OpenMu().Lock()
			defer p.Queue().OpenMu().Unlock()
			_, known = p.HasUnsettledBefore(0)
			require.False(t, known, "the consumer state has not been read")
		})
	})
}

// PAU-05: only a pause that holds back an old message warns. The check opens a closed log once, and
// only when it has a record that is old enough.
func TestWhichPartitionsWarnOfExpiry(t *testing.T) {
	for name, c := range map[string]struct {
		paused          bool
		delay           time.Duration
		warnings, opens int
	}{
		"paused":  {paused: true, warnings: 1, opens: 1},
		"running": {},
		"not due": {paused: true, delay: 20 * time.Minute},
	} {
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(engine.Options{IdleAfter: time.Second}))
			l.topic(hourly(0))
			l.alter("t", engine.TopicPatch{DeliveryPaused: &c.paused, Tracked: new(c.delay > 0)})
			l.send(delayed(1, c.delay)...)
			l.sleep(time.Second)
			l.stats()
			l.sleep(20 * time.Second)
			check := func(retention time.Duration) (opens int) {
				l.events = nil
				l.call(func(e *core) {
					for range 2 {
						l.first().WarnIfExpiring(ageClock(e), retention.Milliseconds())
					}
				})
				return len(l.reported(isOpening))
			}
			require.Zero(t, check(time.Hour), name)
			require.Equal(t, c.opens, check(20*time.Second), name)
			require.Equal(t, c.warnings, count[event.PausedExpiring](l), name)
		})
	}
}

// PAU-05: the warning is the owner's.
func TestPauseWarningEndsWithAMove(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.alter("t", engine.TopicPatch{DeliveryPaused: new(true), Retention: new(time.Hour)})
		warns := func() bool {
			s.call(func(e *core) { s.first().WarnIfExpiring(ageClock(e), 100) })
			return s.first().View().PausedExpiring
		}
		require.True(t, warns())
		s.decide(metastore.Flip(s.at))
		require.False(t, warns())
	})
}

// ageClock returns a clock that has seen no jump.
func ageClock(e *core) *age.Clock {
	c := new(age.Clock)
	_ = c.Load(e.Root(), e.Now(), envOf(e).Wall().UnixMilli())
	c.Observe(e.Now(), envOf(e).Wall().UnixMilli())
	return c
}
