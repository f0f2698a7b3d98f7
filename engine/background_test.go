package engine

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/engine/internal/task"
	"narad/engine/topicdir"
	"narad/internal/record"
	"narad/sim"
)

// An unroutable record that has been spilled is retried periodically, with no activity in between.
func TestHeldRecordsBackOff(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		idle := func() int64 {
			l.sleep(time.Second)
			before := l.w.Stats().Steps
			l.sleep(10 * time.Second)
			return l.w.Stats().Steps - before
		}
		without := idle()
		l.call(func(e *core) {
			info, err := e.Topic("t")
			require.NoError(t, err)
			_, err = e.wal.Append(record.AppendProduce(nil, record.Produce{Topic: "t", Incarnation: info.ID, Partition: 2, Payload: []byte("early")}))
			require.NoError(t, err)
		})
		l.sleep(spillAfter + 2*time.Second)
		more := idle() - without
		require.Positive(t, more)
		require.Less(t, more, int64(100), "steps of all tasks in ten seconds")
	})
}

func TestPoolRunsJobsOnlyWhileOpen(t *testing.T) {
	inWorld(t, func(l *lab) {
		p, runs := task.NewPool(l.w.Env(), "pool", 1), 0
		j := p.NewJob(func() {
			runs++
			l.sleep(time.Second)
		})
		j.Request()
		j.Request()
		l.sleep(time.Minute)
		require.Zero(t, runs)
		p.Start()
		l.sleep(time.Minute)
		require.Equal(t, 1, runs)

		j.Request()
		l.sleep(time.Millisecond)
		j.Request()
		p.Stop()
		require.Equal(t, 2, runs)
	})
}

// INV-32: a failed directory removal is retried after a second, even if nothing else happens.
func TestRemovalIsRetried(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.m.AimFault(sim.FailEIO, sim.OpRemove, contains(".stale-"))
		l.delete("t")
		l.sleep(topicdir.Retry / 2)
		require.Equal(t, 1, count[event.TidyFailed](l))
		require.Zero(t, count[event.StaleRemoved](l))
		l.sleep(topicdir.Retry)
		require.Equal(t, 1, count[event.StaleRemoved](l))
	})
}

// Seed 2902: the rename succeeded and its sync failed. The next attempt found the old name gone.
func TestRemovalAfterAFailedSync(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.m.AimFault(sim.FailRetryable, sim.OpSyncDir, func(path string) bool { return strings.HasSuffix(path, "topics") })
		l.delete("t")
		l.sleep(2 * topicdir.Retry)
		require.Equal(t, 1, count[event.RetireFailed](l))
		require.Equal(t, 1, count[event.StaleRemoved](l))
	})
}
