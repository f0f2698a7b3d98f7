package client_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
)

// ORD-12, ORD-13: Work needs no knowledge of keys, however far it prefetches.
func TestWorkKeepsTheOrder(t *testing.T) {
	const keys, perKey = 10, 30
	c, _ := serve(t)
	_, err := c.CreateTopic(t.Context(), client.TopicSpec{Name: "t", Retry: client.Retry{Ordered: true}})
	require.NoError(t, err)
	var batch []client.Outgoing
	for i := range keys * perKey {
		batch = append(batch, client.Outgoing{Key: fmt.Append(nil, i/perKey), Payload: fmt.Append(nil, i%perKey)})
	}
	require.NoError(t, c.ProduceBatch(t.Context(), "t", batch))

	var mu sync.Mutex
	next, done := map[string]int{}, 0
	ctx, stop := context.WithCancel(t.Context())
	o := client.WorkOptions{Workers: 16, Prefetch: 100, Wait: 100 * time.Millisecond}
	require.NoError(t, c.Work(ctx, "t", o, func(_ context.Context, m *client.Message) error {
		n, _ := strconv.Atoi(string(m.Payload))
		if n%7 == 0 && m.DeliveryCount == 1 {
			return client.RetryAfter(time.Millisecond)
		}
		mu.Lock()
		defer mu.Unlock()
		assert.Equal(t, next[string(m.Key)], n, "key %s", m.Key)
		next[string(m.Key)]++
		if done++; done == keys*perKey {
			stop()
		}
		return nil
	}))
}
