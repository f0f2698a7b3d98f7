package env

import (
	"math"
	"time"
)

// Instant is a reading of the monotonic clock, in nanoseconds since an arbitrary per-process
// origin. Instants from different processes are not comparable.
type Instant int64

// Forever is later than any clock reading. As a deadline it means none.
const Forever Instant = math.MaxInt64

// Add returns the instant d later, saturating at Forever.
func (i Instant) Add(d time.Duration) Instant {
	sum := i + Instant(d)
	if overflowed := d > 0 && sum < i; overflowed {
		return Forever
	}
	return sum
}

// Sub returns i - j, saturating at the limits of time.Duration.
func (i Instant) Sub(j Instant) time.Duration {
	d := time.Duration(i - j)
	switch {
	case (d < 0) == (i < j): // the sign is right, so the subtraction did not overflow
		return d
	case i < j:
		return math.MinInt64
	default:
		return math.MaxInt64
	}
}

// Wall is a reading of a wall clock, in unix nanoseconds. It may jump forwards and backwards.
type Wall int64

// UnixMilli returns the reading in unix milliseconds, the unit of record timestamps.
func (w Wall) UnixMilli() int64 { return int64(w) / int64(time.Millisecond) }
