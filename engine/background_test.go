package engine

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine/event"
	"narad/internal/private"
	"narad/internal/record"
	"narad/internal/topicdir"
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

// INF-36, INV-07: skipped offsets are tracked only in memory, so a partition with one above its
// frontier is not idle. Closing it would skip and count the record again.
func TestIdlePartitionWithSkips(t *testing.T) {
	inWorld(t, func(l *lab) {
		idle := Options{IdleAfter: 2 * time.Second}
		require.NoError(t, l.boot(idle))
		l.topic(one(time.Minute))
		for _, payload := range []string{"first", "second", "third"} {
			l.produce("t", payload)
			l.sleep(time.Second) // force a separate commit
		}
		l.close()
		d := l.m.Disk()
		info, ino, err := d.Lookup(d.Root(), "data/topics/t/p00000/00000000000000000000.log")
		require.NoError(t, err)
		b := make([]byte, info.Size)
		_, err = d.ReadAt(ino, b, 0)
		require.NoError(t, err)
		at := bytes.Index(b, []byte("second"))
		require.Positive(t, at)
		d.FlipBit(ino, int64(at)*8)

		require.NoError(t, l.boot(idle))
		first, third := l.mustConsume("t"), l.mustConsume("t")
		require.Equal(t, "third", string(third.Payload))
		l.call(func(e *core) {
			require.NoError(t, e.Nack("t", first.Handle))
			require.NoError(t, e.Nack("t", third.Handle))
		})
		l.sleep(time.Minute)
		p := l.engine.topics["t"].partitions()[0]
		require.NotNil(t, p.queue.table)
		require.Equal(t, 1, count[event.CorruptSkipped](l))
		for range 2 {
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.sleep(time.Minute)
		require.Nil(t, p.queue.table, "the frontier has passed it")
	})
}

func TestPoolRunsJobsOnlyWhileOpen(t *testing.T) {
	inWorld(t, func(l *lab) {
		p, runs := newPool(l.w.Env(), "pool", 1), 0
		j := p.newJob(func() {
			runs++
			l.sleep(time.Second)
		})
		j.request()
		j.request()
		l.sleep(time.Minute)
		require.Zero(t, runs)
		p.start()
		l.sleep(time.Minute)
		require.Equal(t, 1, runs)

		j.request()
		l.sleep(time.Millisecond)
		j.request()
		p.stop()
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

// LOG-22: an idle partition keeps no file open, even if a failed commit has closed only its log.
func TestIdlePartitionHoldsNoFile(t *testing.T) {
	for _, failed := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(Options{IdleAfter: time.Second}))
			l.topic(one(0))
			l.produce("t", "a")
			require.NoError(t, l.ack(l.mustConsume("t")))
			if failed {
				l.call(func(*core) { l.first().dropLog(l.first().log) })
			}
			l.sleep(time.Minute)
			require.Equal(t, 1, count[event.LeaseTableDropped](l))
			for _, name := range l.partitionFiles() {
				require.Zero(t, l.m.Disk().Held(name), name)
			}
		})
	}
}

// Acks that do not fit the record of consumer.ahead are only in memory, so closing would undo them.
func TestIdlePartitionWithTooManyAcksAhead(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(Options{IdleAfter: time.Second}))
		l.topic(one(0))
		l.produce("t", "a", "b")
		a, b := l.mustConsume("t"), l.mustConsume("t")
		l.apply(a, private.Action{Op: private.OpNack})
		l.call(func(e *core) { // overflowing a real record takes tens of thousands of messages
			q := l.first().queue
			q.mu.Lock()
			q.table.Ack(e.env.Now(), b.Offset, b.Handle.Nonce)
			q.mu.Unlock()
			e.consumerState(l.first().key, nil)
			e.windowWritten(committer.WindowWritten{Key: l.first().key, Ahead: 1, Stored: 0})
		})
		l.sleep(time.Minute)
		require.Equal(t, []string{"a"}, l.all("t"))
	})
}
