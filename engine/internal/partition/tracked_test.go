package partition_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/internal/statefile"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

var nackForHour = private.Action{Op: private.OpNackAfter, For: time.Hour}

// RTY-04, RTY-06, RTY-08, RTY-09: a message that keeps failing backs off, and then moves to the
// dead-letter topic with its attributes. Nacks and expiries count alike.
func TestPoisonMessage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(4, time.Second, 5*time.Second)
		headers := map[string]string{"trace": "abc"}
		l.ProduceBatch(engine.Message{ID: "order-17", Key: []byte("k"), Payload: []byte("p"), Headers: headers})
		first := l.MustConsume("t")
		d := first
		for i, backoff := range []time.Duration{time.Second, 5 * time.Second, 5 * time.Second} {
			require.Equal(t, i+1, d.DeliveryCount)
			l.Apply(d, private.Action{Op: private.OpNack})
			d = l.ConsumeAfter(l.World.Now(), backoff)
		}
		require.False(t, d.Isolated, "it was only nacked")
		letter, err := l.Consume("dead", 31*time.Second)
		require.NoError(t, err)
		require.Equal(t, &engine.Delivery{
			Topic: "dead", Key: []byte("k"), Payload: []byte("p"), ID: "order-17", Headers: headers,
			SentAt: first.SentAt, DeliveryCount: 1, Timestamp: letter.Timestamp, Handle: letter.Handle,
			DeadLetter: &engine.DeadLetter{Topic: "t", Reason: engine.ReasonMaxDeliveries, Failures: 4},
		}, letter)
		l.RequireEmpty("t", time.Minute)
		require.Equal(t, engine.PartitionStats{HighWatermark: 1}, l.Stats())
	})
}

// RTY-05, RTY-07, RTY-13, RTY-14: delayed messages hold back no others, whatever the cap on acks
// ahead, and keep their delay through spills, merges and every kind of restart.
func TestDelaysSurviveRestarts(t *testing.T) {
	for name, restart := range map[string]func(*enginetest.Lab){
		"stop": (*enginetest.Lab).Close, "crash": func(l *enginetest.Lab) { l.Machine.CrashProcess() }, "power loss": func(l *enginetest.Lab) { l.Machine.PowerLoss() },
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				require.NoError(t, l.Boot(enginetest.TinyLedger))
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, MaxAckedAhead: 1})
				start := l.World.Now()
				l.ProduceBatch(enginetest.Delayed(100, time.Minute)...)
				l.ProduceBatch(enginetest.Delayed(5, 0)...)
				for range 5 {
					require.NoError(t, l.Ack(l.MustConsume("t")))
				}
				l.Sleep(2 * time.Second)
				require.Equal(t, engine.PartitionStats{HighWatermark: 105, Committed: -1, Delayed: 100}, l.Stats())
				require.Contains(t, l.Events, engine.Event(event.LedgerSpilled{Key: engine.Key{Topic: "t"}, Entries: 12, Merged: 2}))
				restart(l)
				l.Sleep(10 * time.Second)
				require.NoError(t, l.Boot(enginetest.TinyLedger))
				require.NoError(t, l.Ack(l.ConsumeAfter(start, time.Minute)))
				for range 99 {
					require.NoError(t, l.Ack(l.MustConsume("t")))
				}
				l.RequireEmpty("t", time.Second)
				require.Equal(t, engine.PartitionStats{HighWatermark: 105, Committed: 104}, l.Stats())
				l.Close()
				require.NotContains(t, fmt.Sprint(l.PartitionFiles()), ".run")
			})
		})
	}
}

// readAtStart returns how many bytes a new process reads to start and to run use.
func readAtStart(l *enginetest.Lab, o engine.Options, use func()) int64 {
	l.T.Helper()
	before := l.World.Stats().BytesRead
	require.NoError(l.T, l.Boot(o))
	use()
	l.Sleep(time.Second)
	return l.World.Stats().BytesRead - before
}

// RTY-13: a start reads neither the delayed messages nor their entries, so each further one adds
// far less than the 32 bytes of its entry. Small segments bound the tails that recovery scans.
func TestStartDoesNotReadDelayedMessages(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it sends a large backlog
	o := engine.Options{LedgerEntries: 256, SegmentBytes: 4 << 10, WALSegmentBytes: 4 << 10}
	for name, restart := range map[string]func(*enginetest.Lab){"stop": (*enginetest.Lab).Close, "power loss": func(l *enginetest.Lab) { l.Machine.PowerLoss() }} {
		read := func(messages int) (bytes int64) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				require.NoError(t, l.Boot(o))
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
				for range messages / 1000 {
					l.ProduceBatch(enginetest.Delayed(1000, time.Hour)...)
					l.Sleep(time.Second)
				}
				l.Sleep(time.Minute)
				restart(l)
				bytes = readAtStart(l, o, func() {
					l.Produce("t", "due")
					require.NoError(t, l.Ack(l.MustConsume("t")))
				})
				require.EqualValues(t, messages, l.Stats().Delayed)
			})
			return bytes
		}
		const few, many = 2000, 20_000
		require.Less(t, read(many)-read(few), int64(many-few)*4, name)
	}
}

