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
)

// TOK-06: other nodes are told of exactly the messages that a consume could get.
func TestAvailableFollowsRefusalsAndPauses(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 2})
		l.into(0, texts(1)...)
		l.into(1, texts(2)...)
		l.close()
		l.mustBoot()
		expect := func(available, refused, reports int) {
			t.Helper()
			l.call(func(e *core) {
				require.Equal(t, available, mustTopic(e, "t").(waitqueue.Source).Available())
				require.Equal(t, refused, e.RefusedPartitions())
			})
			require.Equal(t, reports, count[event.PartitionRefused](l))
		}
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: contains("p00000")})
		expect(2, 1, 1)
		l.m.ClearFaults()
		expect(2, 1, 1) // it is too early to look again
		l.onDisk(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t/p00000", "t/away")) })
		l.sleep(partition.RefusalBackoff)
		expect(2, 1, 2)
		l.call(func(e *core) {
			require.Error(t, e.InDirectory(l.first().Address(), func(vfs.Dir) error { return nil }))
		})
		l.onDisk(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t/away", "t/p00000")) })
		l.sleep(partition.RefusalBackoff)
		l.call(func(e *core) { require.Equal(t, 3, mustTopic(e, "t").(waitqueue.Source).Available()) })
		l.alter("t", engine.TopicPatch{Tracked: new(true)})
		l.call(func(e *core) {
			for mustTopic(e, "t").(waitqueue.Source).Available() != 3 { // it does not wait for another task's refill
				require.True(t, slices.ContainsFunc(mustTopic(e, "t").Partitions(), awaitRefill))
			}
		})
		l.alter("t", engine.TopicPatch{DeliveryPaused: new(true)})
		l.call(func(e *core) { require.Zero(t, mustTopic(e, "t").(waitqueue.Source).Available()) })
		require.Equal(t, 1, count[event.TopicPaused](l))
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
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(oneTracked)
		p := l.first()
		l.call(func(e *core) {
			_, err := p.OpenLog()
			require.NoError(t, err)
			require.Zero(t, p.Available(), "it has no lease table")
			require.Zero(t, p.Topic().(waitqueue.Source).Available())
			p.DropLog(p.Log())
			l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: contains("p00000")})
			require.Zero(t, p.Available())
			require.Zero(t, p.Topic().(waitqueue.Source).Available())
			require.ErrorIs(t, p.NoteOutcome(engine.ErrClosed), engine.ErrClosed)
			require.Equal(t, 1, e.RefusedPartitions())
		})
		l.into(0, []byte("a"))
		require.Positive(t, count[event.OpenFailed](l))
	})
}

// OBS-11: a refusal ends with its cause, even if the consumer that met it does not come back.
func TestRefusalEndsAfterTheLastConsume(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			l.into(0, texts(1)...)
			l.close()
			l.mustBoot()
			l.sleep(time.Second)
			l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: contains("p00000")})
			l.call(func(e *core) { require.Zero(t, mustTopic(e, "t").(waitqueue.Source).Available()) })
			l.sleep(time.Minute)
			l.call(func(e *core) { require.Equal(t, 1, e.RefusedPartitions()) })
			l.m.ClearFaults()
			l.sleep(15 * time.Second)
			l.call(func(e *core) { require.Zero(t, e.RefusedPartitions()) })
			require.NotNil(t, l.mustConsume("t"))
		})
	}
}
