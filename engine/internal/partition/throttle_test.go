package partition_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/internal/testutil/testsize"
	"narad/sim/enginetest"
)

func perSecond(n int) engine.Rate { return engine.Rate{N: n, Per: time.Second} }

// flood produces n messages with a key, which may be empty, and waits until they are committed.
func flood(l *enginetest.Lab, key string, n int) {
	for ; n > 0; n -= engine.MaxProduceBatch {
		m := engine.Message{Key: []byte(key), Payload: []byte("job")}
		l.ProduceBatch(slices.Repeat([]engine.Message{m}, min(n, engine.MaxProduceBatch))...)
	}
	l.Sleep(time.Second)
}

// ackKeys consumes and acks n messages, and returns their keys.
func ackKeys(l *enginetest.Lab, n int) (keys string) {
	for range n {
		d := l.MustConsume("t")
		require.NoError(l.T, l.Ack(d))
		keys += string(d.Key)
	}
	return keys
}

// LIM-01, LIM-07: every end of a lease frees its place.
func TestConcurrencyBindsAllPartitions(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Visibility: 10 * time.Second})
		l.AlterTopic("t", engine.TopicPatch{Concurrency: new(5)})
		flood(l, "", 30)
		got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 30)
		require.NoError(t, err)
		require.Len(t, got, 5)
		l.RequireEmpty("t", time.Second)
		require.Equal(t, private.LimitConcurrency, firstPartition(l).View().WaitingFor)

		require.NoError(t, l.Ack(got[0]))
		l.MustConsume("t")
		l.RequireEmpty("t", time.Second)
		l.Sleep(10 * time.Second)
		got, _ = l.ConsumeBatch(&private.ConsumeRequest{}, 30)
		require.Len(t, got, 5)

		l.AlterTopic("t", engine.TopicPatch{Concurrency: new(0)})
		got, _ = l.ConsumeBatch(&private.ConsumeRequest{}, 30)
		require.Len(t, got, 24)
	})
}

// LIM-01, LIM-02, LIM-05: one partition of three can use the whole of a limit, however small.
func TestOnePartitionUsesTheWholeLimit(t *testing.T) {
	for _, concurrency := range []int{1, 5} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
			flood(l, "k", 200)
			l.AlterTopic("t", engine.TopicPatch{Concurrency: &concurrency})
			got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 30)
			require.NoError(t, err)
			require.Len(t, got, concurrency)
			flood(l, "", 3)
			l.RequireEmpty("t", time.Second)

			l.AlterTopic("t", engine.TopicPatch{Concurrency: new(0), Rate: new(perSecond(10))})
			began := l.World.Now()
			ackKeys(l, 101)
			require.InDelta(t, 11, l.Since(began).Seconds(), 0.2)
		})
	}
}

// LIM-01: after a restart, a consumer of one partition finds the places that another has stored.
func TestUnopenedPartitionKeepsItsPlaces(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Concurrency: 1, Visibility: time.Minute})
		flood(l, "", 2)
		flood(l, "", 2) // the other partition's turn
		running := l.MustConsume("t")
		l.Close()
		l.MustBoot()
		other := &private.ConsumeRequest{Partition: engine.Pin(1 - running.Partition)}
		_, err := l.ConsumeBatch(other, 1)
		require.ErrorIs(t, err, engine.ErrEmpty)
		l.Sleep(2 * time.Minute)
		_, err = l.ConsumeBatch(other, 1)
		require.NoError(t, err)
	})
}

// LIM-01: a topic that is created with a concurrency keeps its places through a power loss.
func TestResumedLeasesKeepTheirPlaces(t *testing.T) {
	for _, spec := range []engine.TopicSpec{{Concurrency: 2}, {KeyConcurrency: 2}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			spec.Name, spec.Visibility = "t", 20*time.Second
			l.CreateTopic(spec)
			flood(l, "k", 5)
			l.MustConsume("t")
			l.MustConsume("t")
			l.Sleep(2 * time.Second)
			l.Machine.PowerLoss()
			l.MustBoot()
			l.RequireEmpty("t", 10*time.Second)
			l.Sleep(5 * time.Second)
			l.MustConsume("t")
			l.MustConsume("t")
			l.RequireEmpty("t", time.Second)
		})
	}
}

// LIM-02, LIM-05: a waiting consumer gets the whole rate, and a restart saves nothing up.
func TestRateIsAPace(t *testing.T) {
	for _, patch := range []engine.TopicPatch{{Rate: new(perSecond(5))}, {KeyRate: new(perSecond(5))}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
			l.AlterTopic("t", patch)
			flood(l, "k", 200)
			began := l.World.Now()
			ackKeys(l, 51)
			require.InDelta(t, 11, l.Since(began).Seconds(), 0.25)

			l.AlterTopic("t", engine.TopicPatch{Burst: new(4 * time.Second)})
			l.Sleep(time.Minute)
			got, _ := l.ConsumeBatch(&private.ConsumeRequest{}, 100)
			require.Len(t, got, 19) // one, and 4 s of one every 220 ms

			l.Sleep(time.Minute)
			l.Close()
			began = l.World.Now()
			l.MustBoot()
			ackKeys(l, 10)
			require.GreaterOrEqual(t, l.Since(began), 2*time.Second)
		})
	}
}