// A ledger that failed to open at the start must not leave its delayed messages counted for ever.
func TestLoadStatsOpensABusyLedger(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(enginetest.Delayed(3, time.Minute)...)
		l.Sleep(time.Second)
		l.Close()
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool { return filepath.Base(path) == ledger.JournalName }})
		l.MustBoot()
		l.Sleep(time.Second)
		l.Machine.ClearFaults()
		for _, want := range [][2]int64{{3, 0}, {0, 3}} {
			l.Call(func(e *engine.Core) {
				require.NoError(t, e.LoadStats("t", 0))
				v, err := e.Describe("t")
				require.NoError(t, err)
				require.Equal(t, want, [2]int64{v.Partitions[0].Delayed, v.Partitions[0].Waiting})
			})
			l.Sleep(time.Minute)
		}
	})
}

// Nor must it leave its durable leases counted as waiting messages.
func TestLoadStatsResumesLeases(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.DurableSpec)
		l.Produce("t", "job")
		l.MustConsume("t")
		l.Close()
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.HasSuffix("/" + ledger.JournalName)})
		l.MustBoot()
		l.Sleep(time.Second)
		l.Machine.ClearFaults()
		l.Call(func(*engine.Core) { require.NoError(t, firstPartition(l).LoadStats()) })
		l.Sleep(time.Second)
		require.Equal(t, 1, firstPartition(l).View().Leases)
	})
}

// RTY-08: either node may be the first to learn that a topic is tracked.
func TestGiveBackOp(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		require.Equal(t, private.OpPlainNack, l.Engine.GiveBackOp("t", 0))
		require.Equal(t, private.OpGiveBack, l.Engine.GiveBackOp("t", 1))
		l.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
		require.Equal(t, private.OpGiveBack, l.Engine.GiveBackOp("t", 0))
	})
}

// RTY-08: a lease that ends without its consumer's fault is no failure.
func TestWhatIsNoFailure(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(1)
		l.Produce("t", "a")
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpGiveBack})
		l.Call(func(e *engine.Core) { // its lease expires before the call can return it
			slow := true
			d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Holding: func(int) {
				if slow {
					e.Env().Sleep(time.Minute)
				}
				slow = false
			}})
			require.NoError(t, err)
			require.Equal(t, 1, d.DeliveryCount)
		})
		l.Close()
		l.MustBoot()
		require.Equal(t, 1, l.MustConsume("t").DeliveryCount)
		l.RequireEmpty("dead", time.Second)
	})
}

func TestVisibilityPerConsume(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Produce("t", "a")
		var d *engine.Delivery
		l.Call(func(e *engine.Core) {
			batch, err := e.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Wait: time.Second, Visibility: 2 * time.Minute}, 5, nil)
			require.NoError(t, err)
			d = batch[0]
		})
		l.Sleep(time.Minute)
		l.Apply(d, private.Action{Op: private.OpExtend}) // as long as this lease was
		d = l.ConsumeAfter(l.World.Now(), 2*time.Minute)
		l.Apply(d, private.Action{Op: private.OpExtend, For: 3 * time.Second})
		d = l.ConsumeAfter(l.World.Now(), 3*time.Second)
		l.Apply(d, private.Action{Op: private.OpNackAfter, For: time.Minute})
		require.Equal(t, 4, l.ConsumeAfter(l.World.Now(), time.Minute).DeliveryCount)
	})
}

// RTY-09: a last delivery shares its batch with no other if an earlier lease has expired, also
// before a restart.
func TestLastDeliveryIsIsolated(t *testing.T) {
	nack := func(l *enginetest.Lab, batch []*engine.Delivery) {
		for _, d := range batch {
			l.Apply(d, private.Action{Op: private.OpNack})
		}
	}
	expire := func(l *enginetest.Lab, _ []*engine.Delivery) { l.Sleep(31 * time.Second) }
	nackAndRestart := func(l *enginetest.Lab, batch []*engine.Delivery) {
		nack(l, batch)
		l.Close()
		l.MustBoot()
	}
	for name, tc := range map[string]struct {
		failures []func(*enginetest.Lab, []*engine.Delivery)
		isolated bool
	}{
		"only nacks":         {[]func(*enginetest.Lab, []*engine.Delivery){nack, nack}, false},
		"expiry first":       {[]func(*enginetest.Lab, []*engine.Delivery){expire, nack}, true},
		"expiry last":        {[]func(*enginetest.Lab, []*engine.Delivery){nack, expire}, true},
		"nacks and restarts": {[]func(*enginetest.Lab, []*engine.Delivery){nackAndRestart, nackAndRestart}, false},
		"expiry and restart": {[]func(*enginetest.Lab, []*engine.Delivery){expire, nackAndRestart}, true},
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateRetrying(3)
			l.ProduceBatch(enginetest.Delayed(3, 0)...)
			consume := func() (batch []*engine.Delivery) {
				l.Sleep(time.Second)
				l.Call(func(e *engine.Core) {
					var err error
					batch, err = e.ConsumeBatch(&private.ConsumeRequest{Topic: "t"}, 10, nil)
					require.NoError(t, err, name)
				})
				return batch
			}
			for _, fail := range tc.failures {
				batch := consume()
				require.Len(t, batch, 3, name)
				fail(l, batch)
			}
			last := consume()
			require.Equal(t, 3, last[0].DeliveryCount, name)
			require.Equal(t, tc.isolated, last[0].Isolated, name)
			require.Equal(t, tc.isolated, len(last) == 1, name)
		})
	}
}

