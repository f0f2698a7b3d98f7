package engine

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/private"
	"narad/engine/waitqueue"
)

// BenchmarkNotify measures notifying a topic without waiters (PERF-14).
func BenchmarkNotify(b *testing.B) {
	t := &topic{}
	b.ReportAllocs()
	for range b.N {
		t.Notify()
	}
}

// BenchmarkEmptyConsume measures a consume that finds all partitions empty (PERF-03). Up to 16
// partitions are resolved at once.
func BenchmarkEmptyConsume(b *testing.B) {
	for _, partitions := range []int{1, 8, 12, 16, 17} {
		b.Run(fmt.Sprint(partitions), func(b *testing.B) {
			e := openBench(b, TopicSpec{Name: "t", Partitions: partitions})
			r := &private.ConsumeRequest{Topic: "t"}
			_, err := e.Consume(r) // opens everything
			require.ErrorIs(b, err, ErrEmpty)
			b.ReportAllocs()
			b.ResetTimer()
			for range b.N {
				e.Consume(r)
			}
		})
	}
}

// BenchmarkDeliverParked measures delivering to one parked consumer while others keep waiting. The
// cost must not depend on their number (PERF-13, PUMP-04).
func BenchmarkDeliverParked(b *testing.B) {
	for _, parked := range []int{0, 1, 100, 10_000} {
		b.Run(fmt.Sprint(parked), func(b *testing.B) {
			e := openBench(b, TopicSpec{Name: "t", Partitions: 1})
			delivered := make(chan *Delivery)
			var consumers sync.WaitGroup
			requests := make([]*private.ConsumeRequest, parked)
			for i := range requests {
				requests[i] = &private.ConsumeRequest{Topic: "t", Wait: MaxWait}
				consumers.Go(func() { consumeAll(e, requests[i], delivered) })
			}
			time.Sleep(time.Duration(parked) * 20 * time.Microsecond) // let them park
			b.ReportAllocs()
			b.ResetTimer()
			for range b.N {
				require.NoError(b, e.Produce(Message{Topic: "t", Partition: Pin(0), Payload: []byte("x")}))
				if parked > 0 {
					<-delivered
					continue
				}
				d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(0), Wait: MaxWait})
				require.NoError(b, err)
				require.NoError(b, e.Ack("t", d.Handle))
			}
			b.StopTimer()
			for _, r := range requests {
				r.Cancel()
			}
			consumers.Wait()
		})
	}
}

// consumeAll consumes and acks until it is cancelled.
func consumeAll(e *core, r *private.ConsumeRequest, delivered chan<- *Delivery) {
	for {
		d, err := e.Consume(r)
		switch {
		case errors.Is(err, ErrEmpty):
		case err != nil:
			return
		default:
			e.Ack("t", d.Handle)
			delivered <- d
		}
	}
}

// BenchmarkLeave measures leaving a long wait queue (PUMP-20).
func BenchmarkLeave(b *testing.B) {
	for _, queue := range []int{1000, 100_000} {
		b.Run(fmt.Sprint(queue), func(b *testing.B) {
			var q waitqueue.Queue
			quiet := func() {}
			join := func() *waiter {
				w := newWaiter(AnyPartition)
				q.Join(&w.Entry, quiet)
				return w
			}
			ring := make([]*waiter, queue)
			for i := range ring {
				ring[i] = join()
			}
			b.ResetTimer()
			for i := range b.N {
				at := i * 7919 % queue
				q.Leave(&ring[at].Entry, quiet)
				ring[at] = join()
			}
		})
	}
}

// BenchmarkProduceConsumeAck measures the full message path on real files, singly and in batches of
// 100.
func BenchmarkProduceConsumeAck(b *testing.B) {
	for _, size := range []int{256, 1024} {
		for _, batch := range []int{1, 100} {
			b.Run(fmt.Sprintf("size=%d/batch=%d", size, batch), func(b *testing.B) {
				e := openBench(b, TopicSpec{Name: "t", Partitions: 1})
				messages := make([]Message, batch)
				for i := range messages {
					messages[i] = Message{Partition: Pin(0), Payload: make([]byte, size)}
				}
				b.SetBytes(int64(size))
				b.ResetTimer()
				for done := 0; done < b.N; done += batch {
					require.NoError(b, e.ProduceBatch("t", messages))
					for got := 0; got < batch; {
						ds, err := e.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Partition: Pin(0), Wait: MaxWait}, batch, nil)
						require.NoError(b, err)
						for _, d := range ds {
							require.NoError(b, e.Ack("t", d.Handle))
						}
						got += len(ds)
					}
				}
			})
		}
	}
}

func openBench(b *testing.B, spec TopicSpec) *core {
	b.Helper()
	e, err := OpenCore(b.TempDir(), Options{})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, e.Close()) })
	_, err = e.CreateTopic(spec)
	require.NoError(b, err)
	return e
}
