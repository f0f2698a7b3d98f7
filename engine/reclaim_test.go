package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/sim"
)

// RCL-02: the log no longer has the segment, and neither traffic nor retention comes back to it.
func TestFailedReclaimIsCompleted(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		first := l.logs(l.partitionDir())[0]
		for range 2 {
			l.m.AimFault(sim.FailEIO, sim.OpRemove, contains("p00000/"+first))
		}
		l.sleep(10 * time.Second)
		require.Equal(t, 1, count[event.ReclaimFailed](l))
		require.Contains(t, l.partitionFiles(), first)

		l.sleep(2*reclaimBackoff + 2*sweepInterval)
		require.NotContains(t, l.partitionFiles(), first)
	})
}