// A batch is in the order of due times, and ends before and after an isolated message.
func TestTrackedBatchAroundAnIsolatedMessage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(3)
		requireBatch := func(want ...int64) []*engine.Delivery {
			t.Helper()
			got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 10)
			require.NoError(t, err)
			require.Equal(t, want, enginetest.Offsets(got))
			return got
		}
		l.ProduceInto(0, []byte("poison"))
		poison := requireBatch(0)[0]
		l.ProduceInto(0, []byte("b"))
		l.Apply(poison, private.Action{Op: private.OpNackAfter, For: time.Millisecond})
		l.Sleep(time.Second)
		require.NoError(t, l.Ack(requireBatch(1, 0)[0]))

		l.ProduceInto(0, []byte("before the expiry"))
		l.Sleep(32 * time.Second)
		l.ProduceInto(0, []byte("after it"))
		requireBatch(2)
		require.True(t, requireBatch(0)[0].Isolated)
		requireBatch(3)
	})
}

func TestDelayMustFitAChildsRetention(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		l.CreateTopic(engine.TopicSpec{Name: "child", Expire: true, Retention: time.Hour})
		l.Attach("t", "child", 0)
		l.Call(func(e *engine.Core) {
			err := e.ProduceBatch("t", enginetest.Delayed(1, time.Hour))
			require.ErrorContains(t, err, "topic child expires")
		})
	})
}

// RTY-11, RTY-12: a produce with the same ID and user is dropped within the window, also after a
// restart, and whichever partition round-robin is at.
func TestIdempotentProduce(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 5, DedupWindow: time.Minute})
		requireDelivered := func(m engine.Message, want bool) {
			t.Helper()
			m.Payload = []byte("p")
			if l.ProduceBatch(m); want {
				require.NoError(t, l.Ack(l.MustConsume("t")))
			}
			l.RequireEmpty("t", 2*time.Second)
		}
		requireDelivered(engine.Message{ID: "a"}, true)
		requireDelivered(engine.Message{ID: "a"}, false)
		requireDelivered(engine.Message{ID: "a", User: "eve"}, true)
		requireDelivered(engine.Message{ID: "a", NoDedup: true}, true)
		l.Machine.PowerLoss()
		l.MustBoot()
		requireDelivered(engine.Message{ID: "a"}, false)
		l.Sleep(time.Minute)
		requireDelivered(engine.Message{ID: "a"}, true)
	})
}

// RTY-13: a restart reads no more IDs than the budget can hold.
func TestDedupRebuildKeepsToBudget(t *testing.T) {
	read := func(budget int) (bytes int64) {
		enginetest.Run(t, func(l *enginetest.Lab) {
			o := engine.Options{DedupEntries: budget, SegmentBytes: 4 << 10, WALSegmentBytes: 4 << 10}
			require.NoError(t, l.Boot(o))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
			messages := enginetest.Delayed(100, time.Hour)
			for batch := range 40 {
				for i := range messages {
					messages[i].ID = fmt.Sprint(batch, "-", i)
				}
				l.ProduceBatch(messages...)
				l.Sleep(time.Second)
			}
			l.Close()
			bytes = readAtStart(l, o, func() { l.ProduceBatch(messages[99]) })
			require.EqualValues(t, 4000, l.Stats().Delayed)
		})
		return bytes
	}
	require.Less(t, read(64), read(1<<20)/2)
}

