package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/task"
	"narad/engine/routing"
	"narad/env"
	"narad/sim/enginetest"
)

// RTY-08: a lease that expires while its owner is frozen is no failure, but the next one is.
func TestExpiryDuringAStallIsNoFailure(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: 2 * time.Second})
		l.Produce("t", "a")
		l.MustConsume("t")
		l.Sleep(1500 * time.Millisecond)
		l.Machine.Pause(time.Second)
		l.Sleep(time.Second)
		require.Equal(t, 1, l.MustConsume("t").DeliveryCount)
		require.Equal(t, 2, l.MustConsume("t").DeliveryCount)
		require.Equal(t, 2, enginetest.Count[event.LeasesExpired](l))
	})
}

// Acks that arrived during a stall need time to be read. Instants are negative under synctest.
func TestStallHasAnAftermath(t *testing.T) {
	for _, now := range []env.Instant{1e12, -1e12} {
		var d task.StallDetector
		require.False(t, d.IsRecent(now))
		d.Beat(now)
		require.False(t, d.IsRecent(now))
		now = now.Add(task.MinStall)
		d.Beat(now)
		require.True(t, d.IsRecent(now.Add(task.StallAftermath-1)))
		require.False(t, d.IsRecent(now.Add(task.StallAftermath)))
	}
}

// Even a query fails at once on a stalled disk, since it may have to open the log.
func TestStalledDiskAnswersNoQuery(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		stalled := false
		require.NoError(t, l.Boot(engine.Options{Stalled: func() bool { return stalled }}))
		l.CreateTopic(enginetest.PlainSpec(0))
		stalled = true
		l.Call(func(e *engine.Core) {
			at := dispatch.Address{Topic: "t", Incarnation: e.TopicsByName()["t"].Info().ID}
			_, err := e.CommitHere(routing.Commit{At: at, Find: true})
			require.ErrorIs(t, err, engine.ErrDiskStalled)
		})
	})
}
