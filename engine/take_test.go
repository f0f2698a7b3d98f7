package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/segment"
	"narad/sim/enginetest"
)

// CON-19
func TestLeaseExpiresDuringTheRead(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		l.ProduceInto(0, []byte("a"))
		l.HoldNextAt("engine: reserved, not read", 3*time.Second)
		d, err := l.Consume("t", 0)
		require.NoError(t, err)
		require.NoError(t, l.Ack(d))
		require.Equal(t, 1, enginetest.Count[event.LeasesExpired](l))
		require.Zero(t, enginetest.Count[event.LeaseEnded](l), "a lease ends only once")
	})
}

// A consume that does not wait finds a message that the ledger has yet to load.
func TestScanRefillsTheLedger(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceInto(0, enginetest.Texts(40)...)
		for range 40 {
			_, err := l.Consume("t", 0)
			require.NoError(t, err)
		}
	})
}

// CON-19: a batch starts again if the lease that the pump took for it has expired, or its topic is
// purged while it holds one.
func TestBatchLosesItsOnlyLease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		l.HoldNextAt("engine: served, answer not taken", 3*time.Second)
		l.World.Go("producer", func() { l.Sleep(time.Second); l.Produce("t", "a") })
		ds, err := l.ConsumeBatch(&private.ConsumeRequest{Wait: 10 * time.Second}, 1)
		require.NoError(t, err)
		l.Apply(ds[0], private.Action{Op: private.OpNack})

		purge := func(int) { _, _ = l.Engine.PurgeTopic("t") }
		_, err = l.ConsumeBatch(&private.ConsumeRequest{Holding: purge}, 1)
		require.ErrorIs(t, err, engine.ErrEmpty)
	})
}

// RTY-08: a message that never reached its consumer keeps its place in the queue.
func TestGivenBackMessageKeepsItsPlace(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceInto(0, enginetest.Texts(2)...)
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpGiveBack})
		require.Zero(t, l.MustConsume("t").Offset)
	})
}

// A scan goes on past a partition that has just moved away, and ends at an error that is not of one
// partition.
func TestPassMeetsAnError(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		for met, want := range map[error]error{private.ErrElsewhere: nil, partition.ErrRetired: partition.ErrRetired} {
			for at := range 3 {
				l.Call(func(e *engine.Core) {
					visits := 0
					visit := func(*partition.Partition, *segment.Log) (bool, error) {
						if visits++; visits == at+1 {
							return false, met
						}
						return false, nil
					}
					require.Equal(t, want, e.TopicsByName()["t"].Pass(engine.AnyPartition, visit))
				})
			}
		}
	})
}
