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
	"narad/sim/enginetest"
)

// PAU-01, PAU-03: leases that exist work as before, and a long poll sleeps until the resume.
func TestPauseStopsOnlyNewLeases(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Visibility: 2 * time.Second, Tracked: tracked})
			l.Produce("t", "acked", "nacked", "expired")
			acked, nacked := l.MustConsume("t"), l.MustConsume("t")
			l.MustConsume("t")

			l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(true)})
			l.Produce("t", "new")
			l.Call(func(e *engine.Core) {
				require.NoError(t, e.Extend("t", acked.Handle))
				require.NoError(t, e.Ack("t", acked.Handle))
				require.NoError(t, e.Nack("t", nacked.Handle))
			})
			l.RequireNoLease("t")

			var d *engine.Delivery
			var err error
			wait := l.Start(func(e *engine.Core) {
				d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second})
			})
			l.Sleep(5 * time.Second)
			passes := enginetest.Count[event.PumpPass](l)
			l.Sleep(10 * time.Second)
			require.Nil(t, d)
			require.Equal(t, passes, enginetest.Count[event.PumpPass](l), "the pump is not idle")

			l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(false)})
			resumed := l.World.Now()
			wait()
			require.NoError(t, err)
			require.Less(t, l.World.Now().Sub(resumed), 100*time.Millisecond)
			got := []string{string(d.Payload), string(l.MustConsume("t").Payload), string(l.MustConsume("t").Payload)}
			require.ElementsMatch(t, []string{"nacked", "expired", "new"}, got)
			require.Equal(t, 2, enginetest.Count[event.TopicPaused](l))
		})
	}
}

// PAU-04
func TestPauseOutlastsOtherChanges(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(true)})
		for _, change := range []func(){
			func() { l.AlterTopic("t", engine.TopicPatch{MaxInFlight: new(5), Tracked: new(true)}) },
			func() { l.Call(func(e *engine.Core) { _, err := e.PurgeTopic("t"); require.NoError(t, err) }) },
			func() { l.Machine.PowerLoss(); l.MustBoot() },
		} {
			change()
			l.Produce("t", "a")
			l.RequireNoLease("t")
		}
		l.Call(func(e *engine.Core) {
			_, err := e.Redrive(engine.RedriveRequest{Topic: "t"})
			require.ErrorIs(t, err, engine.ErrPaused)
		})
		l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(false)})
		l.MustConsume("t")
	})
}

// PAU-05: the warning counts from the oldest unacked message, even if nothing has used the
// partition since it went idle or the engine restarted.
func TestPauseWarnsBeforeRetention(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates many hours
	for _, tracked := range []bool{false, true} {
		for _, restart := range []bool{false, true} {
			enginetest.RunForHours(t, func(l *enginetest.Lab) {
				expiring := func() (is bool) {
					l.Call(func(e *engine.Core) {
						v, err := e.Describe("t")
						require.NoError(t, err)
						require.False(t, v.Partitions[1].PausedExpiring, "an empty partition")
						is = v.Partitions[0].PausedExpiring
					})
					return is
				}
				send := func() {
					l.Call(func(e *engine.Core) {
						require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("a")}))
					})
					l.Sleep(time.Second)
				}
				l.MustBoot()
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Retention: time.Hour, Expire: tracked})
				send()
				d := l.MustConsume("t")
				l.Call(func(e *engine.Core) { require.NoError(t, e.Ack("t", d.Handle)) })
				l.Sleep(10 * time.Minute)
				send()
				l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(true)})
				if restart {
					l.Machine.CrashProcess()
					l.MustBoot()
				}

				l.Sleep(43 * time.Minute)
				require.False(t, expiring())
				l.Sleep(4 * time.Minute)
				require.True(t, expiring())
				l.Sleep(5 * time.Minute)
				require.Equal(t, 1, enginetest.Count[event.PausedExpiring](l))

				l.AlterTopic("t", engine.TopicPatch{Retention: new(2 * time.Hour)})
				l.Sleep(2 * time.Minute)
				require.False(t, expiring())
				l.Sleep(40 * time.Minute)
				require.True(t, expiring())
				l.AlterTopic("t", engine.TopicPatch{Retention: new(time.Duration(0))})
				require.False(t, expiring())
				l.AlterTopic("t", engine.TopicPatch{Retention: new(2 * time.Hour)})
				l.Sleep(2 * time.Minute)
				require.True(t, expiring())
				l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(false)})
				require.False(t, expiring())
				l.MustConsume("t")
			})
		}
	}
}

// PAU-05: a round that cannot read the oldest unsettled message does not warn. A warning ends when
// retention has removed the messages.
func TestPauseWarningOfABusyPartition(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.HourlySpec(0))
		l.Produce("t", "acked")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(10 * time.Minute)
		l.Produce("t", "open")
		l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(true)})
		l.Sleep(time.Minute)
		l.Call(func(*engine.Core) { holdOpenMu(l, 40*time.Minute) })
		require.Zero(t, enginetest.Count[event.PausedExpiring](l))
		l.Sleep(6 * time.Minute)
		require.True(t, firstPartition(l).View().PausedExpiring)
		l.Sleep(30 * time.Minute)
		require.False(t, firstPartition(l).View().PausedExpiring)
	})
}

// PAU-05: the check waits for no other task, and leaves the log closed or open as it was.
func TestPauseCheckIsUnobtrusive(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, []byte("a"))
		l.Close()
		l.MustBoot()
		l.Sleep(time.Second)
		l.Call(func(*engine.Core) {
			p := firstPartition(l)
			l.Machine.AimFault(sim.FailEIO, sim.OpOpen, enginetest.Contains("p00000"))
			_, known := p.LoadHead(0)
			require.False(t, known)
			_, known = p.LoadHead(0)
			require.True(t, known)
			require.False(t, p.View().Open)

			_, err := p.OpenLog()
			require.NoError(t, err)
			l.Sleep(time.Second)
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
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second}))
			l.CreateTopic(enginetest.HourlySpec(0))
			l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: &c.paused, Tracked: new(c.delay > 0)})
			l.ProduceBatch(enginetest.Delayed(1, c.delay)...)
			l.Sleep(time.Second)
			l.Stats()
			l.Sleep(20 * time.Second)
			check := func(retention time.Duration) (opens int) {
				l.Events = nil
				l.Call(func(e *engine.Core) {
					for range 2 {
						firstPartition(l).WarnIfExpiring(ageClock(e), retention.Milliseconds())
					}
				})
				return len(l.Reported(isOpening))
			}
			require.Zero(t, check(time.Hour), name)
			require.Equal(t, c.opens, check(20*time.Second), name)
			require.Equal(t, c.warnings, enginetest.Count[event.PausedExpiring](l), name)
		})
	}
}

// PAU-05: the warning is the owner's.
func TestPauseWarningEndsWithAMove(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(true), Retention: new(time.Hour)})
		warns := func() bool {
			s.Call(func(e *engine.Core) { firstPartition(s.Lab).WarnIfExpiring(ageClock(e), 100) })
			return firstPartition(s.Lab).View().PausedExpiring
		}
		require.True(t, warns())
		s.Decide(metastore.Flip(s.At))
		require.False(t, warns())
	})
}

// ageClock returns a clock that has seen no jump.
func ageClock(e *engine.Core) *age.Clock {
	c := new(age.Clock)
	_ = c.Load(e.Root(), e.Now(), e.Env().Wall().UnixMilli())
	c.Observe(e.Now(), e.Env().Wall().UnixMilli())
	return c
}
