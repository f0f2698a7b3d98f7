package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/statefile"
	"narad/sim"
)

// REC-07: if consumer state left in the page cache by a crash could not be synced, the next Close
// fails and writes no clean mark, because a power loss could still lose acks of any age.
func TestStopBeforeConsumerStateIsDurable(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(Options{CommitInterval: time.Minute}))
		l.topic(one(time.Minute))
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.sleep(time.Second)
		l.m.CrashProcess()
		require.NoError(t, l.boot(Options{CommitInterval: time.Minute}))
		l.m.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, Only: contains("consumer.ahead")})
		l.call(func(e *Engine) { require.ErrorContains(t, e.Close(), "not exact on the disk") })
		l.proc.Wait()
		l.m.ClearFaults()
		_, _, err := l.m.Disk().Lookup(l.m.Disk().Root(), "data/"+statefile.CleanMarkName)
		require.Error(t, err)
		l.mustBoot()
		l.sleep(2 * time.Second)
		l.m.PowerLoss()
		l.mustBoot()
		require.Empty(t, l.all("t"))
	})
}
