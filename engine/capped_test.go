package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/sim/enginetest"
)

// A partition is reported once for each time that its acked-ahead limit keeps messages waiting.
func TestAheadCappedIsReported(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, MaxAckedAhead: 1, Visibility: time.Hour})
		for round := range 2 {
			l.Produce("t", "long", "short")
			long := l.MustConsume("t")
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(time.Minute)
			require.Equal(t, round, enginetest.Count[event.AheadCapped](l), "nothing is waiting")

			l.Produce("t", "waiting")
			l.Sleep(time.Minute)
			require.Equal(t, round+1, enginetest.Count[event.AheadCapped](l))
			require.NoError(t, l.Ack(long))
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
	})
}
