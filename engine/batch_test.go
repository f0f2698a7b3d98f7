package engine_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/sim/enginetest"
)

// CON-27, CON-28, CON-49: a batch drains one partition in offset order before moving to the next,
// and each record has its own lease.
func TestBatchExhaustsOnePartitionFirst(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		for p := range int32(3) {
			l.ProduceInto(p, enginetest.Texts(4)...)
		}
		got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 10)
		require.NoError(t, err)
		require.Len(t, got, 10)
		require.Equal(t, []int64{0, 1, 2, 3, 0, 1, 2, 3, 0, 1}, enginetest.Offsets(got))
		require.NotEqual(t, got[0].Partition, got[4].Partition)
		for i, d := range got {
			require.Equal(t, got[i/4*4].Partition, d.Partition)
		}
		for _, d := range got {
			require.NoError(t, l.Ack(d))
			require.ErrorIs(t, l.Ack(d), engine.ErrLeaseGone)
		}
	})
}

// CON-27, INF-26, Q-18: a batch moves to the next partition when one reaches its cap.
func TestBatchStopsAtTheCap(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, MaxInFlight: 3})
		l.ProduceInto(0, enginetest.Texts(5)...)
		l.ProduceInto(1, enginetest.Texts(5)...)
		got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 100)
		require.NoError(t, err)
		require.Equal(t, []int64{0, 1, 2, 0, 1, 2}, enginetest.Offsets(got))
		_, err = l.ConsumeBatch(&private.ConsumeRequest{}, 100)
		require.ErrorIs(t, err, engine.ErrEmpty)
	})
}

// CON-29: the record that reaches 4 MiB of keys and payloads is the last one included. Q-36: counts
// are clamped to 100.
func TestBatchBounds(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		big := bytes.Repeat([]byte("x"), 900<<10)
		l.ProduceInto(0, big, big, big, big, big, big)
		got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 100)
		require.NoError(t, err)
		require.Len(t, got, 5, "four of them are below 4 MiB, the fifth crosses it")
		again, err := l.ConsumeBatch(&private.ConsumeRequest{}, 100)
		require.NoError(t, err)
		require.Equal(t, []int64{5}, enginetest.Offsets(again), "it was not reserved by the first")
		l.ProduceInto(0, enginetest.Texts(150)...)
		many, err := l.ConsumeBatch(&private.ConsumeRequest{}, 1000)
		require.NoError(t, err)
		require.Len(t, many, engine.MaxConsumeBatch)
		_, err = l.ConsumeBatch(&private.ConsumeRequest{}, 0)
		require.ErrorIs(t, err, engine.ErrInvalid)
	})
}

// CON-30, CON-32, Q-37: records that do not fit in the response are released before it is sent. The
// first record is always included.
func TestBatchIsCut(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, enginetest.Texts(6)...)
		var asked []int64
		fit := func(d *engine.Delivery) bool {
			asked = append(asked, d.Offset)
			return d.Offset != 0 && d.Offset < 3
		}
		var got []*engine.Delivery
		var err error
		l.Call(func(e *engine.Core) {
			got, err = e.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)}, 5, fit)
		})
		require.NoError(t, err)
		require.Equal(t, []int64{0, 1, 2}, enginetest.Offsets(got))
		require.Equal(t, []int64{0, 1, 2, 3}, asked)
		rest, err := l.ConsumeBatch(&private.ConsumeRequest{}, 5)
		require.NoError(t, err)
		require.Equal(t, []int64{3, 4, 5}, enginetest.Offsets(rest), "at once, not after a visibility timeout")
		require.Equal(t, 2, ended(l, event.CauseCut))
	})
}

// ended counts the leases that ended with the given cause.
func ended(l *enginetest.Lab, cause event.Cause) (n int) {
	for _, v := range l.Events {
		if e, ok := v.(event.LeaseEnded); ok && e.Cause == cause {
			n++
		}
	}
	return n
}

