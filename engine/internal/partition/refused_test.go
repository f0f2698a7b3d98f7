package partition_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/waitqueue"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/enginetest"
)

// TOK-06: other nodes are told of exactly the messages that a consume could get.
func TestAvailableFollowsRefusalsAndPauses(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		l.ProduceInto(0, enginetest.Texts(1)...)
		l.ProduceInto(1, enginetest.Texts(2)...)
		l.Close()
		l.MustBoot()
		expect := func(available, refused, reports int) {
			t.Helper()
			l.Call(func(e *engine.Core) {
				require.Equal(t, available, mustTopic(e, "t").(waitqueue.Source).Available())
				require.Equal(t, refused, e.RefusedPartitions())
			})
			require.Equal(t, reports, enginetest.Count[event.PartitionRefused](l))
		}
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.Contains("p00000")})
		expect(2, 1, 1)
		l.Machine.ClearFaults()
		expect(2, 1, 1) // it is too early to look again
		l.EditTopics(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t/p00000", "t/away")) })
		l.Sleep(partition.RefusalBackoff)
		expect(2, 1, 2)
		l.Call(func(e *engine.Core) {
			require.Error(t, e.InDirectory(firstPartition(l).Address(), func(vfs.Dir) error { return nil }))
		})
		l.EditTopics(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t/away", "t/p00000")) })
		l.Sleep(partition.RefusalBackoff)
		l.Call(func(e *engine.Core) { require.Equal(t, 3, mustTopic(e, "t").(waitqueue.Source).Available()) })
		l.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
		l.Call(func(e *engine.Core) {
			for mustTopic(e, "t").(waitqueue.Source).Available() != 3 { // it does not wait for another task's refill
				require.True(t, slices.ContainsFunc(mustTopic(e, "t").Partitions(), awaitRefill))
			}
		})
		l.AlterTopic("t", engine.TopicPatch{DeliveryPaused: new(true)})
		l.Call(func(e *engine.Core) { require.Zero(t, mustTopic(e, "t").(waitqueue.Source).Available()) })
		require.Equal(t, 1, enginetest.Count[event.TopicPaused](l))
	})
}

// awaitRefill waits for a refill of p's ledger that is in progress, and reports whether one was.
func awaitRefill(p *partition.Partition) (busy bool) {
	refilling := p.Tracker().Refilling()
	if busy = !refilling.TryLock(); busy {
		refilling.Lock()
	}
	refilling.Unlock()
	return busy
}

// A log that cannot be opened is reported by a commit and by a count of the available messages,
// although the ledger is open. Only a use that succeeds ends the refusal.
func TestLogCannotBeReopened(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		p := firstPartition(l)
		l.Call(func(e *engine.Core) {
			_, err := p.OpenLog()
			require.NoError(t, err)
			require.Zero(t, p.Available(), "it has no lease table")
			require.Zero(t, p.Topic().(waitqueue.Source).Available())
			p.DropLog(p.Log())
			l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.Contains("p00000")})
			require.Zero(t, p.Available())
			require.Zero(t, p.Topic().(waitqueue.Source).Available())
			require.ErrorIs(t, p.NoteOutcome(engine.ErrClosed), engine.ErrClosed)
			require.Equal(t, 1, e.RefusedPartitions())
		})
		l.ProduceInto(0, []byte("a"))
		require.Positive(t, enginetest.Count[event.OpenFailed](l))
	})
}

// OBS-11: a refusal ends with its cause, even if the consumer that met it does not come back.
func TestRefusalEndsAfterTheLastConsume(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			l.ProduceInto(0, enginetest.Texts(1)...)
			l.Close()
			l.MustBoot()
			l.Sleep(time.Second)
			l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.Contains("p00000")})
			l.Call(func(e *engine.Core) { require.Zero(t, mustTopic(e, "t").(waitqueue.Source).Available()) })
			l.Sleep(time.Minute)
			l.Call(func(e *engine.Core) { require.Equal(t, 1, e.RefusedPartitions()) })
			l.Machine.ClearFaults()
			l.Sleep(15 * time.Second)
			l.Call(func(e *engine.Core) { require.Zero(t, e.RefusedPartitions()) })
			require.NotNil(t, l.MustConsume("t"))
		})
	}
}
