package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/enginetest"
)

// WAL-21, WAL-22, Q-46: a single node reroutes around a damaged partition until it is repaired.
func TestRerouteAroundDamage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
		sendNumbered(l, "t", 0, 0, 10)
		l.Sleep(dispatch.RerouteAfter - 500*time.Millisecond)
		require.Empty(t, l.DrainPartition("t", 1))
		l.Sleep(time.Second)
		require.Equal(t, numbered(0, 10), l.DrainPartition("t", 1))
		l.Sleep(2 * time.Second) // the partition responds to probes, but still rejects records
		sendNumbered(l, "t", 0, 10, 20)
		l.Sleep(500 * time.Millisecond)
		require.Equal(t, numbered(10, 20), l.DrainPartition("t", 1))

		l.Machine.ClearFaults()
		l.Sleep(2 * time.Second)
		sendNumbered(l, "t", 0, 20, 30)
		l.Sleep(15 * time.Second)
		require.Equal(t, numbered(20, 30), l.DrainPartition("t", 0))
		require.Zero(t, enginetest.Count[dispatch.SpillBegan](l))
		require.Equal(t, 1, enginetest.Count[dispatch.RerouteEnded](l))
		l.Close()
	})
}

// INV-02, INV-15: after a crash at any operation of a reroute, each message is stored once, even
// though its original partition works again after the restart.
func TestProofRerouteCrashImages(t *testing.T) {
	d, l := disk.New(disk.Adversarial), newOracle()
	rec := newImageRecorder(d, testsize.Pick(4, 4, 4, 20), "reroute", func() int { return l.version }, l.promise)
	require.NoError(t, spillRun(d, rec.hook, l, "p00000"))
	for n, i := range rec.images {
		if !sampled(n, 23, 5) {
			continue
		}
		f, err := reopen(5, i.disk, nil)
		require.NoError(t, err, i.origin)
		f.loud = nil
		require.NoError(t, f.check(i.promise), i.origin)
		seen := map[string]bool{}
		for _, id := range f.delivered {
			require.False(t, seen[id], "%s: %s is stored twice", i.origin, id)
			seen[id] = true
		}
	}
}
