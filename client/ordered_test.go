package client_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"sync/atomic"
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

// ORD-16: a client's first produce is covered too, and so is one to a topic that has been replaced.
func TestOrderedRetryIsIdempotent(t *testing.T) {
	api, _ := newAPI(t)
	var loseNext atomic.Bool // the response to the next produce that is stored
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		api.ServeHTTP(response, r)
		if response.Code == http.StatusAccepted && loseNext.Swap(false) {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w)
	}))
	defer web.Close()
	c, err := client.New(web.URL, client.Options{Backoff: time.Millisecond})
	require.NoError(t, err)

	ctx := t.Context()
	message := func(payload string) client.Outgoing {
		return client.Outgoing{Topic: "t", Key: []byte("k"), Payload: []byte(payload)}
	}
	for _, ordered := range []bool{true, false, true} {
		_, err := c.CreateTopic(ctx, client.TopicSpec{Name: "t", Retry: client.Retry{Ordered: ordered}})
		require.NoError(t, err)
		loseNext.Store(ordered)
		require.NoError(t, c.Produce(ctx, message("1")))
		batch := []client.Outgoing{message("2"), message("3")}
		for range 2 { // each call has IDs of its own
			loseNext.Store(ordered)
			require.NoError(t, c.ProduceBatch(ctx, "t", batch))
		}
		require.NoError(t, c.Produce(ctx, message("4")))

		for _, want := range "123234" {
			m, err := c.Consume(ctx, "t", client.ConsumeOptions{Wait: 10 * time.Second})
			require.NoError(t, err)
			require.Equal(t, string(want), string(m.Payload))
			require.NoError(t, c.Ack(ctx, "t", m.Handle))
		}
		require.NoError(t, c.DeleteTopic(ctx, "t"))
	}
}