// RTY-13: IDs share a budget. The partition with the most forgets its oldest, and says so.
func TestDedupBudget(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{DedupEntries: 1024}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Tracked: true})
		send := func(partition int32, from, to int) {
			messages := enginetest.Delayed(to, time.Hour)[from:]
			for i := range messages {
				messages[i].ID, messages[i].Partition = string(messages[i].Payload), engine.Pin(partition)
			}
			l.ProduceBatch(messages...)
			l.Sleep(time.Second)
		}
		l.Stats() // the tables grow after their ledgers have opened
		l.Sleep(time.Second)
		send(0, 0, 1000)
		require.Zero(t, enginetest.Count[event.DedupLimited](l))
		send(1, 0, 100)
		require.Contains(t, l.Events, engine.Event(event.DedupLimited{Key: engine.Key{Topic: "t"}, Limit: event.LimitMemory, Records: 512}))
		send(1, 0, 100)
		send(0, 900, 1000)
		send(0, 0, 10)
		l.Call(func(e *engine.Core) {
			s, err := e.Stats("t")
			require.NoError(t, err)
			require.Equal(t, []int64{1010, 100}, []int64{s[0].Delayed, s[1].Delayed})
		})
	})
}

// A topic becomes tracked under live leases and acks ahead, and loses neither.
func TestSwitchToTracked(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "leased", "acked", "nacked", "new")
		leased, acked, nacked := l.MustConsume("t"), l.MustConsume("t"), l.MustConsume("t")
		require.NoError(t, l.Ack(acked))
		l.Apply(nacked, private.Action{Op: private.OpNack})
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			require.NoError(t, err)
		})
		l.Apply(leased, private.Action{Op: private.OpNackAfter, For: time.Minute})
		start, id := l.World.Now(), l.MustConsume("t").ID
		l.Close()
		l.MustBoot()
		d := l.MustConsume("t")
		require.Equal(t, []any{"nacked", id, 1}, []any{string(d.Payload), d.ID, d.DeliveryCount})
		require.NoError(t, l.Ack(d))
		d = l.MustConsume("t")
		require.Equal(t, "new", string(d.Payload))
		require.NotEqual(t, id, d.ID)
		require.NoError(t, l.Ack(d))
		require.NoError(t, l.Ack(l.ConsumeAfter(start, time.Minute)))
		require.EqualValues(t, 3, l.Stats().Committed)
	})
}

// RTY-08: a node that takes the topic to be plain gives a message back with a nack.
func TestPlainNackOfAnAdoptedLease(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		nack := private.Action{Op: private.OpPlainNack}
		l.Apply(l.MustConsume("t"), nack)
		d := l.MustConsume("t")
		l.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
		for want := 1; want <= 2; want++ {
			l.Apply(d, nack)
			d = l.MustConsume("t")
			require.Equal(t, want, d.DeliveryCount)
		}
		require.Equal(t, 3, enginetest.Count[event.LeaseEnded](l))
	})
}

// RTY-08: a lease from before the switch may never have reached a consumer that could ack it.
func TestAdoptedLeaseIsNoFailure(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Visibility: time.Second})
		l.Produce("t", "leased")
		l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			require.NoError(t, err)
		})
		l.Sleep(2 * time.Second)
		require.Equal(t, 1, l.MustConsume("t").DeliveryCount)
	})
}

// RTY-08: nor does it count if the switch comes before the consume returns.
func TestSwitchDuringAConsume(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		l.Produce("t", "leased")
		l.Sleep(time.Second)
		l.Call(func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Holding: func(int) {
				_, err := e.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
				require.NoError(t, err)
			}})
			require.NoError(t, err)
		})
		l.Sleep(2 * time.Second)
		require.Equal(t, 1, l.MustConsume("t").DeliveryCount)
	})
}

// LIM-07: a consumer renews its lease at the pace of the length that it began with, so no edit may
// shorten that.
func TestRunningLeaseKeepsItsLength(t *testing.T) {
	track, shorten := engine.TopicPatch{Tracked: new(true)}, engine.TopicPatch{Visibility: new(time.Second)}
	limit := engine.TopicPatch{Concurrency: new(5), Visibility: new(time.Second)}
	for _, edits := range [][]engine.TopicPatch{{limit}, {track, shorten}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Visibility: time.Minute})
			l.Produce("t", "job")
			var d *engine.Delivery
			l.Call(func(e *engine.Core) {
				var err error
				d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Second, Tentative: true})
				require.NoError(t, err)
			})
			for _, edit := range edits {
				l.AlterTopic("t", edit)
			}
			for range 2 { // the second time, another ledger has resumed the lease
				l.Apply(d, private.Action{Op: private.OpExtend})
				l.RequireEmpty("t", 50*time.Second)
				l.Close()
				l.MustBoot()
			}
			require.NoError(t, l.Ack(d))
		})
	}
}

