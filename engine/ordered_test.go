package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// ORD-17
func TestOrderedTopicRefusesWhatWouldReorder(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(orderedSpec)
		l.topic(TopicSpec{Name: "plain"})
		key, payload := []byte("a"), []byte("refused")
		for reason, m := range map[string]Message{
			"needs a key":           {Payload: payload},
			"chooses the partition": {Key: key, Payload: payload, Partition: Pin(0)},
			"cannot have a delay":   {Key: key, Payload: payload, Delay: time.Second},
		} {
			l.call(func(e *core) {
				err := e.ProduceBatch("t", append(keyed("a1"), m))
				require.ErrorIs(t, err, ErrInvalid)
				require.ErrorContains(t, err, reason)
			})
		}
		l.requireTurns()

		for _, patch := range []TopicPatch{{Partitions: new(2)}, {Ordered: new(false)}} {
			_, err := l.change(patch)
			require.ErrorIs(t, err, ErrOrderConflict)
			require.NotErrorIs(t, err, ErrOutcomeUnknown)
		}
		_, err := l.change(TopicPatch{DurableLeases: new(false)})
		require.ErrorIs(t, err, ErrInvalid)
		l.call(func(e *core) { _, err = e.AlterTopic("plain", TopicPatch{Ordered: new(true)}) })
		require.ErrorIs(t, err, ErrOrderConflict)
		after, err := l.change(TopicPatch{Ordered: new(true), Partitions: new(1), MaxInFlight: new(5)})
		require.NoError(t, err)
		require.True(t, after.Ordered && after.DurableLeases && after.Tracked)

		// The delay of a whole topic keeps the order, even if it is shortened.
		delayed := keyed("a1")[0]
		delayed.Delay, delayed.TopicDelay = time.Minute, true
		start := l.w.Now()
		l.send(delayed, keyed("a2")[0])
		require.Equal(t, "a1", string(l.consumeAfter(start, time.Minute).Payload))

		l.purge("t")
		l.send(keyed("a3", "a4")...)
		l.requireTurns("a3")
	})
}
