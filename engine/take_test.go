package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/inflight"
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
