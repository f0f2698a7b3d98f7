package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/schedule"
	"narad/sim"
	"narad/sim/enginetest"
)

// The simulated clock starts at midnight UTC on 1 January 2026.

var everyTenMinutes = engine.TopicSpec{Name: "t", Schedule: "*/10 * * * *"}

// runs acks all of topic t's messages, and returns the day and time of their occurrences.
func runs(l *enginetest.Lab) (times []string) {
	for {
		d, err := l.Consume("t", time.Second)
		if err != nil {
			require.ErrorIs(l.T, err, engine.ErrEmpty)
			return times
		}
		at, err := time.Parse(time.RFC3339, d.Headers[engine.ScheduleHeader])
		require.NoError(l.T, err)
		times = append(times, at.Format("2 15:04"))
		require.NoError(l.T, l.Ack(d))
	}
}

func TestScheduledMessage(t *testing.T) {
	for _, ordered := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Ordered: ordered, MaxSizeBytes: 1})
			l.ProduceBatch(engine.Message{Key: []byte("k"), Payload: []byte("fills the topic")})
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.AlterTopic("t", engine.TopicPatch{Schedule: new("5 1 * * *"), TimeZone: new("Europe/Berlin")})

			d, err := l.Consume("t", time.Hour)
			require.NoError(t, err)
			late := time.Duration(l.Machine.Wall().UnixMilli())*time.Millisecond%time.Hour - 5*time.Minute
			require.True(t, late >= 0 && late < 200*time.Millisecond, late)
			require.Equal(t, "schedule-2026-01-01T00:05:00Z", d.ID)
			require.Equal(t, "2026-01-01T01:05:00+01:00", d.Headers[engine.ScheduleHeader])
			require.Equal(t, "{}", string(d.Payload))
			l.Close()
		})
	}
}

// SCH-01: the restart comes long after the deduplication window.
func TestRunIsProducedOnceThroughACrash(t *testing.T) {
	for _, point := range []string{"schedule: claimed, not stored", "schedule: stored, claim not closed"} {
		enginetest.RunForHours(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Schedule: "1 0 * * *", DeleteAcked: true})
			l.Machine.ArmCrashAt(sim.PowerFailure, point, 1)
			l.Sleep(3 * time.Hour)
			l.MustBoot()
			require.Equal(t, []string{"1 00:01"}, runs(l), point)
			l.Close()
			l.MustBoot()
			require.Empty(t, runs(l))
		})
	}
}

// SCH-01
func TestOnlyTheLatestRunFollowsAnOutage(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(everyTenMinutes)
		l.Sleep(15 * time.Minute)
		l.Machine.PowerLoss()
		l.Sleep(30 * time.Minute)
		l.MustBoot()
		l.Sleep(10 * time.Minute)
		require.ElementsMatch(t, []string{"1 00:10", "1 00:40", "1 00:50"}, runs(l))
		require.Equal(t, 1, enginetest.Count[event.RunsMissed](l))
	})
}

// SCH-02
func TestScheduleOutlivesAWrongDate(t *testing.T) {
	const days = 20 * 24 * time.Hour
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.Machine.JumpWall(days)
		l.CreateTopic(everyTenMinutes)
		l.Sleep(time.Minute)
		l.Machine.JumpWall(-days)
		l.Sleep(10 * time.Minute)
		require.Equal(t, []string{"1 00:10"}, runs(l))

		l.Machine.JumpWall(30 * time.Minute)
		l.Sleep(10 * time.Minute)
		require.ElementsMatch(t, []string{"1 00:40", "1 00:50"}, runs(l))
		l.Machine.JumpWall(-30 * time.Minute)
		l.Sleep(40 * time.Minute)
		require.ElementsMatch(t, []string{"1 00:20", "1 00:30", "1 01:00"}, runs(l))
	})
}

// SCH-02
func TestScheduleOutlivesAnOutageUnderAWrongDate(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(everyTenMinutes)
		l.Sleep(time.Minute)
		l.Machine.JumpWall(48 * time.Hour)
		l.Sleep(time.Minute)
		l.Close()
		l.Sleep(20 * time.Minute)
		l.MustBoot()
		require.ElementsMatch(t, []string{"3 00:00", "3 00:20"}, runs(l))
		for _, want := range []string{"2 00:20", "1 00:20"} { // corrected in two steps
			l.Machine.JumpWall(-24 * time.Hour)
			l.Sleep(time.Minute)
			require.Equal(t, []string{want}, runs(l))
		}
	})
}

