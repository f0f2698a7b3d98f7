package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/sim/enginetest"
)

// A ledger that waits costs no more than an empty one, and still acts on time after a step of the
// wall clock.
func TestWaitingCostsNothing(t *testing.T) {
	const wait = 5 * time.Minute
	for name, begin := range map[string]func(l *enginetest.Lab){
		"delay": func(l *enginetest.Lab) { l.ProduceBatch(enginetest.Delayed(1, wait)...) },
		"run":   func(l *enginetest.Lab) { l.ProduceBatch(enginetest.Delayed(100, wait)...) },
		"lease": func(l *enginetest.Lab) { l.ProduceBatch(enginetest.Delayed(1, 0)...); l.MustConsume("t") },
		"backoff": func(l *enginetest.Lab) {
			l.ProduceBatch(enginetest.Delayed(1, 0)...)
			nack := nackForHour
			nack.For = wait
			l.Apply(l.MustConsume("t"), nack)
		},
	} {
		for _, step := range []time.Duration{-time.Hour, time.Hour} {
			enginetest.Run(t, func(l *enginetest.Lab) {
				require.NoError(t, l.Boot(enginetest.TinyLedger))
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: wait})
				l.RequireEmpty("t", 5*time.Second)
				empty := stepsIn(l, 10*time.Second)
				start := l.World.Now()
				begin(l)
				l.Sleep(10 * time.Second)
				require.InDelta(t, empty, stepsIn(l, 10*time.Second), 10, name)

				l.Machine.JumpWall(step)
				l.Sleep(wait - 5*time.Second - l.Since(start))
				_, err := l.Consume("t", 10*time.Second)
				require.NoError(t, err, name)
				require.InDelta(t, wait, l.Since(start), float64(300*time.Millisecond), name)
			})
		}
	}
}

func TestRestingBacklogAges(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(enginetest.Delayed(1, time.Second)...)
		l.Sleep(time.Minute + time.Second)
		require.True(t, firstPartition(l).Tracker().IsResting())
		require.InDelta(t, 60_000, firstPartition(l).View().OverdueMs, 200)
	})
}

// RTY-08: the stall begins while the timer sleeps.
func TestStallExcusesARestingLease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Minute})
		l.ProduceBatch(enginetest.Delayed(1, 0)...)
		l.MustConsume("t")
		l.Sleep(20 * time.Second)
		require.True(t, firstPartition(l).Tracker().IsResting())
		l.Machine.Pause(time.Minute)
		l.Sleep(time.Minute + time.Second)
		require.Equal(t, 1, l.MustConsume("t").DeliveryCount)
	})
}

// RTY-13
func TestRestingLedgerGivesUpMemory(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const budget = 128
		require.NoError(t, l.Boot(engine.Options{LedgerEntries: budget}))
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(enginetest.Delayed(budget-8, time.Hour)...)
		l.Sleep(10 * time.Second)
		tr := firstPartition(l).Tracker()
		require.True(t, tr.IsResting())
		require.Greater(t, tr.Ledger().InMemory(), budget/2)

		l.CreateTopic(engine.TopicSpec{Name: "other", Partitions: 1, Tracked: true})
		for _, m := range enginetest.Delayed(budget, time.Hour) {
			m.Topic = "other"
			l.Call(func(e *engine.Core) { require.NoError(t, e.Produce(m)) })
		}
		l.Sleep(10 * time.Second)
		other := mustTopic(l.Engine, "other").Partitions()[0].Tracker()
		require.LessOrEqual(t, tr.Ledger().InMemory()+other.Ledger().InMemory(), budget)
	})
}