// LIM-02: an idle close neither fills nor empties a pacer.
func TestPacerOutlastsAnIdleClose(t *testing.T) {
	slow := engine.Rate{N: 1, Per: time.Minute}
	for _, spec := range []engine.TopicSpec{{Rate: slow}, {KeyRate: slow}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{IdleAfter: 2 * time.Second}))
			spec.Name = "t"
			l.CreateTopic(spec)
			flood(l, "k", 3)
			l.Sleep(2 * time.Minute)
			require.False(t, firstPartition(l).View().Open)
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(30 * time.Second)
			l.RequireNoLease("t")

			l.AlterTopic("t", engine.TopicPatch{Rate: &engine.Rate{}, KeyRate: new(perSecond(1))})
			l.MustConsume("t") // it does not wait out the old interval
		})
	}
}

// LIM-03, LIM-04, LIM-07: the keys of a backlog take turns as soon as its topic is fair, and after a
// restart.
func TestFloodHoldsUpNoOtherKey(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.LimitDivisor = testsize.Pick(256, 1)
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		flood(l, "a", testsize.Pick(2000, 150_000))
		flood(l, "b", 4)
		require.Equal(t, "aaa", ackKeys(l, 3))

		l.AlterTopic("t", engine.TopicPatch{Weights: &map[string]int{"a": 2}})
		l.Sleep(time.Second)
		require.NotZero(t, enginetest.Count[event.LedgerSpilled](l))
		require.Equal(t, "aabaab", ackKeys(l, 6))
		l.Close()
		l.MustBoot()
		require.Equal(t, "aabaabaaaa", ackKeys(l, 10))

		l.AlterTopic("t", engine.TopicPatch{Fair: new(false), Weights: new(map[string]int)})
		flood(l, "c", 1)
		require.Equal(t, "aaaaaaaaaa", ackKeys(l, 10))
	})
}

// LIM-03: the merge of partitions goes by each key's wait, not by the age of its messages.
func TestKeysTakeTurnsAcrossPartitions(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Fair: true})
		require.NotEqual(t, engine.PartitionOfKey([]byte("a"), 2), engine.PartitionOfKey([]byte("b"), 2))
		l.ProduceBatch(slices.Repeat([]engine.Message{{Key: []byte("a"), Payload: []byte("job")}}, 50)...)
		flood(l, "b", 3)
		require.Contains(t, []string{"ababab", "bababa"}, ackKeys(l, 6))
	})
}

// LIM-02, LIM-03: a message that is cut from a batch keeps its turn and its tokens.
func TestCutCostsNoTurn(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", KeyRate: perSecond(1)})
		for _, key := range []string{"a", "b", "c"} {
			flood(l, key, 5)
		}
		var keys []byte
		for range 3 {
			l.Call(func(e *engine.Core) {
				onlyOne := func(*engine.Delivery) bool { return false }
				got, err := e.ConsumeBatch(&private.ConsumeRequest{Topic: "t"}, 10, onlyOne)
				require.NoError(t, err)
				keys = append(keys, got[0].Key...)
			})
		}
		require.Equal(t, "abc", string(keys))
	})
}

// LIM-07: a message that was sent to an SQS queue before it became fair takes its group's turns.
func TestGroupAttributeStandsInForAKey(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DurableLeases: true})
		for _, group := range []string{"a", "a", "a", "b"} {
			attribute := engine.Attribute{Name: private.GroupAttribute, Type: "String", Value: group}
			l.ProduceBatch(engine.Message{Payload: []byte(group), Attributes: []engine.Attribute{attribute}})
		}
		l.Sleep(time.Second)
		l.AlterTopic("t", engine.TopicPatch{KeyConcurrency: new(1)})
		got, err := l.ConsumeBatch(&private.ConsumeRequest{}, 10)
		require.NoError(t, err)
		require.Len(t, got, 2)
		require.Equal(t, "ab", string(bytes.Join([][]byte{got[0].Payload, got[1].Payload}, nil)))
		want := private.WaitingKey{Key: "a", Waiting: 2, Leased: 1, WaitingFor: private.LimitKeyConcurrency}
		l.Call(func(e *engine.Core) { require.Equal(t, []private.WaitingKey{want}, e.WaitingKeys("t", 0)) })
	})
}

// LIM-06: waiting for a limit is no failure.
func TestWaitingIsNoFailure(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Rate: perSecond(1), KeyConcurrency: 1, Visibility: time.Second})
		flood(l, "k", 10)
		for offset := range int64(10) {
			d := l.MustConsume("t")
			require.Equal(t, fmt.Sprint(offset, 1), fmt.Sprint(d.Offset, d.DeliveryCount))
			require.NoError(t, l.Ack(d))
		}
		l.Call(func(e *engine.Core) {
			_, err := e.Redrive(engine.RedriveRequest{Topic: "t"})
			require.ErrorIs(t, err, engine.ErrLimited)
		})
	})
}

// LIM-02: a job has started even if an operator ends its lease.
func TestForcedActionRefundsNothing(t *testing.T) {
	for _, spec := range []engine.TopicSpec{{Name: "t", Rate: perSecond(1)}, {Name: "t", KeyRate: perSecond(1)}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(spec)
			flood(l, "k", 2)
			first := open(l)[0]
			l.MustConsume("t")
			began := l.World.Now()
			requireAct(l, private.NamedAction{Verb: private.VerbDelete, Force: true}, nil, first)
			l.MustConsume("t")
			require.Greater(t, l.Since(began), 800*time.Millisecond)
		})
	}
}
