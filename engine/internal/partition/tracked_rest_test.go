package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
)

// A ledger that waits costs no more than an empty one, and still acts on time after a step of the
// wall clock.
func TestWaitingCostsNothing(t *testing.T) {
	const wait = 5 * time.Minute
	for name, begin := range map[string]func(l *lab){
		"delay": func(l *lab) { l.send(delayed(1, wait)...) },
		"run":   func(l *lab) { l.send(delayed(100, wait)...) },
		"lease": func(l *lab) { l.send(delayed(1, 0)...); l.mustConsume("t") },
		"backoff": func(l *lab) {
			l.send(delayed(1, 0)...)
			nack := nackForHour
			nack.For = wait
			l.apply(l.mustConsume("t"), nack)
		},
	} {
		for _, step := range []time.Duration{-time.Hour, time.Hour} {
			inWorld(t, func(l *lab) {
				require.NoError(t, l.boot(tiny))
				l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: wait})
				l.requireEmpty("t", 5*time.Second)
				empty := l.stepsIn(10 * time.Second)
				start := l.w.Now()
				begin(l)
				l.sleep(10 * time.Second)
				require.InDelta(t, empty, l.stepsIn(10*time.Second), 10, name)

				l.m.JumpWall(step)
				l.sleep(wait - 5*time.Second - l.since(start))
				_, err := l.consume("t", 10*time.Second)
				require.NoError(t, err, name)
				require.InDelta(t, wait, l.since(start), float64(300*time.Millisecond), name)
			})
		}
	}
}

func TestRestingBacklogAges(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(oneTracked)
		l.send(delayed(1, time.Second)...)
		l.sleep(time.Minute + time.Second)
		require.True(t, l.first().Tracker().IsResting())
		require.InDelta(t, 60_000, l.first().View().OverdueMs, 200)
	})
}

// RTY-08: the stall begins while the timer sleeps.
func TestStallExcusesARestingLease(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Minute})
		l.send(delayed(1, 0)...)
		l.mustConsume("t")
		l.sleep(20 * time.Second)
		require.True(t, l.first().Tracker().IsResting())
		l.m.Pause(time.Minute)
		l.sleep(time.Minute + time.Second)
		require.Equal(t, 1, l.mustConsume("t").DeliveryCount)
	})
}

// RTY-13
func TestRestingLedgerGivesUpMemory(t *testing.T) {
	inWorld(t, func(l *lab) {
		const budget = 128
		require.NoError(t, l.boot(Options{LedgerEntries: budget}))
		l.topic(oneTracked)
		l.send(delayed(budget-8, time.Hour)...)
		l.sleep(10 * time.Second)
		tr := l.first().Tracker()
		require.True(t, tr.IsResting())
		require.Greater(t, tr.Ledger().InMemory(), budget/2)

		l.topic(engine.TopicSpec{Name: "other", Partitions: 1, Tracked: true})
		for _, m := range delayed(budget, time.Hour) {
			m.Topic = "other"
			l.call(func(e *core) { require.NoError(t, e.Produce(m)) })
		}
		l.sleep(10 * time.Second)
		other := mustTopic(l.engine, "other").Partitions()[0].Tracker()
		require.LessOrEqual(t, tr.Ledger().InMemory()+other.Ledger().InMemory(), budget)
	})
}