// SCH-01: the probe of the partition outlasts the occurrence for which it was made.
func TestStaleRunIsNotClaimed(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(everyTenMinutes)
		l.Sleep(9*time.Minute + 59*time.Second)
		l.Machine.HangDisk(15 * time.Minute)
		l.Sleep(16 * time.Minute)
		require.Equal(t, []string{"1 00:20"}, runs(l))
	})
}

func TestScheduleFollowsItsTopic(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(everyTenMinutes)
		l.Sleep(11 * time.Minute)
		l.PurgeTopic("t")
		l.Sleep(10 * time.Minute)
		require.Equal(t, []string{"1 00:20"}, runs(l))

		l.AlterTopic("t", engine.TopicPatch{Schedule: new("")})
		l.Sleep(20 * time.Minute)
		l.AlterTopic("t", engine.TopicPatch{Schedule: new("*/15 * * * *")})
		l.Sleep(5 * time.Minute)
		require.Equal(t, []string{"1 00:45"}, runs(l))
		require.Zero(t, enginetest.Count[event.RunsMissed](l))
	})
}

// SCH-04: a run is open while it waits, is leased or awaits a retry, also behind other messages.
func TestScheduleSkipsWhileARunIsOpen(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{
			Name: "t", Schedule: "*/10 * * * *", Overlap: engine.OverlapSkip,
			Visibility: 15 * time.Minute, Backoff: []time.Duration{15 * time.Minute},
		})
		l.ProduceBatch(engine.Message{ID: "schedule-of-mine", Payload: []byte("no run"), Delay: 24 * time.Hour})
		l.Sleep(21 * time.Minute)
		require.Equal(t, "schedule-2026-01-01T00:10:00Z", l.MustConsume("t").ID)
		l.Sleep(20 * time.Minute) // the lease lapses at 00:36
		require.Equal(t, 3, enginetest.Count[event.RunSkipped](l))
		l.Machine.PowerLoss()
		l.MustBoot()
		l.Sleep(11 * time.Minute)
		require.Equal(t, []string{"1 00:10"}, runs(l))
		l.Sleep(10 * time.Minute)
		require.Equal(t, []string{"1 01:00"}, runs(l))

		view, err := l.Engine.Describe("t")
		require.NoError(t, err)
		require.EqualValues(t, 4, view.Schedule.Skipped)
		require.Equal(t, "00:50", view.Schedule.LastSkipped.Format("15:04"))
		require.Zero(t, view.Schedule.MissedAt)
	})
}

// SCH-05: the scheduler finishes the claim, and the run is not doubled.
func TestManualRunIsProducedOnceThroughACrash(t *testing.T) {
	for _, point := range []string{"schedule: claimed, not stored", "schedule: stored, claim not closed"} {
		enginetest.RunForHours(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(everyTenMinutes)
			l.Sleep(90 * time.Second)
			l.Machine.ArmCrashAt(sim.PowerFailure, point, 1)
			l.Start(func(e *engine.Core) { _, _ = e.RunSchedule(schedule.Request{Topic: "t"}) })
			l.Sleep(10 * time.Minute)
			l.MustBoot()
			l.Sleep(5 * time.Second)
			require.ElementsMatch(t, []string{"1 00:01", "1 00:10"}, runs(l), point)
			require.Zero(t, enginetest.Count[event.RunsMissed](l))
		})
	}
}

// An earlier release has read the open step up to Sunday. 1 January is a Thursday.
func TestStoredExpressionKeepsItsTimes(t *testing.T) {
	const ambiguous = "1 0 * * 4/3"
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		spec := engine.TopicSpec{Name: "t", Schedule: ambiguous}
		l.Call(func(e *engine.Core) {
			_, err := e.CreateTopic(spec)
			require.ErrorIs(t, err, engine.ErrInvalid)
			require.ErrorContains(t, err, "thu in Kubernetes")
		})

		spec.BackupMs = 1
		l.CreateTopic(spec)
		l.AlterTopic("t", engine.TopicPatch{SchedulePayload: new("[]")})
		l.AlterTopic("t", engine.TopicPatch{Schedule: new(ambiguous)})
		l.Sleep(2 * time.Minute)
		l.Machine.JumpWall(3 * 24 * time.Hour)
		l.Sleep(2 * time.Minute)
		require.ElementsMatch(t, []string{"1 00:01", "4 00:01"}, runs(l))

		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Schedule: new("2 0 * * 4/3")})
			require.ErrorIs(t, err, engine.ErrInvalid)
			changed, err := e.AlterTopic("t", engine.TopicPatch{TimeZone: new("europe/berlin")})
			require.NoError(t, err)
			require.Equal(t, "Europe/Berlin", changed.TimeZone)
		})
	})
}
