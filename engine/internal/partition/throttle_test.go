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
)

func perSecond(n int) engine.Rate { return engine.Rate{N: n, Per: time.Second} }

// flood produces n messages with a key, which may be empty, and waits until they are committed.
func (l *lab) flood(key string, n int) {
	for ; n > 0; n -= engine.MaxProduceBatch {
		m := engine.Message{Key: []byte(key), Payload: []byte("job")}
		l.send(slices.Repeat([]engine.Message{m}, min(n, engine.MaxProduceBatch))...)
	}
	l.sleep(time.Second)
}

// ackKeys consumes and acks n messages, and returns their keys.
func (l *lab) ackKeys(n int) (keys string) {
	for range n {
		d := l.mustConsume("t")
		require.NoError(l.t, l.ack(d))
		keys += string(d.Key)
	}
	return keys
}

// LIM-01, LIM-07: every end of a lease frees its place.
func TestConcurrencyBindsAllPartitions(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Visibility: 10 * time.Second})
		l.alter("t", engine.TopicPatch{Concurrency: new(5)})
		l.flood("", 30)
		got, err := l.batch(&private.ConsumeRequest{}, 30)
		require.NoError(t, err)
		require.Len(t, got, 5)
		l.requireEmpty("t", time.Second)
		require.Equal(t, private.LimitConcurrency, l.first().View().WaitingFor)

		require.NoError(t, l.ack(got[0]))
		l.mustConsume("t")
		l.requireEmpty("t", time.Second)
		l.sleep(10 * time.Second)
		got, _ = l.batch(&private.ConsumeRequest{}, 30)
		require.Len(t, got, 5)

		l.alter("t", engine.TopicPatch{Concurrency: new(0)})
		got, _ = l.batch(&private.ConsumeRequest{}, 30)
		require.Len(t, got, 24)
	})
}

// LIM-01, LIM-02, LIM-05: one partition of three can use the whole of a limit, however small.
func TestOnePartitionUsesTheWholeLimit(t *testing.T) {
	for _, concurrency := range []int{1, 5} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 3})
			l.flood("k", 200)
			l.alter("t", engine.TopicPatch{Concurrency: &concurrency})
			got, err := l.batch(&private.ConsumeRequest{}, 30)
			require.NoError(t, err)
			require.Len(t, got, concurrency)
			l.flood("", 3)
			l.requireEmpty("t", time.Second)

			l.alter("t", engine.TopicPatch{Concurrency: new(0), Rate: new(perSecond(10))})
			began := l.w.Now()
			l.ackKeys(101)
			require.InDelta(t, 11, l.since(began).Seconds(), 0.2)
		})
	}
}

// LIM-01: after a restart, a consumer of one partition finds the places that another has stored.
func TestUnopenedPartitionKeepsItsPlaces(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 2, Concurrency: 1, Visibility: time.Minute})
		l.flood("", 2)
		l.flood("", 2) // the other partition's turn
		running := l.mustConsume("t")
		l.close()
		l.mustBoot()
		other := &private.ConsumeRequest{Partition: engine.Pin(1 - running.Partition)}
		_, err := l.batch(other, 1)
		require.ErrorIs(t, err, engine.ErrEmpty)
		l.sleep(2 * time.Minute)
		_, err = l.batch(other, 1)
		require.NoError(t, err)
	})
}

// LIM-01: a topic that is created with a concurrency keeps its places through a power loss.
func TestResumedLeasesKeepTheirPlaces(t *testing.T) {
	for _, spec := range []engine.TopicSpec{{Concurrency: 2}, {KeyConcurrency: 2}} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			spec.Name, spec.Visibility = "t", 20*time.Second
			l.topic(spec)
			l.flood("k", 5)
			l.mustConsume("t")
			l.mustConsume("t")
			l.sleep(2 * time.Second)
			l.m.PowerLoss()
			l.mustBoot()
			l.requireEmpty("t", 10*time.Second)
			l.sleep(5 * time.Second)
			l.mustConsume("t")
			l.mustConsume("t")
			l.requireEmpty("t", time.Second)
		})
	}
}

// LIM-02, LIM-05: a waiting consumer gets the whole rate, and a restart saves nothing up.
func TestRateIsAPace(t *testing.T) {
	for _, patch := range []engine.TopicPatch{{Rate: new(perSecond(5))}, {KeyRate: new(perSecond(5))}} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1})
			l.alter("t", patch)
			l.flood("k", 200)
			began := l.w.Now()
			l.ackKeys(51)
			require.InDelta(t, 11, l.since(began).Seconds(), 0.25)

			l.alter("t", engine.TopicPatch{Burst: new(4 * time.Second)})
			l.sleep(time.Minute)
			got, _ := l.batch(&private.ConsumeRequest{}, 100)
			require.Len(t, got, 19) // one, and 4 s of one every 220 ms

			l.sleep(time.Minute)
			l.close()
			began = l.w.Now()
			l.mustBoot()
			l.ackKeys(10)
			require.GreaterOrEqual(t, l.since(began), 2*time.Second)
		})
	}
}

