package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/inflight"
	"narad/internal/private"
	"narad/segment"
)

// A lease that expires while its read waits for a turn is taken again, but not for ever.
func TestTakeRetriesAnExpiredLease(t *testing.T) {
	for expiries, want := range map[int]error{1: nil, takeAttempts: ErrEmpty} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(one(time.Second))
			l.into(0, make([]byte, largeMessage), []byte("a"))
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.call(func(e *core) {
				for i := range expiries {
					turn := e.reads.turns[(int(e.reads.next.Load())+1+i)%largeReaders]
					turn.Lock()
					e.env.Go("slow reader", func() {
						e.env.Sleep(time.Duration(i+1) * 2 * time.Second)
						turn.Unlock()
					})
				}
				_, err := l.partition().topic.try(AnyPartition, event.HandoutScan)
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
		l.call(func(*core) { l.partition().skip(inflight.Lease{Nonce: d.Handle.Nonce + 1}, nil) })
		require.Zero(t, count[event.CorruptSkipped](l))
		require.NoError(t, l.ack(d))
	})
}

// holdNextAt makes the next task that passes a point wait there.
func (l *lab) holdNextAt(point string, d time.Duration) {
	l.m.Hold = func(at string) time.Duration {
		if at != point {
			return 0
		}
		l.m.Hold = nil
		return d
	}
}

// CON-19
func TestLeaseExpiresDuringTheRead(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Second))
		l.into(0, []byte("a"))
		l.holdNextAt("engine: reserved, not read", 3*time.Second)
		d, err := l.consume("t", 0)
		require.NoError(t, err)
		require.NoError(t, l.ack(d))
		require.Equal(t, 1, count[event.LeasesExpired](l))
		require.Zero(t, count[event.LeaseEnded](l), "a lease ends only once")
	})
}

// Large reads hold up neither small messages nor the pump, which serves all topics.
func TestOnlyScansForLargeMessagesTakeTurns(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.into(0, []byte("a"), []byte("b"), make([]byte, largeMessage))
		l.call(func(e *core) {
			for _, turn := range e.reads.turns {
				turn.Lock()
			}
		})
		for range 3 {
			l.mustConsume("t")
		}
		_, result := l.waiting(AnyPartition, time.Second)
		l.produce("t", "c")
		_, err := result()
		require.NoError(t, err)
	})
}

// A consume that does not wait finds a message that the ledger has yet to load.
func TestScanRefillsTheLedger(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.into(0, texts(40)...)
		for range 40 {
			_, err := l.consume("t", 0)
			require.NoError(t, err)
		}
	})
}

// CON-19: a batch starts again if the lease that the pump took for it has expired, or its topic is
// purged while it holds one.
func TestBatchLosesItsOnlyLease(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Second))
		l.holdNextAt("engine: served, answer not taken", 3*time.Second)
		l.w.Go("producer", func() { l.sleep(time.Second); l.produce("t", "a") })
		ds, err := l.batch(&private.ConsumeRequest{Wait: 10 * time.Second}, 1)
		require.NoError(t, err)
		l.apply(ds[0], private.Action{Op: private.OpNack})

		purge := func(int) { _, _ = l.engine.PurgeTopic("t") }
		_, err = l.batch(&private.ConsumeRequest{Holding: purge}, 1)
		require.ErrorIs(t, err, ErrEmpty)
	})
}

// RTY-08: a message that never reached its consumer keeps its place in the queue.
func TestGivenBackMessageKeepsItsPlace(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(oneTracked)
		l.into(0, texts(2)...)
		l.apply(l.mustConsume("t"), private.Action{Op: private.OpGiveBack})
		require.Zero(t, l.mustConsume("t").Offset)
	})
}

// A scan goes on past a partition that has just moved away, and ends at an error that is not of one
// partition.
func TestPassMeetsAnError(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 3})
		for met, want := range map[error]error{private.ErrElsewhere: nil, errRetired: errRetired} {
			for at := range 3 {
				l.call(func(e *core) {
					visits := 0
					visit := func(*partition, *segment.Log) (bool, error) {
						if visits++; visits == at+1 {
							return false, met
						}
						return false, nil
					}
					require.Equal(t, want, e.topics["t"].pass(AnyPartition, visit))
				})
			}
		}
	})
}
