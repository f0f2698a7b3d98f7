package engine

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Messages larger than DispatchBytes are all still delivered (WAL-04).
func TestLittleMemory(t *testing.T) {
	e, err := Open(t.TempDir(), Options{DispatchBytes: 1, CacheBytes: 1})
	require.NoError(t, err)
	defer e.Close()
	_, err = e.CreateTopic(TopicSpec{Name: "orders"})
	require.NoError(t, err)
	payload := bytes.Repeat([]byte("x"), 10_000)
	const messages = 50
	for range messages {
		require.NoError(t, e.Produce(Message{Topic: "orders", Payload: payload}))
	}
	for range messages {
		d, err := e.Consume(&ConsumeRequest{Topic: "orders", Wait: MaxWait})
		require.NoError(t, err)
		require.Equal(t, payload, d.Payload)
		require.NoError(t, e.Ack("orders", d.Handle))
	}
	_, err = e.Consume(&ConsumeRequest{Topic: "orders", Wait: time.Millisecond})
	require.ErrorIs(t, err, ErrEmpty)
}
