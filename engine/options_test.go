package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/internal/record"
	"narad/sim/enginetest"
)

// Closed partitions are checked only every few retention rounds.
func TestColdRetentionInterval(t *testing.T) {
	for _, c := range []struct {
		interval time.Duration
		cold     int // out of twelve rounds
	}{{0, 2}, {time.Minute, 12}, {2*time.Minute + 59*time.Second, 6}, {100 * 365 * 24 * time.Hour, 0}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{ColdRetentionInterval: c.interval}))
			l.Sleep(12*time.Minute + time.Second)
			rounds, cold := 0, 0
			for _, v := range l.Events {
				if run, ok := v.(event.RetentionRun); ok {
					rounds++
					if run.Cold {
						cold++
					}
				}
			}
			require.Equal(t, 12, rounds)
			require.Equal(t, c.cold, cold, "%v", c.interval)
		})
	}
}

// Consumer state is in the page cache after one tick interval. CFG-02, TIM-04
func TestTickInterval(t *testing.T) {
	for _, interval := range []time.Duration{0, 20 * time.Millisecond} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{TickInterval: interval}))
			l.CreateTopic(enginetest.PlainSpec(time.Minute))
			l.Produce("t", "x")
			l.Ack(l.MustConsume("t"))
			l.Sleep(2 * time.Second) // a partition's first write follows different timing
			l.Produce("t", "y")
			d := l.MustConsume("t")
			l.Events = nil
			l.Ack(d)
			l.Sleep(45 * time.Millisecond)
			written := false
			for _, v := range l.Events {
				if c, ok := v.(event.Consumer); ok {
					_, is := c.Event.(committer.WindowWritten)
					written = written || is
				}
			}
			if interval > 0 {
				require.True(t, written)
			}
		})
	}
	for _, bad := range []time.Duration{9 * time.Millisecond, 101 * time.Millisecond} {
		require.ErrorIs(t, engine.Options{TickInterval: bad}.Validate(), engine.ErrInvalid)
	}
}

// CFG-08, CFG-10: the documented intervals that are not configurable.
func TestFixedTimes(t *testing.T) {
	require.Equal(t, time.Second, partition.SweepInterval)
}

func TestCompressionLevelIsChecked(t *testing.T) {
	require.NoError(t, engine.Options{CompressionLevel: record.LevelBest}.Validate())
	require.ErrorIs(t, engine.Options{CompressionLevel: record.LevelBest + 1}.Validate(), engine.ErrInvalid)
}

// counts is both a Counters and a Listener.
type counts struct {
	delivered, bytes, settled map[engine.Key]int
	events                    []engine.Event
}

func (c *counts) Delivered(key engine.Key, messages, bytes int) {
	c.delivered[key] += messages
	c.bytes[key] += bytes
}

func (c *counts) Acked(key engine.Key, _ env.Instant, _ bool) { c.settled[key]++ }

func (c *counts) listen(v engine.Event) {
	switch v.(type) {
	case event.Delivered, event.Acked, event.HandleRefused:
		c.events = append(c.events, v)
	}
}

func TestCountersNeedNoListener(t *testing.T) {
	c := &counts{map[engine.Key]int{}, map[engine.Key]int{}, map[engine.Key]int{}, nil}
	e, err := engine.OpenCore(t.TempDir(), engine.Options{Counters: c})
	require.NoError(t, err)
	defer e.Close()
	_, err = e.CreateTopic(enginetest.DurableSpec)
	require.NoError(t, err)
	next := func() *engine.Delivery {
		require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("x")}))
		d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 10 * time.Second})
		require.NoError(t, err)
		return d
	}
	require.NoError(t, e.Ack("t", next().Handle))
	deletion := private.ReceiptAction{Receipt: next().Durable.Receipt, Delete: true}
	require.NoError(t, e.ApplyReceipt("t", deletion))
	require.Equal(t, 2, c.settled[engine.Key{Topic: "t"}])
}

// Counters see the same totals as the events they replace, which the listener no longer receives.
func TestCounters(t *testing.T) {
	c := &counts{map[engine.Key]int{}, map[engine.Key]int{}, map[engine.Key]int{}, nil}
	e, err := engine.OpenCore(t.TempDir(), engine.Options{Listener: c.listen, Counters: c, Coarse: true})
	require.NoError(t, err)
	_, err = e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
	require.NoError(t, err)
	want := &counts{map[engine.Key]int{}, map[engine.Key]int{}, map[engine.Key]int{}, nil}
	see := func(ds ...*engine.Delivery) (handles []inflight.Handle) {
		for _, d := range ds {
			key := engine.Key{Topic: "t", Partition: d.Partition}
			want.delivered[key]++
			want.bytes[key] += d.Size()
			want.settled[key]++
			handles = append(handles, d.Handle)
		}
		return handles
	}
	var batch []engine.Message
	for i := range 20 {
		batch = append(batch, engine.Message{Partition: engine.Pin(int32(i / 10)), Key: []byte("k"), Payload: make([]byte, 1+i)})
	}
	require.NoError(t, e.ProduceBatch("t", batch))
	for left := 20; left > 3; {
		ds, err := e.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Wait: 10 * time.Second}, min(7, left-3), nil)
		require.NoError(t, err)
		left -= len(ds)
		for _, err := range e.AckBatch("t", see(ds...), private.OpAck) {
			require.NoError(t, err)
		}
	}
	for range 3 {
		d, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
		require.NoError(t, err)
		see(d)
		require.NoError(t, e.Ack("t", d.Handle))
		require.ErrorIs(t, e.Ack("t", d.Handle), engine.ErrLeaseGone)
	}
	require.NoError(t, e.Close())
	require.Equal(t, want.delivered, c.delivered)
	require.Equal(t, want.bytes, c.bytes)
	require.Equal(t, want.settled, c.settled)
	require.Len(t, c.events, 3, "refused handles")
}

// Deliveries own their bytes unless SharedReads is set, and are correct either way.
func TestSharedReads(t *testing.T) {
	for _, shared := range []bool{false, true} {
		e, err := engine.OpenCore(t.TempDir(), engine.Options{SharedReads: shared})
		require.NoError(t, err)
		_, err = e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		require.NoError(t, err)
		require.NoError(t, e.ProduceBatch("t", []engine.Message{{Key: []byte("a"), Partition: engine.Pin(0), Payload: []byte("one")}, {Key: []byte("b"), Partition: engine.Pin(0), Payload: []byte("two")}}))
		var first *byte
		for range 2 {
			d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 10 * time.Second})
			require.NoError(t, err)
			require.Equal(t, "a one", string(d.Key)+" "+string(d.Payload))
			if first != nil {
				require.Equal(t, shared, first == &d.Payload[0])
			}
			first = &d.Payload[0]
			require.NoError(t, e.Nack("t", d.Handle))
		}
		require.NoError(t, e.Close())
	}
}
