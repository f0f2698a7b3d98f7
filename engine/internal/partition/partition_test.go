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
	"narad/sim/enginetest"
)

// the directory sync after a clamp fails, although the files show the clamp. The next process
// finds nothing to clamp but still makes it durable, so a record committed then is not already
// settled after a power loss.
func TestClampAfterFailedDirSync(t *testing.T) {
	for run := range 16 {
		// Which directory sync fails: the first is the log's, followed by those for consumer.ahead
		// and consumer.offset.
		nth := 2 + run%2
		enginetest.RunWith(t, enginetest.Config{Seed: 1, Machine: sim.MachineConfig{Personality: disk.Adversarial}}, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "a", "b")
			l.Sleep(time.Second) // wait until both are in the log, which a clamp treats as settled
			var identity uint64
			l.Call(func(e *engine.Core) { identity = mustTopic(e, "t").Partitions()[0].Identity() })
			l.MustConsume("t")
			l.Close()
			write := committer.Reseed
			if nth == 2 {
				write = committer.Seed // consumer.offset lags, so it causes no second clamp
			}
			require.NoError(t, write(l.PartitionDir(), identity, committer.State{Committed: 2}))
			l.MustBoot()
			l.Machine.ArmFault(sim.FailEIO, sim.OpSyncDir, "data/topics/t/p00000", nth)
			_, err := l.Consume("t", time.Second)
			require.Error(t, err)
			require.Zero(t, l.Machine.Armed())
			l.Machine.CrashProcess()
			l.MustBoot()
			l.Produce("t", "new")
			require.Equal(t, "new", string(l.MustConsume("t").Payload))
			l.Sleep(time.Second) // until its commit is checkpointed
			require.Zero(t, enginetest.Count[event.OffsetFileRepaired](l))
			for range run {
				l.World.Choose(2) // a different power loss each time
			}
			l.Machine.PowerLoss()
			l.MustBoot()
			require.Equal(t, "new", string(l.MustConsume("t").Payload))
		})
	}
}

// The committer and the log change a partition's directory under one lock; see queueState.naming.
func TestCommitterWaitsForTheLogsNames(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		d := l.MustConsume("t")
		l.Call(func(*engine.Core) { firstPartition(l).LogOptions().Naming.Lock() })
		require.NoError(t, l.Ack(d))
		l.Sleep(2 * time.Second)
		require.NotContains(t, l.PartitionFiles(), "consumer.ahead")
	})
}

// LOG-19: if a consume on a purged incarnation releases a lease in the successor's table, the
// successor's consumers are woken.
func TestSuccessorIsWoken(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old")
		l.MustConsume("t")
		var old *partition.Partition
		var lease inflight.Lease
		l.Call(func(e *engine.Core) {
			topic, err := e.Shared().Host().Topic("t")
			require.NoError(t, err)
			old = topic.Partitions()[0]
			_, err = e.PurgeTopic("t")
			require.NoError(t, err)
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("new")}))
			s, err := e.Stats("t")
			for ; s[0].HighWatermark == 0; s, err = e.Stats("t") {
				require.NoError(t, err)
				e.Env().Sleep(time.Millisecond)
			}
			old.Queue().Mu().Lock()
			lease, _, _ = old.Queue().Table().Reserve(e.Env().Now(), 1)
			old.Queue().Mu().Unlock()
		})
		_, result := l.StartConsume(engine.AnyPartition, 20*time.Second)
		start := l.World.Now()
		l.Call(func(*engine.Core) { old.Release(lease, event.CauseReadFail) })
		d, err := result()
		require.NoError(t, err)
		require.Equal(t, "new", string(d.Payload))
		require.Less(t, l.World.Now().Sub(start), time.Second)
	})
}

// closeLog makes every read of t's first partition find its log closed, for the next second.
func closeLog(l *enginetest.Lab) {
	l.Start(func(e *engine.Core) {
		log, err := firstPartition(l).Open()
		require.NoError(l.T, err)
		require.NoError(l.T, log.Close())
		e.Env().Sleep(time.Second)
		firstPartition(l).DropLog(log)
	})
	l.Sleep(100 * time.Millisecond)
}

// LOG-13: a log may be closed under any number of attempts to read it. A call that may wait then
// waits, and the others give up.
func TestLogKeepsClosing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.Machine.Hold = func(point string) time.Duration {
			if point == "engine: waiter popped, not served" {
				return 10 * time.Millisecond // lets time pass while the pump retries
			}
			return 0
		}
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "job")
		d := l.MustConsume("t")
		require.NoError(t, changeVisibility(l, d, 0))
		closeLog(l)
		require.ErrorIs(t, l.DeleteMessage(d), partition.ErrOutOfReach)
		l.Call(func(e *engine.Core) {
			_, err := e.Replay("t", 0, 0)
			require.Error(t, err)
		})
		require.Equal(t, "job", string(l.MustConsume("t").Payload))
	})
}

// The same goes for the reads that refill a ledger.
func TestLogClosesUnderARefill(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Sleep(time.Second)
		l.Call(func(e *engine.Core) {
			p := firstPartition(l)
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
		l.MustConsume("t")
	})
}

// MOV-04: a manifest describes an open log, even if that was closed while the lease table was read.
func TestManifestReopensTheLog(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		l.Sleep(time.Second)
		l.Machine.Hold = func(point string) time.Duration {
			if point != "engine: consumer state read, lease table not stored" {
				return 0
			}
			l.Start(func(*engine.Core) { firstPartition(l).DropLog(firstPartition(l).Log()) })
			return time.Second
		}
		l.Call(func(e *engine.Core) {
			p := firstPartition(l)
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
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b")
		l.MustConsume("t")
		failed := firstPartition(l).Log()
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool {
			return strings.Contains(path, "/consumer.") || strings.Contains(path, topicdir.CursorsName)
		}})
		l.Call(func(e *engine.Core) {
			firstPartition(l).DropLog(failed)
			_, err := e.Replay("t", 0, 0)
			require.NoError(t, err)
			firstPartition(l).DropLog(failed)
		})
		require.True(t, firstPartition(l).View().Open)
	})
}
