package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine/event"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
)

// WAL-11: after a failed directory sync, produces and topic changes fail until a restart.
// Consumers go on, also in a partition that has yet to be opened.
func TestFailedDirSyncNeedsARestart(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			l.produce("t", "a", "b", "c")
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(time.Second)
			l.close()
			l.mustBoot()

			l.m.ArmFault(sim.FailEIO, sim.OpSyncDir, "data/topics", 1)
			l.call(func(e *core) {
				for range 2 {
					_, err := e.CreateTopic(TopicSpec{Name: "u", Partitions: 1})
					require.ErrorIs(t, err, vfs.ErrLatched)
				}
				err := e.Produce(Message{Topic: "t", Payload: []byte("refused")})
				require.ErrorIs(t, err, ErrProduceFailed)
				require.ErrorContains(t, e.Ingress().Failed, "until this process is restarted")
			})
			require.Equal(t, 1, count[event.DirSyncFailed](l))
			for _, want := range []string{"b", "c"} {
				d := l.mustConsume("t")
				require.Equal(t, want, string(d.Payload))
				require.NoError(t, l.ack(d))
			}
			l.sleep(5 * time.Second)

			l.m.PowerLoss()
			l.mustBoot()
			l.topic(TopicSpec{Name: "u", Partitions: 1})
			l.produce("t", "d")
			require.Equal(t, "d", string(l.mustConsume("t").Payload), "tracked: %v", tracked)
		})
	}
}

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
			l.call(func(e *core) { identity = e.topics["t"].partitions()[0].identity() })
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

// An alteration fails because syncing the new partitions' directories fails. The next one finds
// them and makes them durable.
func TestAlterAfterFailedDirSync(t *testing.T) {
	for run := range 8 {
		inWorldWith(t, sim.MachineConfig{Personality: disk.Adversarial}, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.m.ArmFault(sim.FailEIO, sim.OpSyncDir, "data/topics/t", 1)
			three := 3
			l.call(func(e *core) {
				_, err := e.AlterTopic("t", TopicPatch{Partitions: &three})
				require.Error(t, err)
			})
			l.m.CrashProcess()
			l.mustBoot()
			l.call(func(e *core) {
				_, err := e.AlterTopic("t", TopicPatch{Partitions: &three})
				require.NoError(t, err)
				for p := range int32(3) {
					require.NoError(t, e.Produce(Message{Topic: "t", Partition: Pin(p), Payload: []byte("m")}))
				}
			})
			l.sleep(time.Second) // until their commits are checkpointed
			for range run {
				l.w.Choose(2) // a different power loss each time
			}
			l.m.PowerLoss()
			l.mustBoot()
			for range 3 {
				l.mustConsume("t")
			}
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
		l.call(func(*core) { l.first().logOptions().Naming.Lock() })
		require.NoError(t, l.ack(d))
		l.sleep(2 * time.Second)
		require.NotContains(t, l.partitionFiles(), "consumer.ahead")
	})
}
