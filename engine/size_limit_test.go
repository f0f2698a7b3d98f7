package engine

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const testMaxSize = 64 << 10

func kibibyte(topic string) Message {
	return Message{Topic: topic, Payload: bytes.Repeat([]byte("x"), 1<<10)}
}

// tryProduce sends one message of 1 KiB.
func (l *lab) tryProduce(topic string) (err error) {
	l.call(func(e *core) { err = e.Produce(kibibyte(topic)) })
	return err
}

// fillTopic produces until the topic is full, and returns the number of messages that it accepted.
func (l *lab) fillTopic(topic string) (accepted int) {
	for ; ; accepted++ {
		err := l.tryProduce(topic)
		if errors.Is(err, ErrTopicFull) {
			require.NotErrorIs(l.t, err, ErrOutcomeUnknown)
			l.sleep(2 * measureInterval) // the estimate may have counted some twice
			if err = l.tryProduce(topic); err != nil {
				return accepted
			}
		}
		require.NoError(l.t, err)
		require.Less(l.t, accepted, 4*testMaxSize>>10, "the topic is never full")
	}
}

func (l *lab) ackAll(topic string, count int) {
	for range count {
		require.NoError(l.t, l.ack(l.mustConsume(topic)))
	}
	l.requireEmpty(topic, time.Second)
}

// LIM-09, LIM-10
func TestFullTopicRefusesUntilItIsDrained(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", MaxSizeBytes: testMaxSize, DeleteAcked: true})
		l.topic(TopicSpec{Name: "other"})
		for range 2 {
			accepted := l.fillTopic("t")
			require.InDelta(t, 60, accepted, 4)
			require.ErrorContains(t, l.tryProduce("t"), "its limit is 64 KiB; wait for its consumers")
			require.NoError(t, l.tryProduce("other"))
			l.ackAll("t", accepted)
			l.sleep(15 * time.Second)
		}
	})
}

// LIM-10
func TestRemediesOfAFullTopic(t *testing.T) {
	remedies := []func(l *lab){
		func(l *lab) { l.alter("t", TopicPatch{MaxSizeBytes: new(int64(2 * testMaxSize))}) },
		func(l *lab) { l.alter("t", TopicPatch{MaxSizeBytes: new(int64(0))}) },
		func(l *lab) { l.purge("t") },
		func(l *lab) {
			l.alter("t", TopicPatch{DeleteAcked: new(true)})
			l.sleep(15 * time.Second)
		},
	}
	for _, remedy := range remedies {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(TopicSpec{Name: "t", MaxSizeBytes: testMaxSize})
			l.ackAll("t", l.fillTopic("t"))
			l.sleep(time.Minute)
			require.ErrorContains(t, l.tryProduce("t"), `"narad topic edit t --delete-acked"`)
			remedy(l)
			require.NoError(t, l.tryProduce("t"))
		})
	}
}

// LIM-09
func TestSizeLimitCountsAnEarlierBacklog(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t"})
		for range 100 {
			require.NoError(t, l.tryProduce("t"))
		}
		l.alter("t", TopicPatch{MaxSizeBytes: new(int64(testMaxSize))})
		l.sleep(100 * time.Millisecond)
		require.ErrorIs(t, l.tryProduce("t"), ErrTopicFull)

		// After a restart, the first produce has the closed partitions read.
		l.close()
		l.mustBoot()
		require.NoError(t, l.tryProduce("t"))
		l.sleep(100 * time.Millisecond)
		require.ErrorIs(t, l.tryProduce("t"), ErrTopicFull)
		l.ackAll("t", 101)
	})
}

// LIM-09: a measurement does not find a produce that still waits for its sync.
func TestSizeLimitCountsProducesUnderWay(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", MaxSizeBytes: 1 << 10})
		l.setSyncTime(5 * time.Second)
		wait := l.start(func(e *core) { require.NoError(t, e.Produce(kibibyte("t"))) })
		l.sleep(3 * measureInterval)
		require.ErrorIs(t, l.tryProduce("t"), ErrTopicFull)
		wait()
	})
}

