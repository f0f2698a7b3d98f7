package engine_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
)

func openWithTopic(t *testing.T) *engine.Engine {
	e, err := engine.Open(t.TempDir(), engine.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, e.Close()) })
	_, err = e.CreateTopic(t.Context(), engine.TopicSpec{Name: "t", Visibility: time.Hour})
	require.NoError(t, err)
	return e
}

func TestOpenNeedsADirectory(t *testing.T) {
	_, err := engine.Open("", engine.Options{})
	require.ErrorIs(t, err, engine.ErrInvalid)
}

func TestOmittedPartitionMeansAny(t *testing.T) {
	e := openWithTopic(t)
	for i := range 30 {
		key := fmt.Append(nil, "key-", i)
		require.NoError(t, e.Produce(t.Context(), engine.Message{Topic: "t", Key: key, Payload: key}))
	}
	partitions := map[int32]bool{}
	for range 30 {
		d, err := e.Consume(t.Context(), engine.ConsumeRequest{Topic: "t", Wait: time.Minute})
		require.NoError(t, err)
		require.Equal(t, engine.PartitionOfKey(d.Key, 3), d.Partition)
		partitions[d.Partition] = true
	}
	require.Len(t, partitions, 3)
}

func TestConsumeWaitsUntilItsContextEnds(t *testing.T) {
	e := openWithTopic(t)
	request := engine.ConsumeRequest{Topic: "t"}
	ended, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := e.Consume(ended, request)
	require.Equal(t, context.DeadlineExceeded, err)

	for _, wait := range []time.Duration{engine.NoWait, time.Millisecond} {
		_, err = e.Consume(t.Context(), engine.ConsumeRequest{Topic: "t", Wait: wait})
		require.ErrorIs(t, err, engine.ErrEmpty)
	}

	// A context that is already done leases nothing, even if a message is available.
	require.NoError(t, e.Produce(t.Context(), engine.Message{Topic: "t", Payload: []byte("x")}))
	_, err = e.ConsumeBatch(ended, request, 10)
	require.Equal(t, context.DeadlineExceeded, err)
	got, err := e.ConsumeBatch(t.Context(), request, 10)
	require.NoError(t, err)
	require.Len(t, got, 1)

	require.Equal(t, context.DeadlineExceeded, e.Ack(ended, got[0]))
	require.NoError(t, e.Ack(t.Context(), got[0]), "the lease must be untouched")
}

func TestLeaseOptions(t *testing.T) {
	ctx := t.Context()
	e := openWithTopic(t)
	take := func() *engine.Delivery {
		d, err := e.Consume(ctx, engine.ConsumeRequest{Topic: "t", Wait: time.Minute})
		require.NoError(t, err)
		return d
	}
	require.NoError(t, e.Produce(ctx, engine.Message{Topic: "t", Payload: []byte("plain")}))
	d := take()
	require.NoError(t, e.Extend(ctx, d, 0))
	require.ErrorIs(t, e.Extend(ctx, d, time.Minute), engine.ErrNotTracked)
	require.ErrorIs(t, e.Release(ctx, d, time.Minute), engine.ErrNotTracked)
	require.NoError(t, e.Release(ctx, d, 0))
	require.NoError(t, e.Ack(ctx, take()))

	_, err := e.AlterTopic(ctx, "t", engine.TopicPatch{Backoff: &[]time.Duration{time.Hour}})
	require.NoError(t, err)
	require.NoError(t, e.Produce(ctx, engine.Message{Topic: "t", Payload: []byte("tracked")}))
	d = take()
	atOnce := new(time.Duration(0))
	require.ErrorIs(t, e.Nack(ctx, d, engine.NackOptions{Reject: true}), engine.ErrNoDeadLetterTopic)
	require.ErrorIs(t, e.Nack(ctx, d, engine.NackOptions{Reject: true, Delay: atOnce}), engine.ErrInvalid)
	require.NoError(t, e.Nack(ctx, d, engine.NackOptions{Delay: atOnce}))
	require.NoError(t, e.Release(ctx, take(), time.Millisecond))
	require.Equal(t, 2, take().DeliveryCount, "only the nack is a failure")
}

func TestTopicReportsItsSpec(t *testing.T) {
	e := openWithTopic(t)
	backoff := []time.Duration{time.Second, time.Minute}
	got, err := e.CreateTopic(t.Context(), engine.TopicSpec{
		Name: "u", Retention: 2 * time.Hour, Backoff: backoff, MaxDeliveries: 4, DeadLetterTopic: "t",
	})
	require.NoError(t, err)
	require.WithinDuration(t, time.Now(), got.CreatedAt, time.Hour)
	require.Equal(t, engine.Topic{
		Name: "u", ID: got.ID, CreatedAt: got.CreatedAt,
		Partitions: 3, Visibility: 30 * time.Second, Retention: 2 * time.Hour, MaxInFlight: 1024, MaxAckedAhead: 1024,
		Tracked: true, Backoff: backoff, MaxDeliveries: 4, DeadLetterTopic: "t",
		DedupWindow: 10 * time.Minute, DedupRecords: 100_000,
	}, got)

	listed, err := e.Topics(t.Context(), "t", 0)
	require.NoError(t, err)
	require.Equal(t, []engine.Topic{got}, listed)

	_, err = e.CreateTopic(t.Context(), engine.TopicSpec{Name: "u"})
	require.ErrorIs(t, err, engine.ErrTopicExists)
	require.NotErrorIs(t, err, engine.ErrOutcomeUnknown)
}

