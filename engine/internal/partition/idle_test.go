package partition_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/internal/testutil/testsize"
	"narad/sim/enginetest"
)

// INF-36, INV-07: skipped offsets are tracked only in memory, so a partition with one above its
// frontier is not idle. Closing it would skip and count the record again.
func TestIdlePartitionWithSkips(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		idle := engine.Options{IdleAfter: 2 * time.Second}
		require.NoError(t, l.Boot(idle))
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		for _, payload := range []string{"first", "second", "third"} {
			l.Produce("t", payload)
			l.Sleep(time.Second) // force a separate commit
		}
		l.Close()
		d := l.Machine.Disk()
		info, ino, err := d.Lookup(d.Root(), "data/topics/t/p00000/00000000000000000000.log")
		require.NoError(t, err)
		b := make([]byte, info.Size)
		_, err = d.ReadAt(ino, b, 0)
		require.NoError(t, err)
		at := bytes.Index(b, []byte("second"))
		require.Positive(t, at)
		d.FlipBit(ino, int64(at)*8)

		require.NoError(t, l.Boot(idle))
		first, third := l.MustConsume("t"), l.MustConsume("t")
		require.Equal(t, "third", string(third.Payload))
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Nack("t", first.Handle))
			require.NoError(t, e.Nack("t", third.Handle))
		})
		l.Sleep(time.Minute)
		p := mustTopic(l.Engine, "t").Partitions()[0]
		require.NotNil(t, p.Queue().Table())
		require.Equal(t, 1, enginetest.Count[event.CorruptSkipped](l))
		for range 2 {
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Sleep(time.Minute)
		require.Nil(t, p.Queue().Table(), "the frontier has passed it")
	})
}

// LOG-22: an idle partition keeps no file open, even if a failed commit has closed only its log.
func TestIdlePartitionHoldsNoFile(t *testing.T) {
	for _, failed := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second}))
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "a")
			require.NoError(t, l.Ack(l.MustConsume("t")))
			if failed {
				l.Call(func(*engine.Core) { firstPartition(l).DropLog(firstPartition(l).Log()) })
			}
			l.Sleep(time.Minute)
			require.Equal(t, 1, enginetest.Count[event.LeaseTableDropped](l))
			for _, name := range l.PartitionFiles() {
				require.Zero(t, l.Machine.Disk().Held(name), name)
			}
		})
	}
}

// Acks that do not fit the record of consumer.ahead are only in memory, so closing would undo them.
func TestIdlePartitionWithTooManyAcksAhead(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{IdleAfter: time.Second}))
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b")
		a, b := l.MustConsume("t"), l.MustConsume("t")
		l.Apply(a, private.Action{Op: private.OpNack})
		l.Call(func(e *engine.Core) { // overflowing a real record takes tens of thousands of messages
			q := firstPartition(l).Queue()
			q.Mu().Lock()
			q.Table().Ack(e.Env().Now(), b.Offset, b.Handle.Nonce)
			q.Mu().Unlock()
			e.Shared().ConsumerState(firstPartition(l).Key(), nil)
			e.Shared().WindowWritten(committer.WindowWritten{Key: firstPartition(l).Key(), Ahead: 1, Stored: 0})
		})
		l.Sleep(time.Minute)
		require.Equal(t, []string{"a"}, l.Drain("t"))
	})
}

// The committer may report on a partition that has ended.
func TestWritesOfAnUnknownPartitionAreIgnored(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			e.Shared().WrittenOut(committer.WrittenOut{Key: engine.Key{Topic: "none"}})
			e.Shared().WindowWritten(committer.WindowWritten{Key: engine.Key{Topic: "none"}})
			require.Zero(t, e.QueueStates())
		})
	})
}

// A leader, too, stays open while it has more acks ahead than consumer.ahead can hold.
func TestIdleLeaderWithTooManyAcksAhead(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it leases 33,000 messages
	const messages = 33_000
	enginetest.RunTrio(t, engine.Options{IdleAfter: time.Second}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", MaxInFlight: messages, MaxAckedAhead: messages})
		c.Leader.Call(func(e *engine.Core) {
			batch := slices.Repeat([]engine.Message{{Topic: "t", Payload: []byte("m")}}, 100)
			for range messages / len(batch) {
				require.NoError(t, e.ProduceBatch("t", batch))
			}
			// Short runs of acks fit neither encoding of the slot.
			var open []*engine.Delivery
			for range messages {
				d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Second})
				require.NoError(t, err)
				if d.Offset%10 == 0 {
					open = append(open, d)
				} else {
					require.NoError(t, e.Ack("t", d.Handle))
				}
			}
			for _, d := range open {
				require.NoError(t, e.Nack("t", d.Handle))
			}
		})
		c.Sleep(time.Minute)
		require.Equal(t, messages/10, len(drain(c, "t")))
	})
}
