package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/record"
)

// RTY-05: the time that a slow sync takes comes before the 202, and does not count.
func TestSlowAppendShortensNoDelay(t *testing.T) {
	var s delayStarts
	s.begin(1000)
	require.Zero(t, s.waitedMs(1000, 9000))
	s.end(1000, 9000)
	require.Zero(t, s.waitedMs(1000, 9001))
	require.EqualValues(t, 2000-record.ResponseMs, s.waitedMs(1000, 11_000))
	require.EqualValues(t, 1000-record.ResponseMs, s.waitedMs(10_000, 11_000))
}
