package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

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
