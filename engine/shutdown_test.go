package engine

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/dispatch"
	"narad/engine/event"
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
		l.call(func(e *core) { require.ErrorContains(t, e.Close(), "unpersisted state") })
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

// REC-07: nor is there a clean mark if a spill log could not record how far it has drained.
func TestStopBeforeASpillLogIsDurable(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: only("p00000")})
		l.sendNumbered("t", 0, 0, 10)
		l.sleep(spillAfter + 2*time.Second)
		l.m.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: contains("ingress/parked")})
		for count[dispatch.SpillDelivered](l) == 0 {
			l.sleep(100 * time.Microsecond)
		}
		l.call(func(e *core) { require.ErrorIs(t, e.Close(), syscall.EIO) })
		l.proc.Wait()
		l.m.ClearFaults()
		l.mustBoot()
		require.False(t, l.lastStart())
		l.sleep(5 * time.Second)
		require.Equal(t, numbered(0, 10), l.drained("t", 0))
	})
}

// lastStart reports whether the last startup found a clean mark.
func (l *lab) lastStart() (clean bool) {
	for _, v := range l.events {
		if o, ok := v.(event.Opened); ok {
			clean = o.Clean
		}
	}
	return clean
}

// REC-07: the clean mark is durably removed before anything else happens, so a power loss soon
// after startup is seen as unclean.
func TestCleanMarkRemovalIsDurable(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		for range 40 { // an unsynced removal survives some power losses
			l.close()
			l.mustBoot()
			require.True(t, l.lastStart())
			l.m.PowerLoss()
			l.mustBoot()
			require.False(t, l.lastStart())
		}
	})
}

// what a killed process left in the page cache is synced soon after the restart even if the
// partition is unused, so a power loss then loses no ack outside the contract's window.
func TestKilledThenPowerLoss(t *testing.T) {
	inWorldWith(t, sim.MachineConfig{}, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		for range 40 {
			l.produce("t", "a", "b", "c")
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(1500 * time.Millisecond) // the file exists and its window is durable
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(150 * time.Millisecond) // usually only in the page cache
			l.m.CrashProcess()
			l.mustBoot()
			l.sleep(2 * time.Second)
			l.m.PowerLoss()
			l.mustBoot()
			d := l.mustConsume("t")
			require.Equal(t, "c", string(d.Payload))
			require.NoError(t, l.ack(d))
			l.sleep(3 * time.Second)
		}
	})
}

// A purge that is killed may leave the topic's new directory under a name that is not durable.
func TestStartSyncsTopicDirectories(t *testing.T) {
	for n, killed := 1, true; killed; n++ {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			left := n
			l.m.AimCrash(sim.ProcessCrash, sim.OpOpen, func(path string) bool {
				if path == "data/topics" {
					left--
				}
				return left == 0
			})
			l.start(func(e *core) { _, _ = e.PurgeTopic("t") })()
			if killed = !l.proc.Alive(); killed {
				l.mustBoot()
				require.Empty(t, l.m.Disk().AtRisk("data/topics/t", 0, -1), "open %d", n)
			}
		})
	}
}