func TestSizeLimitCountsHeadersAndAttributes(t *testing.T) { // LIM-09
	large := strings.Repeat("x", 2<<10)
	for _, m := range []Message{
		{Headers: map[string]string{"h": large}},
		{Attributes: []Attribute{{Name: "a", Type: "String", Value: large}}},
	} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(TopicSpec{Name: "t", Tracked: true, MaxSizeBytes: testMaxSize})
			m.Topic, m.Payload = "t", []byte("x")
			accepted := 0
			l.call(func(e *core) {
				for ; e.Produce(m) == nil; accepted++ {
				}
			})
			require.InDelta(t, testMaxSize/len(large), accepted, 3)
		})
	}
}

// LIM-09: a dead letter is never refused, and a redrive that is refused keeps its messages.
func TestFullTopicsLoseNoDeadLetter(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "dead", Partitions: 1, Tracked: true, MaxSizeBytes: 1})
		l.topic(TopicSpec{Name: "t", Visibility: time.Second, MaxDeliveries: 1, DeadLetterTopic: "dead"})
		for range 3 {
			require.NoError(t, l.tryProduce("t"))
			l.mustConsume("t")
			l.sleep(5 * time.Second)
		}
		require.ErrorIs(t, l.tryProduce("dead"), ErrTopicFull)

		l.alter("t", TopicPatch{MaxSizeBytes: new(int64(1))})
		l.sleep(time.Second)
		_, err := l.redrive(RedriveRequest{Topic: "dead"})
		require.ErrorIs(t, err, ErrTopicFull)
		l.call(func(e *core) { err = e.Reingest("t", []Message{kibibyte("t")}) })
		require.NoError(t, err)
		l.ackAll("dead", 3)
	})
}

func TestIdleTopicIsNotMeasured(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", MaxSizeBytes: testMaxSize})
		require.NoError(t, l.tryProduce("t"))
		require.Len(t, l.engine.sizes.watched, 1)
		l.sleep(4 * measureInterval)
		require.Empty(t, l.engine.sizes.watched)
	})
}

// LIM-10: acked messages that wait for the reclaimer do not count, and do not pile up either.
func TestTopicThatKeepsUpRefusesNothing(t *testing.T) {
	for _, spec := range []TopicSpec{{Partitions: 1}, {Partitions: 16, Tracked: true}} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			spec.Name, spec.MaxSizeBytes, spec.DeleteAcked = "t", testMaxSize, true
			l.topic(spec)
			require.NoError(t, l.tryProduce("t"))
			for range 8 * testMaxSize >> 10 { // one message is always open
				require.NoError(t, l.tryProduce("t"))
				require.NoError(t, l.ack(l.mustConsume("t")))
			}
			l.ackAll("t", 1)
			l.sleep(15 * time.Second)
			for _, p := range mustTopic(l.engine, "t").Partitions() {
				require.Zero(t, p.View().Bytes)
			}
		})
	}
}

// LIM-10
func TestFullTopicAcceptsRightAfterItsLastAck(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", MaxSizeBytes: testMaxSize, DeleteAcked: true})
		accepted := l.fillTopic("t")
		l.sleep(measureInterval)
		for range accepted {
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		require.NoError(t, l.tryProduce("t"))
	})
}

// LIM-09: nothing else would bound what a delayed child keeps on disk.
func TestSizeLimitCountsWhatAChildPins(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, MaxSizeBytes: testMaxSize, DeleteAcked: true})
		l.topic(TopicSpec{Name: "child", Partitions: 1})
		l.attach("t", "child", time.Hour)
		for accepted := 0; l.tryProduce("t") == nil; accepted++ {
			require.Less(t, accepted, 3*testMaxSize>>10)
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(100 * time.Millisecond)
		}
	})
}
