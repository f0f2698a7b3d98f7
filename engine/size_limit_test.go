package engine_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/sim/enginetest"
)

const testMaxSize = 64 << 10

func kibibyte(topic string) engine.Message {
	return engine.Message{Topic: topic, Payload: bytes.Repeat([]byte("x"), 1<<10)}
}

// tryProduce sends one message of 1 KiB.
func tryProduce(l *enginetest.Lab, topic string) (err error) {
	l.Call(func(e *engine.Core) { err = e.Produce(kibibyte(topic)) })
	return err
}

// fillTopic produces until the topic is full, and returns the number of messages that it accepted.
func fillTopic(l *enginetest.Lab, topic string) (accepted int) {
	for ; ; accepted++ {
		err := tryProduce(l, topic)
		if errors.Is(err, engine.ErrTopicFull) {
			require.NotErrorIs(l.T, err, engine.ErrOutcomeUnknown)
			l.Sleep(2 * engine.MeasureInterval) // the estimate may have counted some twice
			if err = tryProduce(l, topic); err != nil {
				return accepted
			}
		}
		require.NoError(l.T, err)
		require.Less(l.T, accepted, 4*testMaxSize>>10, "the topic is never full")
	}
}

func ackAll(l *enginetest.Lab, topic string, count int) {
	for range count {
		require.NoError(l.T, l.Ack(l.MustConsume(topic)))
	}
	l.RequireEmpty(topic, time.Second)
}

// LIM-09, LIM-10
func TestFullTopicRefusesUntilItIsDrained(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", MaxSizeBytes: testMaxSize, DeleteAcked: true})
		l.CreateTopic(engine.TopicSpec{Name: "other"})
		for range 2 {
			accepted := fillTopic(l, "t")
			require.InDelta(t, 60, accepted, 4)
			require.ErrorContains(t, tryProduce(l, "t"), "its limit is 64 KiB; wait for its consumers")
			require.NoError(t, tryProduce(l, "other"))
			ackAll(l, "t", accepted)
			l.Sleep(15 * time.Second)
		}
	})
}

// LIM-10
func TestRemediesOfAFullTopic(t *testing.T) {
	remedies := []func(l *enginetest.Lab){
		func(l *enginetest.Lab) {
			l.AlterTopic("t", engine.TopicPatch{MaxSizeBytes: new(int64(2 * testMaxSize))})
		},
		func(l *enginetest.Lab) { l.AlterTopic("t", engine.TopicPatch{MaxSizeBytes: new(int64(0))}) },
		func(l *enginetest.Lab) { l.PurgeTopic("t") },
		func(l *enginetest.Lab) {
			l.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(true)})
			l.Sleep(15 * time.Second)
		},
	}
	for _, remedy := range remedies {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", MaxSizeBytes: testMaxSize})
			ackAll(l, "t", fillTopic(l, "t"))
			l.Sleep(time.Minute)
			require.ErrorContains(t, tryProduce(l, "t"), `"narad topic edit t --delete-acked"`)
			remedy(l)
			require.NoError(t, tryProduce(l, "t"))
		})
	}
}

// LIM-09
func TestSizeLimitCountsAnEarlierBacklog(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t"})
		for range 100 {
			require.NoError(t, tryProduce(l, "t"))
		}
		l.AlterTopic("t", engine.TopicPatch{MaxSizeBytes: new(int64(testMaxSize))})
		l.Sleep(100 * time.Millisecond)
		require.ErrorIs(t, tryProduce(l, "t"), engine.ErrTopicFull)

		// After a restart, the first produce has the closed partitions read.
		l.Close()
		l.MustBoot()
		require.NoError(t, tryProduce(l, "t"))
		l.Sleep(100 * time.Millisecond)
		require.ErrorIs(t, tryProduce(l, "t"), engine.ErrTopicFull)
		ackAll(l, "t", 101)
	})
}

