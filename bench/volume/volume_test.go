package volume

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestThrottle(t *testing.T) {
	lastOf := func(writes, size int) (d time.Duration) {
		v := throttle{Model: Model{Latency: time.Millisecond, IOPS: 1000}}
		for range writes {
			d = v.delay(time.Hour, size)
		}
		return d
	}
	require.Equal(t, time.Millisecond, lastOf(20, 4096), "a burst overlaps")
	require.Equal(t, time.Second-burst+time.Millisecond, lastOf(1000, 4096))
	require.Equal(t, 2*time.Second-burst+time.Millisecond, lastOf(1000, 250_000))
}