func TestUnknownOwnerIsInvalid(t *testing.T) {
	e := openWithTopic(t)
	_, err := e.CreateTopic(t.Context(), engine.TopicSpec{Name: "u", Owner: "nobody"})
	require.ErrorIs(t, err, engine.ErrInvalid)
	require.NotErrorIs(t, err, engine.ErrOutcomeUnknown)
}

func TestRedriveChecksItsContextFirst(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := openWithTopic(t).Redrive(ctx, engine.RedriveRequest{Topic: "t"})
	require.Equal(t, context.Canceled, err)
}

func TestDoneContextChangesNoTopic(t *testing.T) {
	e := openWithTopic(t)
	before, err := e.Topic(t.Context(), "t")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	second := func(_ any, err error) error { return err }
	for i, err := range []error{
		second(e.CreateTopic(ctx, engine.TopicSpec{Name: "u"})),
		second(e.AlterTopic(ctx, "t", engine.TopicPatch{Partitions: new(4)})),
		second(e.PurgeTopic(ctx, "t")),
		e.DeleteTopic(ctx, "t"),
		second(e.Topic(ctx, "t")),
		second(e.Topics(ctx, "", 0)),
		second(e.Stats(ctx, "t")),
		second(e.Count(ctx, "t")),
		second(e.Replay(ctx, "t", 0, 0)),
		e.Delete(ctx, "t", engine.Receipt{}),
		e.ChangeVisibility(ctx, "t", engine.Receipt{}, 0),
	} {
		require.Equal(t, context.Canceled, err, "call %d", i)
	}
	after, err := e.Topic(t.Context(), "t")
	require.NoError(t, err)
	require.Equal(t, before, after)
	_, err = e.Topic(t.Context(), "u")
	require.ErrorIs(t, err, engine.ErrTopicNotFound)
}

func TestCancelledRedriveEndsAfterItsBatch(t *testing.T) {
	e := openWithTopic(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, name := range []string{"dead", "to"} {
		_, err := e.CreateTopic(ctx, engine.TopicSpec{Name: name, DurableLeases: true})
		require.NoError(t, err)
	}
	require.NoError(t, e.Produce(ctx, engine.Message{Topic: "dead", Payload: []byte("x")}))
	d, err := e.Consume(ctx, engine.ConsumeRequest{Topic: "dead"}) // waits for its dispatch
	require.NoError(t, err)
	require.NoError(t, e.Release(ctx, d, 0))

	allow := func(engine.Topic, *engine.Delivery) (bool, error) {
		cancel()
		return true, nil
	}
	result, err := e.Redrive(ctx, engine.RedriveRequest{Topic: "dead", To: "to", Allow: allow})
	require.Equal(t, context.Canceled, err)
	require.Equal(t, 1, result.Moved)
}

func TestProduceContext(t *testing.T) {
	// The listener runs inside Produce, so it can hold up a call as a hung disk would.
	ctx, cancel := context.WithCancel(t.Context())
	resume := make(chan struct{})
	e, err := engine.Open(t.TempDir(), engine.Options{Listener: func(v engine.Event) {
		if _, ok := v.(event.Accepted); ok {
			cancel()
			<-resume
		}
	}})
	require.NoError(t, err)
	defer e.Close()
	_, err = e.CreateTopic(t.Context(), engine.TopicSpec{Name: "t"})
	require.NoError(t, err)

	err = e.Produce(ctx, engine.Message{Topic: "t", Payload: []byte("a")})
	close(resume)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, engine.ErrOutcomeUnknown)
	require.NotErrorIs(t, err, engine.ErrProduceFailed, "the WAL has not failed")

	batch := []engine.Message{{Payload: []byte("b")}}
	require.Equal(t, context.Canceled, e.ProduceBatch(ctx, "t", batch), "nothing is stored")
	require.NoError(t, e.ProduceBatch(t.Context(), "t", batch))
	require.ErrorIs(t, e.ProduceBatch(t.Context(), "x", batch), engine.ErrTopicNotFound)
}

func TestDeletingTwice(t *testing.T) {
	e, err := engine.Open(t.TempDir(), engine.Options{})
	require.NoError(t, err)
	defer e.Close()
	ctx := t.Context()
	_, err = e.CreateTopic(ctx, engine.TopicSpec{Name: "t", DurableLeases: true})
	require.NoError(t, err)
	require.NoError(t, e.Produce(ctx, engine.Message{Topic: "t", Payload: []byte("x")}))
	d, err := e.Consume(ctx, engine.ConsumeRequest{Topic: "t", Wait: time.Minute})
	require.NoError(t, err)

	require.NoError(t, e.Delete(ctx, "t", d.Durable.Receipt))
	require.NoError(t, e.Delete(ctx, "t", d.Durable.Receipt), "a message that is gone is no error")
	require.NoError(t, e.DeleteTopic(ctx, "t"))
	require.ErrorIs(t, e.DeleteTopic(ctx, "t"), engine.ErrTopicNotFound)
}

func TestReceiveCount(t *testing.T) {
	d := engine.Delivery{DeliveryCount: 2}
	require.Equal(t, 2, d.ReceiveCount())
	d.DeadLetter = &engine.DeadLetter{Failures: 3}
	require.Equal(t, 5, d.ReceiveCount())
}