// CON-28: a batch with a wait parks like a single consume, and is topped up once a record
// arrives.
func TestBatchIsToppedUp(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		var got []*engine.Delivery
		var err error
		done := l.Start(func(e *engine.Core) {
			got, err = e.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0), Wait: 10 * time.Second}, 10, nil)
		})
		l.Sleep(100 * time.Millisecond)
		l.ProduceInto(0, enginetest.Texts(4)...) // one commit, so all are visible when the first is handed over
		done()
		require.NoError(t, err)
		require.Equal(t, []int64{0, 1, 2, 3}, enginetest.Offsets(got))
	})
}

// INF-37: a cancelled batch releases all its leases immediately.
func TestBatchCancelled(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, enginetest.Texts(3)...)
		r := &private.ConsumeRequest{}
		r.Cancel()
		_, err := l.ConsumeBatch(r, 10)
		require.ErrorIs(t, err, private.ErrCancelled)
		l.Call(func(e *engine.Core) { _, err = e.Consume(r) })
		require.ErrorIs(t, err, private.ErrCancelled)
		got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 10)
		require.NoError(t, err)
		require.Len(t, got, 3)
	})
}

// CON-19: a record whose lease expired while the rest of the batch was read is omitted.
func TestBatchOmitsExpiredLeases(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(100 * time.Millisecond))
		l.ProduceInto(0, enginetest.Texts(3)...)
		l.Call(func(e *engine.Core) {
			topic, err := e.FindTopic("t")
			require.NoError(t, err)
			b := topic.NewBatch(10)
			require.NoError(t, b.Scan(engine.AnyPartition))
			require.Len(t, b.Items(), 3)
			e.Env().Sleep(200 * time.Millisecond)
			b.Finalize(nil)
			require.Empty(t, b.Items())
		})
		got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 10)
		require.NoError(t, err)
		require.Len(t, got, 3)
	})
}

// CON-49: an offset released while a batch is being read does not follow a higher one in it.
func TestBatchStaysInOrder(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, enginetest.Texts(4)...)
		first := l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			topic, err := e.FindTopic("t")
			require.NoError(t, err)
			b := topic.NewBatch(2)
			require.NoError(t, b.Scan(engine.AnyPartition))
			require.Equal(t, []int64{1, 2}, enginetest.Offsets(b.Items()))
			require.NoError(t, e.Nack("t", first.Handle))
			b.SetCount(10)
			require.NoError(t, b.Scan(engine.AnyPartition))
			require.Equal(t, []int64{1, 2}, enginetest.Offsets(b.Items()))
		})
		require.EqualValues(t, 0, l.MustConsume("t").Offset)
	})
}

