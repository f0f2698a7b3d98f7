package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/segment"
)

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
		for met, want := range map[error]error{private.ErrElsewhere: nil, partition.ErrRetired: partition.ErrRetired} {
			for at := range 3 {
				l.call(func(e *core) {
					visits := 0
					visit := func(*partition.Partition, *segment.Log) (bool, error) {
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
