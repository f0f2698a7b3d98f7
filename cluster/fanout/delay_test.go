package fanout

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/metastore"
)

// The tracker's memory is bounded however often it is told, and an idle log adds nothing to it.
func TestDelayTrackerStaysSmall(t *testing.T) {
	var busy, idle delayTracker
	for i := range int64(5000) {
		now := env.Instant(0).Add(time.Duration(i) * 100 * time.Millisecond)
		busy.add(i+1, now, 1000*time.Second)
		idle.add(1, now, 1000*time.Second)
	}
	require.Len(t, busy.waiting, 500)
	require.Len(t, idle.waiting, 1)
}

// A step of the clock does not hold back a child without a delay.
func TestUndelayedRecordIsAlwaysDue(t *testing.T) {
	require.Zero(t, untilDue(metastore.Link{}, 5000, 0))
}
