package pace

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
)

// LIM-02: no stretch of time has more than its share, even if callers bring stale times.
func TestBound(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := Limit{
			Interval: time.Duration(rapid.IntRange(1, 20).Draw(t, "interval")),
			Burst:    time.Duration(rapid.IntRange(0, 50).Draw(t, "burst")),
		}
		var now env.Instant
		var taken []env.Instant
		p := Empty(now)
		for _, step := range rapid.SliceOf(rapid.IntRange(-10, 60)).Draw(t, "steps") {
			now = now.Add(time.Duration(step))
			for range p.Tokens(l, now) {
				require.LessOrEqual(t, p.NextAt(l), now)
				p.Take(l, now)
				taken = append(taken, now)
			}
			require.Greater(t, p.NextAt(l), now)
		}
		slices.Sort(taken)
		for i, first := range taken {
			for n, last := range taken[i:] {
				require.LessOrEqual(t, time.Duration(n)*l.Interval, last.Sub(first)+l.Burst)
			}
		}
	})
}

func TestRaisedRateAppliesAtOnce(t *testing.T) {
	slow, fast := Limit{Interval: time.Minute}, Limit{Interval: time.Second}
	p := Empty(0)
	now := p.NextAt(slow)
	p.Take(slow, now)
	require.Equal(t, now.Add(time.Second), p.NextAt(fast))
}