// CON-15, CON-14: a partition that cannot be opened does not block those before or after it, and a
// consume waits as usual if they are empty. Only pinned requests get the error, and the event is
// emitted once.
func TestRefusedPartitionBlocksNoOthers(t *testing.T) {
	for _, partitions := range []int{3, engine.ManyPartitions, engine.ManyPartitions + 1} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: partitions})
			broken := errors.New("planted")
			l.Call(func(e *engine.Core) {
				topic, err := e.FindTopic("t")
				require.NoError(t, err)
				bad := topic.Partitions()[1]
				bad.Vacate(event.Awaited)
				topic.DirErr().Store(&broken)
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x")}))
				e.Env().Sleep(200 * time.Millisecond)
				topic.ScanStart().Store(uint32(partitions - 1)) // the next scan begins at 0
				d, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
				require.NoError(t, err)
				require.EqualValues(t, 0, d.Partition)
				topic.ScanStart().Store(uint32(partitions - 1))
				for range 3 {
					before := e.Env().Now()
					_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 3 * time.Second})
					require.ErrorIs(t, err, engine.ErrEmpty)
					require.GreaterOrEqual(t, e.Env().Now().Sub(before), 3*time.Second, "it waits")
					_, err = e.ConsumeBatch(&private.ConsumeRequest{Topic: "t"}, 10, nil)
					require.ErrorIs(t, err, engine.ErrEmpty)
					_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(1), Wait: 3 * time.Second})
					require.ErrorIs(t, err, broken)
					require.ErrorIs(t, err, engine.ErrRefused)
					_, err = e.Replay("t", 1, 0)
					require.ErrorIs(t, err, engine.ErrRefused)
				}
				require.Equal(t, 1, enginetest.Count[event.PartitionRefused](l))
				stats, err := e.Stats("t")
				require.NoError(t, err)
				require.ErrorIs(t, stats[1].Refused, broken)
				require.NoError(t, stats[0].Refused)
				require.EqualValues(t, 1, stats[0].HighWatermark)
				view, err := e.Describe("t")
				require.NoError(t, err)
				require.Contains(t, view.Partitions[1].Refused, "planted")
				require.NoError(t, e.Nack("t", d.Handle))
				topic.ScanStart().Store(uint32(partitions - 1))
				got, err := e.ConsumeBatch(&private.ConsumeRequest{Topic: "t"}, 10, nil)
				require.NoError(t, err)
				require.Len(t, got, 1)
				bad.Serve(metastore.Assignment{}, topicdir.Holding{})
				bad.Refuse(broken) // Serve has cleared it, which a repair of the files would not
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(1), Payload: []byte("x")}))
				d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 5 * time.Second})
				require.NoError(t, err)
				require.EqualValues(t, 1, d.Partition, "a waiting consumer sees the repair")
				require.Equal(t, 1, enginetest.Count[event.PartitionServed](l))
			})
		})
	}
}

// CON-12, LOG-22: a scan that finds a record on its first partition opens no other log.
func TestScanOpensOnlyTheFirst(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 4})
		l.ProduceInto(2, enginetest.Texts(1)...)
		l.Call(func(e *engine.Core) {
			topic, err := e.FindTopic("t")
			require.NoError(t, err)
			topic.ScanStart().Store(1) // the next scan begins at 2
			_, err = e.Consume(&private.ConsumeRequest{Topic: "t"})
			require.NoError(t, err)
			for i, p := range topic.Partitions() {
				require.Equal(t, i == 2, p.View().Open, "partition %d", i)
			}
		})
	})
}

// scans begin at each partition in turn.
func TestScansRotate(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 4})
		for p := range int32(4) {
			l.ProduceInto(p, enginetest.Texts(1)...)
		}
		var seen []int32
		for range 4 {
			seen = append(seen, l.MustConsume("t").Partition)
		}
		slices.Sort(seen)
		require.Equal(t, []int32{0, 1, 2, 3}, seen)
	})
}

// CON-09, CON-10, Q-50: a replay reads any stored message, settled or not, and changes nothing.
func TestReplay(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, []byte("a"), []byte("b"))
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Call(func(e *engine.Core) {
			for offset, want := range []string{"a", "b"} {
				d, err := e.Replay("t", 0, int64(offset))
				require.NoError(t, err)
				require.Equal(t, want, string(d.Payload))
				require.Zero(t, d.Handle)
			}
			_, err := e.Replay("t", 0, 2)
			require.ErrorIs(t, err, engine.ErrEmpty)
			_, err = e.Replay("t", 0, -1)
			require.ErrorIs(t, err, engine.ErrInvalid)
			_, err = e.Replay("t", 1, 0)
			require.ErrorIs(t, err, engine.ErrInvalid)
			_, err = e.Replay("t", engine.AnyPartition, 0)
			require.ErrorIs(t, err, engine.ErrInvalid)
			_, err = e.Replay("u", 0, 0)
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
			s, err := e.Stats("t")
			require.NoError(t, err)
			require.EqualValues(t, 0, s[0].Committed)
			require.Zero(t, s[0].Leases)
		})
		require.Equal(t, 1, enginetest.Count[event.Delivered](l))
		require.Equal(t, 2, enginetest.Count[event.Replayed](l))
		require.Zero(t, enginetest.Count[event.PartitionRefused](l))
	})

	e := enginetest.OpenReal(t, corruptMiddle(t, enginetest.PlainSpec(0)))
	_, err := e.Replay("t", 0, 1)
	require.ErrorIs(t, err, engine.ErrOffsetGone)
	require.NoError(t, e.Close())
}

