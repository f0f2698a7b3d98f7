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
)

// INF-36, INV-07: skipped offsets are tracked only in memory, so a partition with one above its
// frontier is not idle. Closing it would skip and count the record again.
func TestIdlePartitionWithSkips(t *testing.T) {
	inWorld(t, func(l *lab) {
		idle := engine.Options{IdleAfter: 2 * time.Second}
		require.NoError(t, l.boot(idle))
		l.topic(one(time.Minute))
		for _, payload := range []string{"first", "second", "third"} {
			l.produce("t", payload)
			l.sleep(time.Second) // force a separate commit
		}
		l.close()
		d := l.m.Disk()
		info, ino, err := d.Lookup(d.Root(), "data/topics/t/p00000/00000000000000000000.log")
		require.NoError(t, err)
		b := make([]byte, info.Size)
		_, err = d.ReadAt(ino, b, 0)
		require.NoError(t, err)
		at := bytes.Index(b, []byte("second"))
		require.Positive(t, at)
		d.FlipBit(ino, int64(at)*8)

		require.NoError(t, l.boot(idle))
		first, third := l.mustConsume("t"), l.mustConsume("t")
		require.Equal(t, "third", string(third.Payload))
		l.call(func(e *core) {
			require.NoError(t, e.Nack("t", first.Handle))
			require.NoError(t, e.Nack("t", third.Handle))
		})
		l.sleep(time.Minute)
		p := mustTopic(l.engine, "t").Partitions()[0]
		require.NotNil(t, p.Queue().Table())
		require.Equal(t, 1, count[event.CorruptSkipped](l))
		for range 2 {
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.sleep(time.Minute)
		require.Nil(t, p.Queue().Table(), "the frontier has passed it")
	})
}

// LOG-22: an idle partition keeps no file open, even if a failed commit has closed only its log.
func TestIdlePartitionHoldsNoFile(t *testing.T) {
	for _, failed := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(engine.Options{IdleAfter: time.Second}))
			l.topic(one(0))
			l.produce("t", "a")
			require.NoError(t, l.ack(l.mustConsume("t")))
			if failed {
				l.call(func(*core) { l.first().DropLog(l.first().Log()) })
			}
			l.sleep(time.Minute)
			require.Equal(t, 1, count[event.LeaseTableDropped](l))
			for _, name := range l.partitionFiles() {
				require.Zero(t, l.m.Disk().Held(name), name)
			}
		})
	}
}

// Acks that do not fit the record of consumer.ahead are only in memory, so closing would undo them.
func TestIdlePartitionWithTooManyAcksAhead(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{IdleAfter: time.Second}))
		l.topic(one(0))
		l.produce("t", "a", "b")
		a, b := l.mustConsume("t"), l.mustConsume("t")
		l.apply(a, private.Action{Op: private.OpNack})
		l.call(func(e *core) { // overflowing a real record takes tens of thousands of messages
			q := l.first().Queue()
			q.Mu().Lock()
			q.Table().Ack(envOf(e).Now(), b.Offset, b.Handle.Nonce)
			q.Mu().Unlock()
			sharedOf(e).ConsumerState(l.first().Key(), nil)
			sharedOf(e).WindowWritten(committer.WindowWritten{Key: l.first().Key(), Ahead: 1, Stored: 0})
		})
		l.sleep(time.Minute)
		require.Equal(t, []string{"a"}, l.all("t"))
	})
}

// The committer may report on a partition that has ended.
func TestWritesOfAnUnknownPartitionAreIgnored(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.call(func(e *core) {
			sharedOf(e).WrittenOut(committer.WrittenOut{Key: engine.Key{Topic: "none"}})
			sharedOf(e).WindowWritten(committer.WindowWritten{Key: engine.Key{Topic: "none"}})
			require.Zero(t, e.QueueStates())
		})
	})
}

// A leader, too, stays open while it has more acks ahead than consumer.ahead can hold.
func TestIdleLeaderWithTooManyAcksAhead(t *testing.T) {
	const messages = 33_000
	inTrio(t, engine.Options{IdleAfter: time.Second}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", MaxInFlight: messages, MaxAckedAhead: messages})
		c.leader.call(func(e *core) {
			batch := slices.Repeat([]Message{{Topic: "t", Payload: []byte("m")}}, 100)
			for range messages / len(batch) {
				require.NoError(t, e.ProduceBatch("t", batch))
			}
			// Short runs of acks fit neither encoding of the slot.
			var open []*Delivery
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
		c.sleep(time.Minute)
		require.Equal(t, messages/10, len(c.drain("t")))
	})
}