// LIM-02: an idle close neither fills nor empties a pacer.
func TestPacerOutlastsAnIdleClose(t *testing.T) {
	slow := engine.Rate{N: 1, Per: time.Minute}
	for _, spec := range []engine.TopicSpec{{Rate: slow}, {KeyRate: slow}} {
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(engine.Options{IdleAfter: 2 * time.Second}))
			spec.Name = "t"
			l.topic(spec)
			l.flood("k", 3)
			l.sleep(2 * time.Minute)
			require.False(t, l.first().View().Open)
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(30 * time.Second)
			l.requireNoLease("t")

			l.alter("t", engine.TopicPatch{Rate: &engine.Rate{}, KeyRate: new(perSecond(1))})
			l.mustConsume("t") // it does not wait out the old interval
		})
	}
}

// LIM-03, LIM-04, LIM-07: the keys of a backlog take turns as soon as its topic is fair, and after a
// restart.
func TestFloodHoldsUpNoOtherKey(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.limitDivisor = testsize.Pick(256, 1)
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.flood("a", testsize.Pick(2000, 150_000))
		l.flood("b", 4)
		require.Equal(t, "aaa", l.ackKeys(3))

		l.alter("t", engine.TopicPatch{Weights: &map[string]int{"a": 2}})
		l.sleep(time.Second)
		require.NotZero(t, count[event.LedgerSpilled](l))
		require.Equal(t, "aabaab", l.ackKeys(6))
		l.close()
		l.mustBoot()
		require.Equal(t, "aabaabaaaa", l.ackKeys(10))

		l.alter("t", engine.TopicPatch{Fair: new(false), Weights: new(map[string]int)})
		l.flood("c", 1)
		require.Equal(t, "aaaaaaaaaa", l.ackKeys(10))
	})
}

// LIM-03: the merge of partitions goes by each key's wait, not by the age of its messages.
func TestKeysTakeTurnsAcrossPartitions(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 2, Fair: true})
		require.NotEqual(t, engine.PartitionOfKey([]byte("a"), 2), engine.PartitionOfKey([]byte("b"), 2))
		l.send(slices.Repeat([]engine.Message{{Key: []byte("a"), Payload: []byte("job")}}, 50)...)
		l.flood("b", 3)
		require.Contains(t, []string{"ababab", "bababa"}, l.ackKeys(6))
	})
}

// LIM-02, LIM-03: a message that is cut from a batch keeps its turn and its tokens.
func TestCutCostsNoTurn(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", KeyRate: perSecond(1)})
		for _, key := range []string{"a", "b", "c"} {
			l.flood(key, 5)
		}
		var keys []byte
		for range 3 {
			l.call(func(e *core) {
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
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DurableLeases: true})
		for _, group := range []string{"a", "a", "a", "b"} {
			attribute := engine.Attribute{Name: private.GroupAttribute, Type: "String", Value: group}
			l.send(engine.Message{Payload: []byte(group), Attributes: []engine.Attribute{attribute}})
		}
		l.sleep(time.Second)
		l.alter("t", engine.TopicPatch{KeyConcurrency: new(1)})
		got, err := l.batch(&private.ConsumeRequest{}, 10)
		require.NoError(t, err)
		require.Len(t, got, 2)
		require.Equal(t, "ab", string(bytes.Join([][]byte{got[0].Payload, got[1].Payload}, nil)))
		want := private.WaitingKey{Key: "a", Waiting: 2, Leased: 1, WaitingFor: private.LimitKeyConcurrency}
		l.call(func(e *core) { require.Equal(t, []private.WaitingKey{want}, e.WaitingKeys("t", 0)) })
	})
}

// LIM-06: waiting for a limit is no failure.
func TestWaitingIsNoFailure(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Rate: perSecond(1), KeyConcurrency: 1, Visibility: time.Second})
		l.flood("k", 10)
		for offset := range int64(10) {
			d := l.mustConsume("t")
			require.Equal(t, fmt.Sprint(offset, 1), fmt.Sprint(d.Offset, d.DeliveryCount))
			require.NoError(t, l.ack(d))
		}
		l.call(func(e *core) {
			_, err := e.Redrive(engine.RedriveRequest{Topic: "t"})
			require.ErrorIs(t, err, engine.ErrLimited)
		})
	})
}

// LIM-02: a job has started even if an operator ends its lease.
func TestForcedActionRefundsNothing(t *testing.T) {
	for _, spec := range []engine.TopicSpec{{Name: "t", Rate: perSecond(1)}, {Name: "t", KeyRate: perSecond(1)}} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(spec)
			l.flood("k", 2)
			first := l.open()[0]
			l.mustConsume("t")
			began := l.w.Now()
			l.requireAct(private.NamedAction{Verb: private.VerbDelete, Force: true}, nil, first)
			l.mustConsume("t")
			require.Greater(t, l.since(began), 800*time.Millisecond)
		})
	}
}
