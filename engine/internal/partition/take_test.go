package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/inflight"
	"narad/sim"
	"narad/sim/enginetest"
)

// Large messages are read largeReaders at a time, however many consumers there are.
func TestLargeReadsTakeTurns(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const rounds = 3
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Hour))
		for range 1 + rounds*partition.LargeReaders {
			l.ProduceInto(0, make([]byte, partition.LargeMessage))
		}
		l.Close()
		l.MustBoot() // with an empty cache
		l.MustConsume("t")
		l.Machine.SetLatency(sim.Latency{Waits: 1_000_000, Read: sim.Range{Min: time.Second, Max: time.Second}})
		start := l.World.Now()
		var consumers []func()
		for range rounds * partition.LargeReaders {
			consumers = append(consumers, l.Start(func(e *engine.Core) {
				d, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
				require.NoError(t, err)
				require.Len(t, d.Payload, partition.LargeMessage)
			}))
		}
		for _, wait := range consumers {
			wait()
		}
		require.Equal(t, rounds*time.Second, l.Since(start).Round(time.Second))
	})
}

// A lease that expires while its read waits for a turn is taken again, but not for ever.
func TestTakeRetriesAnExpiredLease(t *testing.T) {
	for expiries, want := range map[int]error{1: nil, partition.MaxAttempts: engine.ErrEmpty} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(time.Second))
			l.ProduceInto(0, make([]byte, partition.LargeMessage), []byte("a"))
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Call(func(e *engine.Core) {
				reads := e.Shared().LargeReads()
				reads.SetLimit(1)
				reads.Acquire()
				e.Env().Go("slow reader", func() {
					for i := range expiries {
						if i > 0 {
							reads.Acquire() // ahead of the next attempt
						}
						e.Env().Sleep(2 * time.Second)
						reads.Release()
					}
				})
				_, err := firstPartition(l).Take(nil, new(partition.ScanClock), event.HandoutScan)
				require.ErrorIs(t, err, want)
			})
		})
	}
}

// Whoever holds the offset now reads it too, and would report the loss a second time.
func TestEndedLeaseSkipsNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Produce("t", "a")
		d := l.MustConsume("t")
		l.Call(func(*engine.Core) { firstPartition(l).Skip(inflight.Lease{Nonce: d.Handle.Nonce + 1}, nil) })
		require.Zero(t, enginetest.Count[event.CorruptSkipped](l))
		require.NoError(t, l.Ack(d))
	})
}

// Large reads hold up neither small messages nor the pump, which serves all topics.
func TestOnlyScansForLargeMessagesTakeTurns(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, []byte("a"), []byte("b"), make([]byte, partition.LargeMessage))
		l.Call(func(e *engine.Core) { e.Shared().LargeReads().SetLimit(0) })
		for range 3 {
			l.MustConsume("t")
		}
		_, result := l.StartConsume(engine.AnyPartition, time.Second)
		l.Produce("t", "c")
		_, err := result()
		require.NoError(t, err)
	})
}

// A scan goes on to the next partition after this error. With the old time, its lease there would
// start in the past.
func TestFailedRefillDiscardsTheScansTime(t *testing.T) { // INF-31
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		backlog(l)
		l.Close()
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.Call(func(*engine.Core) {
			log, err := firstPartition(l).Open()
			require.NoError(t, err)
			l.FailReads(".log")
			var clock partition.ScanClock
			_, err = firstPartition(l).Take(log, &clock, event.HandoutScan)
			require.Error(t, err)
			require.Zero(t, clock)
		})
	})
}
