package partition_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
)

// the directory sync after a clamp fails, although the files show the clamp. The next process
// finds nothing to clamp but still makes it durable, so a record committed then is not already
// settled after a power loss.
func TestClampAfterFailedDirSync(t *testing.T) {
	for run := range 16 {
		// Which directory sync fails: the first is the log's, followed by those for consumer.ahead
		// and consumer.offset.
		nth := 2 + run%2
		inWorldWith(t, sim.MachineConfig{Personality: disk.Adversarial}, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.produce("t", "a", "b")
			l.sleep(time.Second) // wait until both are in the log, which a clamp treats as settled
			var identity uint64
			l.call(func(e *core) { identity = mustTopic(e, "t").Partitions()[0].Identity() })
			l.mustConsume("t")
			l.close()
			write := committer.Reseed
			if nth == 2 {
				write = committer.Seed // consumer.offset lags, so it causes no second clamp
			}
			require.NoError(t, write(l.partitionDir(), identity, committer.State{Committed: 2}))
			l.mustBoot()
			l.m.ArmFault(sim.FailEIO, sim.OpSyncDir, "data/topics/t/p00000", nth)
			_, err := l.consume("t", time.Second)
			require.Error(t, err)
			require.Zero(t, l.m.Armed())
			l.m.CrashProcess()
			l.mustBoot()
			l.produce("t", "new")
			require.Equal(t, "new", string(l.mustConsume("t").Payload))
			l.sleep(time.Second) // until its commit is checkpointed
			require.Zero(t, count[event.OffsetFileRepaired](l))
			for range run {
				l.w.Choose(2) // a different power loss each time
			}
			l.m.PowerLoss()
			l.mustBoot()
			require.Equal(t, "new", string(l.mustConsume("t").Payload))
		})
	}
}

// The committer and the log change a partition's directory under one lock; see queueState.naming.
func TestCommitterWaitsForTheLogsNames(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a")
		d := l.mustConsume("t")
		l.call(func(*core) { l.first().LogOptions().Naming.Lock() })
		require.NoError(t, l.ack(d))
		l.sleep(2 * time.Second)
		require.NotContains(t, l.partitionFiles(), "consumer.ahead")
	})
}

// LOG-19: if a consume on a purged incarnation releases a lease in the successor's table, the
// successor's consumers are woken.
func TestSuccessorIsWoken(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "old")
		l.mustConsume("t")
		var old *partition.Partition
		var lease inflight.Lease
		l.call(func(e *core) {
			topic, err := hostOf(e).Topic("t")
			require.NoError(t, err)
			old = topic.Partitions()[0]
			_, err = e.PurgeTopic("t")
			require.NoError(t, err)
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("new")}))
			s, err := e.Stats("t")
			for ; s[0].HighWatermark == 0; s, err = e.Stats("t") {
				require.NoError(t, err)
				envOf(e).Sleep(time.Millisecond)
			}
			old.Queue().Mu().Lock()
			lease, _, _ = old.Queue().Table().Reserve(envOf(e).Now(), 1)
			old.Queue().Mu().Unlock()
		})
		_, result := l.waiting(engine.AnyPartition, 20*time.Second)
		start := l.w.Now()
		l.call(func(*core) { old.Release(lease, event.CauseReadFail) })
		d, err := result()
		require.NoError(t, err)
		require.Equal(t, "new", string(d.Payload))
		require.Less(t, l.w.Now().Sub(start), time.Second)
	})
}

// closeLog makes every read of t's first partition find its log closed, for the next second.
func (l *lab) closeLog() {
	l.start(func(e *core) {
		log, err := l.first().Open()
		require.NoError(l.t, err)
		require.NoError(l.t, log.Close())
		envOf(e).Sleep(time.Second)
		l.first().DropLog(log)
	})
	l.sleep(100 * time.Millisecond)
}

// LOG-13: a log may be closed under any number of attempts to read it. A call that may wait then
// waits, and the others give up.
func TestLogKeepsClosing(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.m.Hold = func(point string) time.Duration {
			if point == "engine: waiter popped, not served" {
				return 10 * time.Millisecond // lets time pass while the pump retries
			}
			return 0
		}
		l.mustBoot()
		l.topic(durableSpec)
		l.produce("t", "job")
		d := l.mustConsume("t")
		require.NoError(t, l.changeVisibility(d, 0))
		l.closeLog()
		require.ErrorIs(t, l.deleteMessage(d), partition.ErrOutOfReach)
		l.call(func(e *core) {
			_, err := e.Replay("t", 0, 0)
			require.Error(t, err)
		})
		require.Equal(t, "job", string(l.mustConsume("t").Payload))
	})
}

// The same goes for the reads that refill a ledger.
func TestLogClosesUnderARefill(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.sleep(time.Second)
		l.call(func(e *core) {
			p := l.first()
			log, err := p.Open()
			require.NoError(t, err)
			tracker := p.Tracker()
			tracker.Refilling().Lock() // keeps the record from the ledger until the log is closed
			_, err = log.Commit([]segment.Record{{Payload: []byte("a")}})
			require.NoError(t, errors.Join(err, log.Close()))
			tracker.Refilling().Unlock()
			_, err = tracker.RefillAhead(false)
			require.NoError(t, err)
			_, err = e.Consume(&private.ConsumeRequest{Topic: "t"})
			require.ErrorIs(t, err, engine.ErrEmpty)
			p.DropLog(log)
		})
		l.mustConsume("t")
	})
}

// MOV-04: a manifest describes an open log, even if that was closed while the lease table was read.
func TestManifestReopensTheLog(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a")
		l.sleep(time.Second)
		l.m.Hold = func(point string) time.Duration {
			if point != "engine: consumer state read, lease table not stored" {
				return 0
			}
			l.start(func(*core) { l.first().DropLog(l.first().Log()) })
			return time.Second
		}
		l.call(func(e *core) {
			p := l.first()
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: p.Address().Incarnation, Epoch: p.Epoch()}
			m, _, err := e.Manifest(at)
			require.NoError(t, err)
			require.EqualValues(t, 1, m.End)
		})
	})
}

// LOG-25: a log is reopened under its lease table, whose files are the committer's, and needs no
// cursors unless it has children. A late report of the former log's failure leaves it open.
func TestReopenedLogIsLeftAlone(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a", "b")
		l.mustConsume("t")
		failed := l.first().Log()
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool {
			return strings.Contains(path, "/consumer.") || strings.Contains(path, topicdir.CursorsName)
		}})
		l.call(func(e *core) {
			l.first().DropLog(failed)
			_, err := e.Replay("t", 0, 0)
			require.NoError(t, err)
			l.first().DropLog(failed)
		})
		require.True(t, l.first().View().Open)
	})
}
