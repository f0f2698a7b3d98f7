package engine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/task"
	"narad/engine/topicdir"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/enginetest"
)

// An unroutable record that has been spilled is retried periodically, with no activity in between.
func TestHeldRecordsBackOff(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		idle := func() int64 {
			l.Sleep(time.Second)
			before := l.World.Stats().Steps
			l.Sleep(10 * time.Second)
			return l.World.Stats().Steps - before
		}
		without := idle()
		l.Call(func(e *engine.Core) {
			info, err := e.Topic("t")
			require.NoError(t, err)
			_, err = e.WAL().Append(record.AppendProduce(nil, record.Produce{Topic: "t", Incarnation: info.ID, Partition: 2, Payload: []byte("early")}))
			require.NoError(t, err)
		})
		l.Sleep(dispatch.SpillAfter + 2*time.Second)
		more := idle() - without
		require.Positive(t, more)
		require.Less(t, more, int64(100), "steps of all tasks in ten seconds")
	})
}

func TestPoolRunsJobsOnlyWhileOpen(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		p, runs := task.NewPool(l.World.Env(), "pool", 1), 0
		j := p.NewJob(func() {
			runs++
			l.Sleep(time.Second)
		})
		j.Request()
		j.Request()
		l.Sleep(time.Minute)
		require.Zero(t, runs)
		p.Start()
		l.Sleep(time.Minute)
		require.Equal(t, 1, runs)

		j.Request()
		l.Sleep(time.Millisecond)
		j.Request()
		p.Stop()
		require.Equal(t, 2, runs)
	})
}

// INV-32: a failed directory removal is retried after a second, even if nothing else happens.
func TestRemovalIsRetried(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Machine.AimFault(sim.FailEIO, sim.OpRemove, enginetest.Contains(".stale-"))
		l.DeleteTopic("t")
		l.Sleep(topicdir.Retry / 2)
		require.Equal(t, 1, enginetest.Count[event.TidyFailed](l))
		require.Zero(t, enginetest.Count[event.StaleRemoved](l))
		l.Sleep(topicdir.Retry)
		require.Equal(t, 1, enginetest.Count[event.StaleRemoved](l))
	})
}

// When a deleted topic's directory is renamed but the sync fails, the next attempt finds the old
// name gone. It must still remove the directory.
func TestRemovalAfterAFailedSync(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Machine.AimFault(sim.FailRetryable, sim.OpSyncDir, func(path string) bool { return strings.HasSuffix(path, "topics") })
		l.DeleteTopic("t")
		l.Sleep(2 * topicdir.Retry)
		require.Equal(t, 1, enginetest.Count[event.RetireFailed](l))
		require.Equal(t, 1, enginetest.Count[event.StaleRemoved](l))
	})
}
