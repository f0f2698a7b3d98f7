package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/task"
	"narad/engine/routing"
	"narad/env"
)

// RTY-08: a lease that expires while its owner is frozen is no failure, but the next one is.
func TestExpiryDuringAStallIsNoFailure(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: 2 * time.Second})
		l.produce("t", "a")
		l.mustConsume("t")
		l.sleep(1500 * time.Millisecond)
		l.m.Pause(time.Second)
		l.sleep(time.Second)
		require.Equal(t, 1, l.mustConsume("t").DeliveryCount)
		require.Equal(t, 2, l.mustConsume("t").DeliveryCount)
		require.Equal(t, 2, count[event.LeasesExpired](l))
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
	inWorld(t, func(l *lab) {
		stalled := false
		require.NoError(t, l.boot(Options{Stalled: func() bool { return stalled }}))
		l.topic(one(0))
		stalled = true
		l.call(func(e *core) {
			at := dispatch.Address{Topic: "t", Incarnation: e.topics["t"].info.ID}
			_, err := e.CommitHere(routing.Commit{At: at, Find: true})
			require.ErrorIs(t, err, ErrDiskStalled)
		})
	})
}
