package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/sim/enginetest"
)

// ORD-17
func TestOrderedTopicRefusesWhatWouldReorder(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.OrderedSpec)
		l.CreateTopic(engine.TopicSpec{Name: "plain"})
		key, payload := []byte("a"), []byte("refused")
		for reason, m := range map[string]engine.Message{
			"needs a key":           {Payload: payload},
			"chooses the partition": {Key: key, Payload: payload, Partition: engine.Pin(0)},
			"cannot have a delay":   {Key: key, Payload: payload, Delay: time.Second},
		} {
			l.Call(func(e *engine.Core) {
				err := e.ProduceBatch("t", append(enginetest.Keyed("a1"), m))
				require.ErrorIs(t, err, engine.ErrInvalid)
				require.ErrorContains(t, err, reason)
			})
		}
		l.RequireTurns()

		for _, patch := range []engine.TopicPatch{{Partitions: new(2)}, {Ordered: new(false)}} {
			_, err := change(l, patch)
			require.ErrorIs(t, err, engine.ErrOrderConflict)
			require.NotErrorIs(t, err, engine.ErrOutcomeUnknown)
		}
		_, err := change(l, engine.TopicPatch{DurableLeases: new(false)})
		require.ErrorIs(t, err, engine.ErrInvalid)
		l.Call(func(e *engine.Core) { _, err = e.AlterTopic("plain", engine.TopicPatch{Ordered: new(true)}) })
		require.ErrorIs(t, err, engine.ErrOrderConflict)
		after, err := change(l, engine.TopicPatch{Ordered: new(true), Partitions: new(1), MaxInFlight: new(5)})
		require.NoError(t, err)
		require.True(t, after.Ordered && after.DurableLeases && after.Tracked)

		// The delay of a whole topic keeps the order, even if it is shortened.
		delayed := enginetest.Keyed("a1")[0]
		delayed.Delay, delayed.TopicDelay = time.Minute, true
		start := l.World.Now()
		l.ProduceBatch(delayed, enginetest.Keyed("a2")[0])
		require.Equal(t, "a1", string(l.ConsumeAfter(start, time.Minute).Payload))

		l.PurgeTopic("t")
		l.ProduceBatch(enginetest.Keyed("a3", "a4")...)
		l.RequireTurns("a3")
	})
}