// REC-01, CON-09: a replay does not load consumer state.
func TestReplayLoadsNoConsumerState(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, enginetest.Texts(1)...)
		l.Call(func(e *engine.Core) {
			_, err := e.Replay("t", 0, 0)
			require.NoError(t, err)
		})
		require.Zero(t, enginetest.Count[event.LeaseTableOpened](l))
	})
}

// API-16: each handle in a batch ack gets the result of the equivalent single call.
func TestAckBatch(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, enginetest.Texts(3)...)
		got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 10)
		require.NoError(t, err)
		h := []inflight.Handle{got[0].Handle, got[0].Handle, {Partition: 9, Nonce: 1}, got[2].Handle}
		l.Call(func(e *engine.Core) {
			errs := e.AckBatch("t", h, private.OpAck)
			require.NoError(t, errs[0])
			require.ErrorIs(t, errs[1], engine.ErrLeaseGone)
			require.ErrorIs(t, errs[2], engine.ErrLeaseGone)
			require.NoError(t, errs[3])
			require.NoError(t, e.AckBatch("t", []inflight.Handle{got[1].Handle}, private.OpExtend)[0])
			require.NoError(t, e.AckBatch("t", []inflight.Handle{got[1].Handle}, private.OpNack)[0])
			require.ErrorIs(t, e.AckBatch("u", []inflight.Handle{got[1].Handle}, private.OpNack)[0], engine.ErrTopicNotFound)
		})
		require.EqualValues(t, 1, l.MustConsume("t").Offset)
	})
}

// WAL-13: a batch is validated before any of it is stored, and gets consecutive sequence numbers.
func TestProduceBatch(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		l.Call(func(e *engine.Core) {
			refused := func(want error, index int, ms ...engine.Message) {
				err := e.ProduceBatch("t", ms)
				require.ErrorIs(t, err, want)
				var b *engine.BatchError
				if index >= 0 {
					require.ErrorAs(t, err, &b)
					require.Equal(t, index, b.Index)
					require.ErrorContains(t, err, fmt.Sprintf("message %d: ", index))
				}
			}
			ok := engine.Message{Payload: []byte("x")}
			refused(engine.ErrInvalid, -1)
			refused(engine.ErrInvalid, -1, make([]engine.Message, engine.MaxProduceBatch+1)...)
			refused(engine.ErrInvalid, 1, ok, engine.Message{})
			refused(engine.ErrTooLarge, 2, ok, ok, engine.Message{Payload: make([]byte, engine.MaxPayload+1)})
			refused(engine.ErrInvalid, 0, engine.Message{Partition: engine.Pin(2), Payload: []byte("x")})
			refused(engine.ErrInvalid, 1, ok, engine.Message{Topic: "u", Partition: engine.Pin(0), Payload: []byte("x")})
			require.ErrorIs(t, e.ProduceBatch("u", []engine.Message{ok}), engine.ErrTopicNotFound)
		})
		require.Zero(t, enginetest.Count[event.Accepted](l), "nothing was stored")
		l.ProduceInto(engine.AnyPartition, enginetest.Texts(50)...)
		var seqs []uint64
		for _, v := range l.Events {
			if a, ok := v.(event.Accepted); ok {
				seqs = append(seqs, a.Seq)
			}
		}
		require.Len(t, seqs, 50)
		for i, seq := range seqs {
			require.Equal(t, seqs[0]+uint64(i), seq)
		}
		require.Equal(t, 50, enginetest.Count[dispatch.Dispatched](l))
	})
}

