package engine_test

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/internal/statefile"
	"narad/sim"
	"narad/sim/enginetest"
)

// REC-07: if consumer state left in the page cache by a crash could not be synced, the next Close
// fails and writes no clean mark, because a power loss could still lose acks of any age.
func TestStopBeforeConsumerStateIsDurable(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{CommitInterval: time.Minute}))
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Produce("t", "a")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(time.Second)
		l.Machine.CrashProcess()
		require.NoError(t, l.Boot(engine.Options{CommitInterval: time.Minute}))
		l.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, Only: enginetest.Contains("consumer.ahead")})
		l.Call(func(e *engine.Core) { require.ErrorContains(t, e.Close(), "unpersisted state") })
		l.Process.Wait()
		l.Machine.ClearFaults()
		_, _, err := l.Machine.Disk().Lookup(l.Machine.Disk().Root(), "data/"+statefile.CleanMarkName)
		require.Error(t, err)
		l.MustBoot()
		l.Sleep(2 * time.Second)
		l.Machine.PowerLoss()
		l.MustBoot()
		require.Empty(t, l.Drain("t"))
	})
}

// REC-07: nor is there a clean mark if a spill log could not record how far it has drained.
func TestStopBeforeASpillLogIsDurable(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: enginetest.SegmentsOf("p00000")})
		sendNumbered(l, "t", 0, 0, 10)
		l.Sleep(dispatch.SpillAfter + 2*time.Second)
		l.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: enginetest.Contains("ingress/parked")})
		for enginetest.Count[dispatch.SpillDelivered](l) == 0 {
			l.Sleep(100 * time.Microsecond)
		}
		l.Call(func(e *engine.Core) { require.ErrorIs(t, e.Close(), syscall.EIO) })
		l.Process.Wait()
		l.Machine.ClearFaults()
		l.MustBoot()
		require.False(t, lastStart(l))
		l.Sleep(5 * time.Second)
		require.Equal(t, numbered(0, 10), l.DrainPartition("t", 0))
	})
}

// lastStart reports whether the last startup found a clean mark.
func lastStart(l *enginetest.Lab) (clean bool) {
	for _, v := range l.Events {
		if o, ok := v.(event.Opened); ok {
			clean = o.Clean
		}
	}
	return clean
}

// REC-07: the clean mark is durably removed before anything else happens, so a power loss soon
// after startup is seen as unclean.
func TestCleanMarkRemovalIsDurable(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		for range 40 { // an unsynced removal survives some power losses
			l.Close()
			l.MustBoot()
			require.True(t, lastStart(l))
			l.Machine.PowerLoss()
			l.MustBoot()
			require.False(t, lastStart(l))
		}
	})
}

// what a killed process left in the page cache is synced soon after the restart even if the
// partition is unused, so a power loss then loses no ack outside the contract's window.
func TestKilledThenPowerLoss(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		for range 40 {
			l.Produce("t", "a", "b", "c")
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(1500 * time.Millisecond) // the file exists and its window is durable
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(150 * time.Millisecond) // usually only in the page cache
			l.Machine.CrashProcess()
			l.MustBoot()
			l.Sleep(2 * time.Second)
			l.Machine.PowerLoss()
			l.MustBoot()
			d := l.MustConsume("t")
			require.Equal(t, "c", string(d.Payload))
			require.NoError(t, l.Ack(d))
			l.Sleep(3 * time.Second)
		}
	})
}

// A purge that is killed may leave the topic's new directory under a name that is not durable.
func TestStartSyncsTopicDirectories(t *testing.T) {
	for n, killed := 1, true; killed; n++ {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			left := n
			l.Machine.AimCrash(sim.ProcessCrash, sim.OpOpen, func(path string) bool {
				if path == "data/topics" {
					left--
				}
				return left == 0
			})
			l.Start(func(e *engine.Core) { _, _ = e.PurgeTopic("t") })()
			if killed = !l.Process.Alive(); killed {
				l.MustBoot()
				require.Empty(t, l.Machine.Disk().AtRisk("data/topics/t", 0, -1), "open %d", n)
			}
		})
	}
}
