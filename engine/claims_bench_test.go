package engine

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/sim/disk"
)

// Benchmarks for the specification's performance claims, each paired with the design it replaced.
// Names consist of BenchmarkPERF, the requirement number and the variant.

// PERF-14: notifying a topic without waiters does not allocate.
func TestNotifyDoesNotAllocate(t *testing.T) {
	topic := &topic{}
	require.Zero(t, testing.AllocsPerRun(1000, topic.Notify))
}

func BenchmarkPERF14(b *testing.B) {
	t := &topic{}
	b.ReportAllocs()
	for b.Loop() {
		t.Notify()
	}
}

// scanQueue is the replaced design, in which leaving requires a linear search and a shift.
type scanQueue struct{ list []*waiter }

func (q *scanQueue) leave(w *waiter) {
	for i, other := range q.list {
		if other == w {
			q.list = append(q.list[:i], q.list[i+1:]...)
			return
		}
	}
}

// BenchmarkPERF02 measures leaving and rejoining a queue of 1,000 consumers (PERF-02, PUMP-20).
func BenchmarkPERF02(b *testing.B) {
	const entries = 1000
	ring := make([]*waiter, entries)
	b.Run("scan", func(b *testing.B) {
		var q scanQueue
		for i := range ring {
			ring[i] = &waiter{}
			q.list = append(q.list, ring[i])
		}
		for i := range b.N {
			at := i * 7919 % entries
			q.leave(ring[at])
			ring[at] = &waiter{}
			q.list = append(q.list, ring[at])
		}
	})
	b.Run("mark", func(b *testing.B) {
		var q waitqueue.Queue
		quiet := func() {}
		join := func() *waiter {
			w := newWaiter(AnyPartition)
			q.Join(&w.Entry, quiet)
			return w
		}
		for i := range ring {
			ring[i] = join()
		}
		for i := range b.N {
			at := i * 7919 % entries
			q.Leave(&ring[at].Entry, quiet)
			ring[at] = join()
		}
	})
}

// memoryBench returns an engine on a zero-latency disk.
func memoryBench(b *testing.B, spec TopicSpec) *core {
	b.Helper()
	e, err := OpenCore("data", Options{Env: env.OS().WithFS(disk.FS(disk.New(disk.Ordered)))})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, e.Close()) })
	_, err = e.CreateTopic(spec)
	require.NoError(b, err)
	return e
}

// BenchmarkPERF03 measures an empty scan of all partitions, resolving their logs one by one and all
// at once (PERF-03, CON-13).
func BenchmarkPERF03(b *testing.B) {
	for _, partitions := range []int{8, 12} {
		e := memoryBench(b, TopicSpec{Name: "t", Partitions: partitions})
		// Open every partition first.
		_, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
		require.ErrorIs(b, err, ErrEmpty)
		t, err := e.topic("t")
		require.NoError(b, err)
		b.Run(fmt.Sprintf("%d-single", partitions), func(b *testing.B) {
			for b.Loop() {
				all := t.Partitions()
				start := t.start.Add(1)
				for i := range uint32(partitions) {
					if _, err := all[(start+i)%uint32(partitions)].Take(nil, new(partition.ScanClock), event.HandoutScan); err == nil {
						b.Fatal("a message")
					}
				}
			}
		})
		b.Run(fmt.Sprintf("%d-many", partitions), func(b *testing.B) {
			for b.Loop() {
				if _, err := t.try(AnyPartition, event.HandoutScan); err == nil {
					b.Fatal("a message")
				}
			}
		})
	}
}

// BenchmarkPERF13 measures delivering a message to one of N parked consumers on a zero-latency disk
// (PERF-13).
func BenchmarkPERF13(b *testing.B) {
	for _, parked := range []int{1, 100, 10_000} {
		b.Run(fmt.Sprint(parked), func(b *testing.B) {
			e := memoryBench(b, TopicSpec{Name: "t", Partitions: 1})
			delivered := make(chan *Delivery, 1)
			requests := make([]*private.ConsumeRequest, parked)
			var consumers sync.WaitGroup
			for i := range requests {
				requests[i] = &private.ConsumeRequest{Topic: "t", Wait: MaxWait}
				consumers.Go(func() { consumeAll(e, requests[i], delivered) })
			}
			topic, err := e.topic("t")
			require.NoError(b, err)
			require.Eventually(b, func() bool {
				return topic.waiting.Live() == parked
			}, time.Minute, time.Millisecond)
			payload := make([]byte, 100)
			b.ReportAllocs()
			b.ResetTimer()
			for range b.N {
				require.NoError(b, e.Produce(Message{Topic: "t", Partition: Pin(0), Payload: payload}))
				<-delivered
			}
			b.StopTimer()
			for _, r := range requests {
				r.Cancel()
			}
			consumers.Wait()
		})
	}
}