// consumeOne holds the two ways to consume one message.
var consumeOne = map[string]func(*engine.Core, *private.ConsumeRequest) (*engine.Delivery, error){
	"single": (*engine.Core).Consume,
	"batch": func(e *engine.Core, r *private.ConsumeRequest) (*engine.Delivery, error) {
		ds, err := e.ConsumeBatch(r, 1, nil)
		if err != nil {
			return nil, err
		}
		return ds[0], nil
	},
}

// A consume ends even if every read takes longer than the lease.
func TestEveryLeaseExpires(t *testing.T) {
	for name, consume := range consumeOne {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(100 * time.Millisecond))
				l.ProduceInto(0, []byte("abc"))
				l.Call(func(e *engine.Core) {
					try := func(wait time.Duration, during func(*private.ConsumeRequest)) (reads int, err error) {
						r := &private.ConsumeRequest{Topic: "t", Wait: wait}
						r.Holding = func(bytes int) {
							if bytes > 0 {
								reads++
								require.Less(t, reads, 20, "the consume does not end")
								during(r)
								e.Env().Sleep(time.Second)
							}
						}
						_, err = consume(e, r)
						return reads, err
					}
					for _, c := range []struct {
						wait   time.Duration
						during func(*private.ConsumeRequest)
						reads  int
						err    error
					}{
						{0, func(*private.ConsumeRequest) {}, engine.MaxExpired, engine.ErrUnavailable},
						{engine.MaxWait, func(*private.ConsumeRequest) {}, engine.MaxExpired, engine.ErrUnavailable},
						{engine.MaxWait, (*private.ConsumeRequest).Cancel, 1, private.ErrCancelled},
					} {
						reads, err := try(c.wait, c.during)
						require.ErrorIs(t, err, c.err)
						require.Equal(t, c.reads, reads)
					}
				})
			})
		})
	}
}

// CON-19: a lease that expires while Holding blocks is not returned.
func TestHoldingOutlastsLease(t *testing.T) {
	for name, consume := range consumeOne {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(100 * time.Millisecond))
				l.ProduceInto(0, []byte("abc"))
				l.Call(func(e *engine.Core) {
					var sizes []int
					holding := func(bytes int) {
						if sizes = append(sizes, bytes); len(sizes) == 1 {
							e.Env().Sleep(time.Second)
						}
					}
					d, err := consume(e, &private.ConsumeRequest{Topic: "t", Holding: holding})
					require.NoError(t, err)
					require.NoError(t, e.Ack("t", d.Handle))
					_, err = consume(e, &private.ConsumeRequest{Topic: "t", Holding: holding, Wait: time.Second})
					require.ErrorIs(t, err, engine.ErrEmpty)
					require.Equal(t, []int{3, 3, 0}, sizes)
				})
			})
		})
	}
}

// A batch that cannot be read within its leases is not read again and again.
func TestSlowBatchShrinks(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(100 * time.Millisecond))
		l.ProduceInto(0, []byte("a"), []byte("b"))
		l.Call(func(e *engine.Core) {
			r, slow := &private.ConsumeRequest{Topic: "t"}, 0
			r.Holding = func(bytes int) {
				if bytes == 2 {
					e.Env().Sleep(time.Second)
					if slow++; slow == 10 {
						r.Cancel()
					}
				}
			}
			got, err := e.ConsumeBatch(r, 2, nil)
			require.NoError(t, err)
			require.Equal(t, []int64{0}, enginetest.Offsets(got))
		})
	})
}

func TestAckBatchRejectsUnknownOp(t *testing.T) {
	e := enginetest.OpenReal(t, t.TempDir())
	defer e.Close()
	_, err := e.CreateTopic(engine.TopicSpec{Name: "t", Visibility: time.Hour})
	require.NoError(t, err)
	require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("x")}))
	d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute})
	require.NoError(t, err)
	require.ErrorIs(t, e.AckBatch("t", []inflight.Handle{d.Handle}, 99)[0], engine.ErrInvalid)
	require.NoError(t, e.Ack("t", d.Handle), "the lease must be untouched")
}
