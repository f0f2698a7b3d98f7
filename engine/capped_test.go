package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
)

// A partition is reported once for each time that its acked-ahead limit keeps messages waiting.
func TestAheadCappedIsReported(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, MaxAckedAhead: 1, Visibility: time.Hour})
		for round := range 2 {
			l.produce("t", "long", "short")
			long := l.mustConsume("t")
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(time.Minute)
			require.Equal(t, round, count[event.AheadCapped](l), "nothing is waiting")

			l.produce("t", "waiting")
			l.sleep(time.Minute)
			require.Equal(t, round+1, count[event.AheadCapped](l))
			require.NoError(t, l.ack(long))
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
	})
}
