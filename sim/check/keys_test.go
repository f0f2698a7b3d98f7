package check

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env"
)

// ORD-12: a purge or the retention excuses the loss of a message, but not that its key went on
// while it was still there.
func TestKeyPassesAnUnseenMessage(t *testing.T) {
	for name, tc := range map[string]struct {
		retention time.Duration
		current   engine.Incarnation
		want      string
	}{
		"it has expired":     {time.Second, "a", ""},
		"it expires later":   {time.Minute, "a", "has skipped"},
		"it is purged later": {0, "b", "has skipped"},
		"it is lost":         {0, "a", "neither acked nor dead-lettered"},
	} {
		t.Run(name, func(t *testing.T) {
			var now env.Instant
			clock := &Receipts{Now: func() env.Instant { now++; return now }}
			c := Keys{Crashes: clock, Retention: tc.retention, Current: tc.current}
			key := []byte("k")
			for _, payload := range []string{"1", "2"} {
				now = now.Add(2 * time.Second)
				batch := []engine.Message{{Key: key, Payload: []byte(payload), Incarnation: "a"}}
				c.Producing(batch)
				c.Accepted(batch)
			}
			second := &engine.Delivery{Key: key, Payload: []byte("2"), Offset: 1}
			_, err := c.Received([]*engine.Delivery{second}, clock.Now(), time.Second)
			require.NoError(t, err)

			now = now.Add(time.Hour)
			if err := c.Verdict(time.Minute).Illegal; tc.want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, tc.want)
			}
		})
	}
}

// twoOfAKey returns a checker with two messages of one key, and a function that receives those at
// the given offsets. The topic ends up purged, so they need not be settled.
func twoOfAKey(t *testing.T) (*Keys, func(offsets ...int64) *KeyLease) {
	var now env.Instant
	c := &Keys{Crashes: &Receipts{Now: func() env.Instant { now++; return now }}, Current: "b"}
	key := []byte("k")
	batch := []engine.Message{
		{Key: key, Payload: []byte("0"), Incarnation: "a"},
		{Key: key, Payload: []byte("1"), Incarnation: "a"},
	}
	c.Producing(batch)
	c.Accepted(batch)
	return c, func(offsets ...int64) *KeyLease {
		var ds []*engine.Delivery
		for _, o := range offsets {
			ds = append(ds, &engine.Delivery{Key: key, Payload: batch[o].Payload, Offset: o})
		}
		leases, err := c.Received(ds, c.Crashes.Now(), time.Minute)
		require.NoError(t, err)
		return leases[0]
	}
}

// ORD-12
func TestOnlyAnEarlierRejectionFreesAKey(t *testing.T) {
	c, receive := twoOfAKey(t)
	c.Rejecting(receive(0), 0)
	receive(1)
	require.NoError(t, c.Verdict(time.Minute).Illegal)

	c, receive = twoOfAKey(t)
	c.GivingBack(receive(0), 0)
	c.GivingBack(receive(1), 0)
	c.Rejecting(receive(0), 0)
	require.ErrorContains(t, c.Verdict(time.Minute).Illegal, "ORD-12")
}

// ORD-13
func TestOnlyWhatWasGivenBackIsDeliveredAgain(t *testing.T) {
	c, receive := twoOfAKey(t)
	c.GivingBack(receive(0, 1), 0)
	c.GivingBack(receive(0), 0)
	require.NoError(t, c.Verdict(time.Minute).Illegal)

	receive(0, 1)
	require.ErrorContains(t, c.Verdict(time.Minute).Illegal, "ORD-13")
}