// RTY-01: a plain topic refuses everything that needs tracking, and has no ledger and no task for
// one.
func TestPlainTopicStaysPlain(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		d := l.MustConsume("t")
		require.Equal(t, &engine.Delivery{Topic: "t", Key: d.Key, Payload: d.Payload, Timestamp: d.Timestamp, Handle: d.Handle}, d)
		l.Call(func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Visibility: time.Second})
			errs := []error{
				err,
				e.Apply("t", d.Handle, private.Action{Op: private.OpExtend, For: time.Second}),
				e.Apply("t", d.Handle, private.Action{Op: private.OpNackAfter, For: 0}),
				e.Apply("t", d.Handle, private.Action{Op: private.OpReject}),
			}
			for _, m := range []engine.Message{{ID: "a"}, {Delay: 1}, {Headers: map[string]string{"a": ""}}} {
				m.Topic, m.Payload = "t", []byte("p")
				errs = append(errs, e.Produce(m))
			}
			for i, err := range errs {
				require.ErrorIs(t, err, engine.ErrNotTracked, i)
			}
			require.NoError(t, e.Apply("t", d.Handle, private.Action{Op: private.OpConfirm}))
			require.NoError(t, e.Ack("t", d.Handle))
			log, err := mustTopic(e, "t").Partitions()[0].OpenLog()
			require.NoError(t, err)
			rec, err := log.Read(0)
			require.NoError(t, err)
			require.Nil(t, rec.Fields)
			require.False(t, e.Shared().Trackers().Started())
		})
		l.Close()
		require.NotContains(t, l.PartitionFiles(), ledger.JournalName)
	})
}

// RTY-03: with Expire, retention ends open messages and counts them.
func TestRetentionOfOpenMessages(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		spec := enginetest.HourlySpec(0)
		spec.Expire = true
		l.CreateTopic(spec)
		l.ProduceBatch(enginetest.Delayed(30, 0)...)
		require.NoError(t, l.Ack(l.MustConsume("t")))
		for range 20 {
			l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNackAfter, For: 50 * time.Minute})
		}
		l.Sleep(120 * time.Minute)
		l.RequireEmpty("t", time.Second)
		lost := int64(0)
		for _, v := range l.Events {
			if v, ok := v.(event.OpenExpired); ok {
				lost += v.Count
			}
		}
		require.EqualValues(t, 29, lost)
		require.Equal(t, engine.PartitionStats{Oldest: 30, HighWatermark: 30, Committed: 29}, l.Stats())
	})
}

// RTY-03, RTY-09: a dying message waits for its dead letter to be durable, even through a restart
// without traffic, and comes back if the dead-letter topic is deleted.
func TestDyingMessageWaits(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			stalled := false
			require.NoError(t, l.Boot(engine.Options{Stalled: func() bool { return stalled }}))
			l.CreateRetrying(5)
			l.Produce("t", "a")
			d := l.MustConsume("t")
			stalled = true
			l.Apply(d, private.Action{Op: private.OpReject})
			l.RequireEmpty("t", 5*time.Second)
			require.EqualValues(t, 1, l.Stats().Dying)
			require.Equal(t, 1, enginetest.Count[event.LedgerFailed](l))
			if deleted {
				l.Call(func(e *engine.Core) { require.NoError(t, e.DeleteTopic("dead")) })
				require.Equal(t, 2, l.MustConsume("t").DeliveryCount)
				return
			}
			l.Close()
			l.MustBoot()
			require.Equal(t, &engine.DeadLetter{Topic: "t", Reason: engine.ReasonRejected, Failures: 1}, l.MustConsume("dead").DeadLetter)
		})
	}
}

// RTY-08: a journal is retried at the next tick after a short fault, and less often in a long one.
func TestFailingJournalBacksOff(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const tick = 10 * time.Millisecond
		require.NoError(t, l.Boot(engine.Options{TickInterval: tick}))
		l.CreateTopic(enginetest.TrackedSpec)
		isJournal := func(path string) bool { return strings.Contains(path, ledger.JournalName) }
		failFor := func(d time.Duration) {
			l.Produce("t", "a")
			delivery := l.MustConsume("t")
			l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: isJournal})
			l.Apply(delivery, nackForHour)
			l.Sleep(d)
		}
		requireWrittenWithin := func(d time.Duration) {
			written := enginetest.Count[event.LedgerWritten](l)
			l.Machine.ClearFaults()
			l.Sleep(d)
			require.Greater(t, enginetest.Count[event.LedgerWritten](l), written)
		}

		failFor(time.Minute)
		attempts := enginetest.Count[event.LedgerRead](l)
		l.Sleep(10 * partition.LedgerBackoff)
		require.InDelta(t, 10, enginetest.Count[event.LedgerRead](l)-attempts, 1)
		requireWrittenWithin(partition.LedgerBackoff + 5*tick)

		failFor(5 * tick)
		requireWrittenWithin(5 * tick)
	})
}

