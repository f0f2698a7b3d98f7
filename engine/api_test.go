package engine_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/inflight"
)

func openWithTopic(t *testing.T) *engine.Engine {
	e, err := engine.Open(t.TempDir(), engine.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, e.Close()) })
	_, err = e.CreateTopic(engine.TopicSpec{Name: "t", Visibility: time.Hour})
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
		require.NoError(t, e.Produce(engine.Message{Topic: "t", Key: key, Payload: key}))
	}
	partitions := map[int32]bool{}
	for range 30 {
		d, err := e.Consume(&engine.ConsumeRequest{Topic: "t", Wait: time.Minute})
		require.NoError(t, err)
		require.Equal(t, engine.PartitionOfKey(d.Key, 3), d.Partition)
		partitions[d.Partition] = true
	}
	require.Len(t, partitions, 3)
}

func TestConsumeContext(t *testing.T) {
	e := openWithTopic(t)
	ctx, cancel := context.WithCancel(t.Context())
	_, err := e.ConsumeContext(ctx, &engine.ConsumeRequest{Topic: "t", Wait: time.Hour, Waiting: cancel})
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, engine.ErrCancelled)

	// A context that is already done leases nothing, even if a message is available.
	require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("x")}))
	_, err = e.ConsumeBatchContext(ctx, &engine.ConsumeRequest{Topic: "t", Wait: time.Minute}, 10)
	require.ErrorIs(t, err, context.Canceled)
	got, err := e.ConsumeBatchContext(t.Context(), &engine.ConsumeRequest{Topic: "t", Wait: time.Minute}, 10)
	require.NoError(t, err)
	require.Len(t, got, 1)
}

func TestAckBatchRejectsUnknownOp(t *testing.T) {
	e := openWithTopic(t)
	require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("x")}))
	d, err := e.Consume(&engine.ConsumeRequest{Topic: "t", Wait: time.Minute})
	require.NoError(t, err)
	require.ErrorIs(t, e.AckBatch("t", []inflight.Handle{d.Handle}, 99)[0], engine.ErrInvalid)
	require.NoError(t, e.Ack("t", d.Handle), "the lease must be untouched")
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
	_, err = e.CreateTopic(engine.TopicSpec{Name: "t"})
	require.NoError(t, err)

	err = e.ProduceContext(ctx, engine.Message{Topic: "t", Payload: []byte("a")})
	close(resume)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, engine.ErrProduceFailed, "the outcome is unknown")

	batch := []engine.Message{{Payload: []byte("b")}}
	require.Equal(t, context.Canceled, e.ProduceBatchContext(ctx, "t", batch), "nothing is stored")
	require.NoError(t, e.ProduceBatchContext(t.Context(), "t", batch))
	require.ErrorIs(t, e.ProduceBatchContext(t.Context(), "x", batch), engine.ErrTopicNotFound)
}
