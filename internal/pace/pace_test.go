package pace

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
	"narad/internal/metastore"
)

func ms(n int) time.Duration { return time.Duration(n) * time.Millisecond }

// LIM-02: no stretch of time has more than its share, even if callers bring stale times.
func TestBound(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := Limit{
			Interval: ms(rapid.IntRange(1, 20).Draw(t, "interval")),
			Burst:    ms(rapid.IntRange(0, 75).Draw(t, "burst")),
		}
		var now env.Instant
		var taken []env.Instant
		p := Empty(now)
		for _, step := range rapid.SliceOf(rapid.IntRange(-10, 60)).Draw(t, "steps") {
			now = now.Add(ms(step))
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

// LIM-02: with the default burst, no period has more leases than the rate names, even if the first
// of them is a little late. A backlog still gets nine tenths of the rate.
func TestRateIsACeiling(t *testing.T) {
	for _, text := range []string{"1/s", "10/s", "7/s", "10000/s", "1/m", "600/m", "1000/h"} {
		rate, err := metastore.ParseRate(text)
		require.NoError(t, err)
		l := Limit{Interval: rate.Interval(), Burst: metastore.MinBurst}
		p := Empty(0)
		began := p.FullAt(l).Add(time.Hour)
		now := began
		for range rate.N {
			p.Take(l, now)
			now = max(now, p.NextAt(l))
		}
		require.GreaterOrEqual(t, now.Sub(began), rate.Per+jitterMargin, text)
		require.Less(t, 9*time.Duration(rate.N)*l.Interval, 10*rate.Per, text)
	}
}

func TestRaisedRateAppliesAtOnce(t *testing.T) {
	slow, fast := Limit{Interval: time.Minute}, Limit{Interval: time.Second}
	p := Empty(0)
	now := p.NextAt(slow)
	p.Take(slow, now)
	require.Equal(t, now.Add(time.Second), p.NextAt(fast))
}