// RTY-02: consumes, acks and nacks go on while the ledger cannot be written. Close reports it.
func TestLedgerWritesFail(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		faults := sim.FaultPlan{SyncEIO: 1e6, Only: func(path string) bool { return strings.Contains(path, ledger.JournalName) }}
		l.Machine.SetFaults(faults)
		l.ProduceBatch(enginetest.Delayed(1, 0)...)
		l.ProduceBatch(enginetest.Delayed(40, time.Minute)...)
		l.ProduceBatch(engine.Message{Payload: []byte("last")})
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.RequireEmpty("t", 5*time.Second) // the intake has stopped
		require.Equal(t, 2, enginetest.Count[event.LedgerFailed](l))
		l.Machine.ClearFaults()
		d := l.MustConsume("t")
		require.Equal(t, "last", string(d.Payload))
		l.Machine.SetFaults(faults)
		require.NoError(t, l.Ack(d))
		l.Call(func(e *engine.Core) { require.ErrorContains(t, e.Close(), "ledger of t") })
	})
}

// RTY-03, RTY-05, RTY-08, RTY-09: after a crash at any operation, every accepted message is acked or
// dead-lettered, none comes early, and no count is too high.
func TestTrackedCrashAtEveryOperation(t *testing.T) {
	for _, kind := range []sim.CrashKind{sim.ProcessCrash, sim.PowerFailure} {
		n := 1
		for ; crashTracked(t, kind, n); n += testsize.Pick(67, 7, 1) {
		}
		require.Greater(t, n, 200, "the script has more operations than that")
	}
}

// crashTracked reports whether the script reached its n-th operation.
func crashTracked(t *testing.T, kind sim.CrashKind, n int) (crashed bool) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const delay = time.Second
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		l.CreateRetrying(2, 300*time.Millisecond)
		start, nacks, ended := l.World.Now(), map[string]int{}, map[string]bool{}
		l.ProduceBatch(enginetest.Delayed(30, delay)...)
		work := func() {
			for e := l.Engine; ; {
				d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 2 * time.Second})
				if errors.Is(err, engine.ErrEmpty) {
					return
				}
				require.NoError(t, err)
				require.GreaterOrEqual(t, l.Since(start), delay)
				require.LessOrEqual(t, d.DeliveryCount, min(nacks[d.ID]+1, 2))
				if e.Env().Sleep(20 * time.Millisecond); strings.HasPrefix(string(d.Payload), "1") {
					nacks[d.ID]++
					require.NoError(t, e.Nack("t", d.Handle))
				} else {
					ended[d.ID] = true
					require.NoError(t, e.Ack("t", d.Handle))
				}
			}
		}
		l.Machine.ArmCrash(kind, n)
		l.Process.Call("work", env.Forever, work)
		if crashed = !l.Process.Alive(); crashed {
			require.NoError(t, l.Boot(enginetest.TinyLedger))
			l.Call(func(*engine.Core) { work() })
		}
		l.Machine.Disarm()
		for d, err := l.Consume("dead", 0); err == nil; d, err = l.Consume("dead", 0) {
			require.GreaterOrEqual(t, nacks[d.ID], 2)
			ended[d.ID] = true
		}
		require.Len(t, ended, 30, "%v at operation %d", kind, n)
		require.Equal(t, engine.PartitionStats{HighWatermark: 30, Committed: 29}, l.Stats())
	})
	return crashed
}

// a graceful stop syncs the journal of a killed process, even one that it has not opened.
func TestStopSyncsInheritedJournal(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{CommitInterval: time.Minute}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(journaled(1)...)
		l.Sleep(time.Second)
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
		l.Sleep(200 * time.Millisecond)
		l.Machine.CrashProcess()
		const journal = "data/topics/t/p00000/" + ledger.JournalName
		require.NotEmpty(t, l.Machine.Disk().AtRisk(journal, 0, -1))
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool { return path == journal }})
		require.NoError(t, l.Boot(engine.Options{}))
		l.Sleep(time.Second)
		l.Machine.ClearFaults()
		l.Close()
		require.Empty(t, l.Machine.Disk().AtRisk(journal, 0, -1))
	})
}

func TestStopSyncsJournal(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{CommitInterval: time.Minute}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(journaled(1)...)
		l.Sleep(time.Second)
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
		l.Sleep(200 * time.Millisecond)
		const journal = "data/topics/t/p00000/" + ledger.JournalName
		require.NotEmpty(t, l.Machine.Disk().AtRisk(journal, 0, -1))
		l.Close()
		require.Empty(t, l.Machine.Disk().AtRisk(journal, 0, -1))
	})
}