// LIM-09: a measurement does not find a produce that still waits for its sync.
func TestSizeLimitCountsProducesUnderWay(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", MaxSizeBytes: 1 << 10})
		l.SetSyncTime(5 * time.Second)
		wait := l.Start(func(e *engine.Core) { require.NoError(t, e.Produce(kibibyte("t"))) })
		l.Sleep(3 * engine.MeasureInterval)
		require.ErrorIs(t, tryProduce(l, "t"), engine.ErrTopicFull)
		wait()
	})
}

func TestSizeLimitCountsHeadersAndAttributes(t *testing.T) { // LIM-09
	large := strings.Repeat("x", 2<<10)
	for _, m := range []engine.Message{
		{Headers: map[string]string{"h": large}},
		{Attributes: []engine.Attribute{{Name: "a", Type: "String", Value: large}}},
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true, MaxSizeBytes: testMaxSize})
			m.Topic, m.Payload = "t", []byte("x")
			accepted := 0
			l.Call(func(e *engine.Core) {
				for ; e.Produce(m) == nil; accepted++ {
				}
			})
			require.InDelta(t, testMaxSize/len(large), accepted, 3)
		})
	}
}

// LIM-09: a dead letter is never refused, and a redrive that is refused keeps its messages.
func TestFullTopicsLoseNoDeadLetter(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1, Tracked: true, MaxSizeBytes: 1})
		l.CreateTopic(engine.TopicSpec{Name: "t", Visibility: time.Second, MaxDeliveries: 1, DeadLetterTopic: "dead"})
		for range 3 {
			require.NoError(t, tryProduce(l, "t"))
			l.MustConsume("t")
			l.Sleep(5 * time.Second)
		}
		require.ErrorIs(t, tryProduce(l, "dead"), engine.ErrTopicFull)

		l.AlterTopic("t", engine.TopicPatch{MaxSizeBytes: new(int64(1))})
		l.Sleep(time.Second)
		_, err := l.Redrive(engine.RedriveRequest{Topic: "dead"})
		require.ErrorIs(t, err, engine.ErrTopicFull)
		l.Call(func(e *engine.Core) { err = e.Reingest("t", []engine.Message{kibibyte("t")}) })
		require.NoError(t, err)
		ackAll(l, "dead", 3)
	})
}

func TestIdleTopicIsNotMeasured(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", MaxSizeBytes: testMaxSize})
		require.NoError(t, tryProduce(l, "t"))
		require.Equal(t, 1, l.Engine.WatchedSizes())
		l.Sleep(4 * engine.MeasureInterval)
		require.Zero(t, l.Engine.WatchedSizes())
	})
}

// LIM-10: acked messages that wait for the reclaimer do not count, and do not pile up either.
func TestTopicThatKeepsUpRefusesNothing(t *testing.T) {
	for _, spec := range []engine.TopicSpec{{Partitions: 1}, {Partitions: 16, Tracked: true}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			spec.Name, spec.MaxSizeBytes, spec.DeleteAcked = "t", testMaxSize, true
			l.CreateTopic(spec)
			require.NoError(t, tryProduce(l, "t"))
			for range 8 * testMaxSize >> 10 { // one message is always open
				require.NoError(t, tryProduce(l, "t"))
				require.NoError(t, l.Ack(l.MustConsume("t")))
			}
			ackAll(l, "t", 1)
			l.Sleep(15 * time.Second)
			for _, p := range mustTopic(l.Engine, "t").Partitions() {
				require.Zero(t, p.View().Bytes)
			}
		})
	}
}

// LIM-10
func TestFullTopicAcceptsRightAfterItsLastAck(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", MaxSizeBytes: testMaxSize, DeleteAcked: true})
		accepted := fillTopic(l, "t")
		l.Sleep(engine.MeasureInterval)
		for range accepted {
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		require.NoError(t, tryProduce(l, "t"))
	})
}

// LIM-09: nothing else would bound what a delayed child keeps on disk.
func TestSizeLimitCountsWhatAChildPins(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, MaxSizeBytes: testMaxSize, DeleteAcked: true})
		l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
		l.Attach("t", "child", time.Hour)
		for accepted := 0; tryProduce(l, "t") == nil; accepted++ {
			require.Less(t, accepted, 3*testMaxSize>>10)
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(100 * time.Millisecond)
		}
	})
}
