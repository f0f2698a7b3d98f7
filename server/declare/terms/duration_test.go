package terms

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDurations(t *testing.T) {
	for text, d := range map[string]time.Duration{
		"7d": 168 * time.Hour, "1d12h": 36 * time.Hour, "1h30m": 90 * time.Minute, "0s": 0,
		"1.5s": 1500 * time.Millisecond, "2d5ms": 2*day + 5*time.Millisecond, "-1s": -time.Second,
	} {
		got, err := ParseDuration(text)
		require.NoError(t, err, text)
		require.Equal(t, d, got)
		require.Equal(t, text, Duration(d))
	}
	half, err := ParseDuration("0.5d")
	require.NoError(t, err)
	require.Equal(t, 12*time.Hour, half)
	for _, text := range []string{"", "7", "d", "1h2d", "1d2d", "1d5", "-1d", "1d-1h", "1w", "106752d", "106751d24h"} {
		_, err := ParseDuration(text)
		require.ErrorIs(t, err, errDuration, text)
	}
}

func TestFractionalRateIsExplained(t *testing.T) {
	_, err := ParseRate("0.5/s")
	require.ErrorContains(t, err, "whole count")
}
