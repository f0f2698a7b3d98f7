package enginetest

import (
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
)

// RequireEmpty requires that a consume gets nothing within wait.
func (l *Lab) RequireEmpty(topic string, wait time.Duration) {
	l.T.Helper()
	d, err := l.Consume(topic, wait)
	require.ErrorIs(l.T, err, engine.ErrEmpty, "%+v", d)
}

// RequireNoLease requires that neither a single consume nor a batch gets a message at once.
func (l *Lab) RequireNoLease(name string) {
	l.Call(func(e *engine.Core) {
		_, err := e.Consume(&private.ConsumeRequest{Topic: name})
		require.ErrorIs(l.T, err, engine.ErrEmpty)
		_, err = e.ConsumeBatch(&private.ConsumeRequest{Topic: name, Partition: engine.Pin(0)}, 10, nil)
		require.ErrorIs(l.T, err, engine.ErrEmpty)
	})
}

// ConsumeAfter requires that the next message of t arrives no sooner than d after start, and less
// than a second later.
func (l *Lab) ConsumeAfter(start env.Instant, d time.Duration) *engine.Delivery {
	l.T.Helper()
	got, err := l.Consume("t", d+time.Second)
	require.NoError(l.T, err)
	require.GreaterOrEqual(l.T, l.Since(start), d)
	require.Less(l.T, l.Since(start), d+time.Second)
	return got
}

// RequireBatch consumes a batch, which must have exactly the given payloads.
func (l *Lab) RequireBatch(r *private.ConsumeRequest, want ...string) []*engine.Delivery {
	l.T.Helper()
	ds, err := l.ConsumeBatch(r, 10)
	var got []string
	for _, d := range ds {
		got = append(got, string(d.Payload))
	}
	require.Equal(l.T, want, got, "%v", err)
	return ds
}

// RequireTurns requires that a batch has the given payloads. On an ordered topic, those are the
// messages whose turn it is.
func (l *Lab) RequireTurns(want ...string) []*engine.Delivery {
	l.T.Helper()
	return l.RequireBatch(&private.ConsumeRequest{}, want...)
}

// Stats returns the statistics of the first partition of topic t.
func (l *Lab) Stats() (s engine.PartitionStats) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		all, err := e.Stats("t")
		require.NoError(l.T, err)
		s = all[0]
	})
	return s
}

// Oldest returns the oldest offset that the first partition of topic t still stores.
func (l *Lab) Oldest() int64 {
	l.T.Helper()
	return l.Stats().Oldest
}

// EventsOf returns the events of type T that the lab's engines have emitted.
func EventsOf[T engine.Event](l *Lab) (all []T) {
	for _, v := range l.Events {
		if v, ok := v.(T); ok {
			all = append(all, v)
		}
	}
	return all
}

// Count returns the number of events of type T.
func Count[T engine.Event](l *Lab) int { return len(EventsOf[T](l)) }

// Reported returns the events that keep accepts.
func (l *Lab) Reported(keep func(engine.Event) bool) (all []engine.Event) {
	for _, v := range l.Events {
		if keep(v) {
			all = append(all, v)
		}
	}
	return all
}
