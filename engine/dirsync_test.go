package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/enginetest"
)

// WAL-11: after a failed directory sync, produces and topic changes fail until a restart.
// Consumers go on, also in a partition that has yet to be opened.
func TestFailedDirSyncNeedsARestart(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
			l.Produce("t", "a", "b", "c")
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(time.Second)
			l.Close()
			l.MustBoot()

			l.Machine.ArmFault(sim.FailEIO, sim.OpSyncDir, "data/topics", 1)
			l.Call(func(e *engine.Core) {
				for range 2 {
					_, err := e.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 1})
					require.ErrorIs(t, err, vfs.ErrLatched)
				}
				err := e.Produce(engine.Message{Topic: "t", Payload: []byte("refused")})
				require.ErrorIs(t, err, engine.ErrProduceFailed)
				require.ErrorContains(t, e.Ingress().Failed, "until this process is restarted")
			})
			require.Equal(t, 1, enginetest.Count[event.DirSyncFailed](l))
			for _, want := range []string{"b", "c"} {
				d := l.MustConsume("t")
				require.Equal(t, want, string(d.Payload))
				require.NoError(t, l.Ack(d))
			}
			l.Sleep(5 * time.Second)

			l.Machine.PowerLoss()
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "u", Partitions: 1})
			l.Produce("t", "d")
			require.Equal(t, "d", string(l.MustConsume("t").Payload), "tracked: %v", tracked)
		})
	}
}

// An alteration fails because syncing the new partitions' directories fails. The next one finds
// them and makes them durable.
func TestAlterAfterFailedDirSync(t *testing.T) {
	for run := range 8 {
		enginetest.RunWith(t, enginetest.Config{Seed: 1, Machine: sim.MachineConfig{Personality: disk.Adversarial}}, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Machine.ArmFault(sim.FailEIO, sim.OpSyncDir, "data/topics/t", 1)
			three := 3
			l.Call(func(e *engine.Core) {
				_, err := e.AlterTopic("t", engine.TopicPatch{Partitions: &three})
				require.Error(t, err)
			})
			l.Machine.CrashProcess()
			l.MustBoot()
			l.Call(func(e *engine.Core) {
				_, err := e.AlterTopic("t", engine.TopicPatch{Partitions: &three})
				require.NoError(t, err)
				for p := range int32(3) {
					require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(p), Payload: []byte("m")}))
				}
			})
			l.Sleep(time.Second) // until their commits are checkpointed
			for range run {
				l.World.Choose(2) // a different power loss each time
			}
			l.Machine.PowerLoss()
			l.MustBoot()
			for range 3 {
				l.MustConsume("t")
			}
		})
	}
}
