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
)

// Large messages are read largeReaders at a time, however many consumers there are.
func TestLargeReadsTakeTurns(t *testing.T) {
	inWorld(t, func(l *lab) {
		const rounds = 3
		l.mustBoot()
		l.topic(one(time.Hour))
		for range 1 + rounds*partition.LargeReaders {
			l.into(0, make([]byte, partition.LargeMessage))
		}
		l.close()
		l.mustBoot() // with an empty cache
		l.mustConsume("t")
		l.m.SetLatency(sim.Latency{Waits: 1_000_000, Read: sim.Range{Min: time.Second, Max: time.Second}})
		start := l.w.Now()
		var consumers []func()
		for range rounds * partition.LargeReaders {
			consumers = append(consumers, l.start(func(e *core) {
				d, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
				require.NoError(t, err)
				require.Len(t, d.Payload, partition.LargeMessage)
			}))
		}
		for _, wait := range consumers {
			wait()
		}
		require.Equal(t, rounds*time.Second, l.since(start).Round(time.Second))
	})
}

// A lease that expires while its read waits for a turn is taken again, but not for ever.
func TestTakeRetriesAnExpiredLease(t *testing.T) {
	for expiries, want := range map[int]error{1: nil, partition.MaxAttempts: engine.ErrEmpty} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(one(time.Second))
			l.into(0, make([]byte, partition.LargeMessage), []byte("a"))
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.call(func(e *core) {
				reads := sharedOf(e).LargeReads()
				reads.SetLimit(1)
				reads.Acquire()
				envOf(e).Go("slow reader", func() {
					for i := range expiries {
						if i > 0 {
							reads.Acquire() // ahead of the next attempt
						}
						envOf(e).Sleep(2 * time.Second)
						reads.Release()
					}
				})
				_, err := l.partition().Take(nil, new(partition.ScanClock), event.HandoutScan)
				require.ErrorIs(t, err, want)
			})
		})
	}
}

// Whoever holds the offset now reads it too, and would report the loss a second time.
func TestEndedLeaseSkipsNothing(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Minute))
		l.produce("t", "a")
		d := l.mustConsume("t")
		l.call(func(*core) { l.partition().Skip(inflight.Lease{Nonce: d.Handle.Nonce + 1}, nil) })
		require.Zero(t, count[event.CorruptSkipped](l))
		require.NoError(t, l.ack(d))
	})
}

// Large reads hold up neither small messages nor the pump, which serves all topics.
func TestOnlyScansForLargeMessagesTakeTurns(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.into(0, []byte("a"), []byte("b"), make([]byte, partition.LargeMessage))
		l.call(func(e *core) { sharedOf(e).LargeReads().SetLimit(0) })
		for range 3 {
			l.mustConsume("t")
		}
		_, result := l.waiting(engine.AnyPartition, time.Second)
		l.produce("t", "c")
		_, err := result()
		require.NoError(t, err)
	})
}

// A scan goes on to the next partition after this error. With the old time, its lease there would
// start in the past.
func TestFailedRefillDiscardsTheScansTime(t *testing.T) { // INF-31
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.backlog()
		l.close()
		require.NoError(t, l.boot(tiny))
		l.call(func(*core) {
			log, err := l.first().Open()
			require.NoError(t, err)
			l.failReads(".log")
			var clock partition.ScanClock
			_, err = l.first().Take(log, &clock, event.HandoutScan)
			require.Error(t, err)
			require.Zero(t, clock)
		})
	})
}