// any use that ends a refusal makes up for the ledger that the start could not open.
func TestLedgerOpensWhenItsRefusalEnds(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{CommitInterval: time.Minute}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(journaled(1)...)
		l.Sleep(time.Second)
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
		l.Sleep(200 * time.Millisecond)
		l.Machine.CrashProcess()
		const journal = "data/topics/t/p00000/" + ledger.JournalName
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool { return path == journal }})
		require.NoError(t, l.Boot(engine.Options{}))
		l.Sleep(time.Second)
		l.Machine.ClearFaults()
		require.NotEmpty(t, l.Machine.Disk().AtRisk(journal, 0, -1))
		l.Call(func(e *engine.Core) {
			_, err := e.Replay("t", 0, 0)
			require.NoError(t, err)
		})
		l.Sleep(2 * time.Second)
		require.Empty(t, l.Machine.Disk().AtRisk(journal, 0, -1))
	})
}

// OBS-11: a passing error must not leave a partition that nobody uses listed as refused.
func TestRefusalOfAnUnusedPartitionEnds(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(journaled(1)...)
		l.Sleep(time.Second)
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
		l.Sleep(2 * time.Second)
		l.Machine.CrashProcess()
		const journal = "data/topics/t/p00000/" + ledger.JournalName
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool { return path == journal }})
		l.MustBoot()
		l.Sleep(time.Minute)
		l.Call(func(e *engine.Core) { require.Equal(t, 1, e.RefusedPartitions()) })
		l.Machine.ClearFaults()
		l.Sleep(time.Minute)
		l.Call(func(e *engine.Core) { require.Zero(t, e.RefusedPartitions()) })
	})
}

// RTY-08: the name of a checkpoint may be at risk too, even if the next process has no use for the
// partition.
func TestInheritedCheckpointBecomesDurable(t *testing.T) {
	for _, next := range []string{"stays", "stops", "fails once"} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			const journal = "data/topics/t/p00000/" + ledger.JournalName
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
			l.Produce("t", "a")
			l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
			l.Machine.SetFaults(sim.FaultPlan{SyncDirEIO: 1e6})
			l.Sleep(time.Second)
			l.Machine.CrashProcess()
			l.Machine.ClearFaults()
			require.Contains(t, l.PartitionFiles(), ledger.JournalName)
			require.NotEmpty(t, l.Machine.Disk().AtRisk(journal, 0, -1))
			stray := ledger.Run{ID: 42}.Name() // as if the crash had come before its removal
			f, err := l.PartitionDir().Create(stray)
			require.NoError(t, err)
			require.NoError(t, f.Close())
			if next == "fails once" {
				l.Machine.ArmFault(sim.FailEIO, sim.OpSync, journal+".tmp", 1)
			}
			if l.MustBoot(); next == "stops" {
				l.Close()
			} else {
				l.Sleep(time.Second)
			}
			require.Empty(t, l.Machine.Disk().AtRisk(journal, 0, -1))
			require.NotContains(t, l.PartitionFiles(), stray)
		})
	}
}

// closedWithRuns returns a data directory whose topic t has delayed messages in runs.
func closedWithRuns(t *testing.T) (dir, partition string) {
	dir = t.TempDir()
	e, err := engine.OpenCore(dir, enginetest.TinyLedger)
	require.NoError(t, err)
	_, err = e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
	require.NoError(t, err)
	require.NoError(t, e.ProduceBatch("t", enginetest.Delayed(20, time.Hour)))
	require.Eventually(t, func() bool {
		s, err := e.Stats("t")
		return err == nil && s[0].Delayed == 20
	}, time.Minute, time.Millisecond)
	require.NoError(t, e.Close())
	return dir, filepath.Join(dir, "topics", "t", "p00000")
}

// RTY-03: after the loss of a log, its ledger's entries do not apply to the new records.
func TestLedgerBeyondTheLog(t *testing.T) {
	dir, partition := closedWithRuns(t)
	require.NoError(t, os.Remove(filepath.Join(partition, fmt.Sprintf("%020d.log", 0))))
	require.NoError(t, os.Remove(filepath.Join(partition, segment.BoundsFile)))
	require.NoError(t, os.Remove(filepath.Join(dir, statefile.CleanMarkName)))
	e := enginetest.OpenReal(t, dir)
	require.NoError(t, e.ProduceBatch("t", enginetest.Delayed(25, 0)))
	for offset := range 25 {
		d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute, Visibility: time.Hour})
		require.NoError(t, err)
		require.EqualValues(t, offset, d.Offset)
	}
	require.NoError(t, e.Close())
}

// A damaged journal stops consumers but not producers, and removing it loses nothing.
func TestDamagedLedger(t *testing.T) {
	dir, partition := closedWithRuns(t)
	require.NoError(t, os.Truncate(filepath.Join(partition, ledger.JournalName), 20))
	e := enginetest.OpenReal(t, dir)
	require.NoError(t, e.ProduceBatch("t", enginetest.Delayed(1, 0)))
	require.True(t, e.AwaitDispatched(env.Forever))
	_, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
	require.ErrorIs(t, err, engine.ErrRefused)
	require.ErrorContains(t, err, "topics/t/p00000/ledger is damaged at byte 16")
	require.NoError(t, os.Remove(filepath.Join(partition, ledger.JournalName)))
	d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute})
	require.NoError(t, err)
	require.EqualValues(t, 20, d.Offset)
	require.NoError(t, e.Close())
}

// Retention reports the open messages that it removes from a closed partition without consumers.
func TestRetentionOfClosedLedger(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(enginetest.TinyLedger))
		spec := enginetest.HourlySpec(0)
		spec.Expire = true
		l.CreateTopic(spec)
		l.ProduceBatch(enginetest.Delayed(30, 0)...)
		l.Sleep(80 * time.Minute)
		require.Contains(t, l.Events, event.OpenExpired{Key: engine.Key{Topic: "t"}, Count: 30})
	})
}

// The background tasks of tracked partitions on the real file system and scheduler, for the race
// detector. Close comes while the clients are still running.
func TestTrackedRacesOnRealFiles(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	o := enginetest.TinyLedger
	o.IdleAfter = time.Second
	e, err := engine.OpenCore(t.TempDir(), o)
	require.NoError(t, err)
	specs := []engine.TopicSpec{{Name: "dead", Partitions: 1, Tracked: true}, {Name: "t", Partitions: 2, Visibility: 50 * time.Millisecond}}
	for _, spec := range specs {
		_, err := e.CreateTopic(spec)
		require.NoError(t, err)
	}
	expected := []error{
		engine.ErrTopicNotFound, engine.ErrTopicChanged, engine.ErrEmpty, engine.ErrLeaseGone, engine.ErrNotTracked, engine.ErrNoDeadLetterTopic,
		engine.ErrRetryConflict, engine.ErrUnavailable,
	}
	var clients sync.WaitGroup
	client := func(gap time.Duration, step func(i int) error) {
		clients.Go(func() {
			for i := 0; ; i++ {
				err := step(i)
				if errors.Is(err, engine.ErrClosed) {
					return
				} else if err != nil && !slices.ContainsFunc(expected, func(kind error) bool { return errors.Is(err, kind) }) {
					t.Error(err)
					return
				}
				time.Sleep(gap)
			}
		})
	}
	client(time.Millisecond, func(i int) error { return e.Produce(engine.Message{Topic: "t", Payload: fmt.Append(nil, i)}) })
	client(5*time.Millisecond, func(i int) error {
		messages := enginetest.Delayed(20, time.Duration(i%8)*30*time.Millisecond)
		messages[0].ID = fmt.Sprint(i / 2)
		return e.ProduceBatch("t", messages)
	})
	actions := []private.Action{{Op: private.OpAck}, {Op: private.OpNack}, {Op: private.OpNackAfter, For: 20 * time.Millisecond}, {Op: private.OpReject}, {Op: private.OpExtend}}
	for pin := range int32(3) {
		client(time.Millisecond, func(i int) error {
			ds, err := e.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(pin - 1), Wait: 20 * time.Millisecond}, 5, nil)
			for j, d := range ds {
				err = cmp.Or(err, e.Apply("t", d.Handle, actions[(i+j)%len(actions)]))
			}
			return err
		})
	}
	client(10*time.Millisecond, func(int) error { _, err := e.Stats("t"); return err })
	client(10*time.Millisecond, func(int) error { _, err := e.Describe("t"); return err })
	client(30*time.Millisecond, func(int) error { _, err := e.Redrive(engine.RedriveRequest{Topic: "dead", Max: 20}); return err })
	client(40*time.Millisecond, func(i int) error {
		_, err := e.AlterTopic("t", engine.TopicPatch{MaxDeliveries: new(1 + i%4), DeadLetterTopic: new("dead"), DedupRecords: new(10 + i%3)})
		return err
	})
	client(250*time.Millisecond, func(i int) (err error) {
		spec := specs[i%2]
		if i/2%2 == 0 {
			_, err = e.PurgeTopic(spec.Name)
		} else if err = e.DeleteTopic(spec.Name); err == nil {
			_, err = e.CreateTopic(spec)
		}
		return err
	})
	time.Sleep(1500 * time.Millisecond)
	require.NoError(t, e.Close())
	clients.Wait()
}

// A journal that a crash has left cannot be synced if it is lost, which must not fail every stop.
func TestStopIgnoresALostInheritedJournal(t *testing.T) {
	for _, harm := range []func(l *enginetest.Lab){
		func(l *enginetest.Lab) { l.Tamper("topics/t/p00000", enginetest.MoveAway) },
		func(l *enginetest.Lab) { l.EditPartition(editJournal(func(b []byte) []byte { b[0] ^= 1; return b })) },
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
			l.ProduceBatch(enginetest.Delayed(1, time.Hour)...)
			l.Sleep(3 * time.Second)
			l.Machine.CrashProcess()
			harm(l)
			l.MustBoot()
			l.Sleep(time.Second)
			l.Close()
		})
	}
}
