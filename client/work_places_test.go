package client_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

func TestLongJobsTakeOnlyTheirTopicsPlaces(t *testing.T) { // CON-51
	tt := newTopicsTest(t)
	tt.add(client.TopicSpec{Name: "reports", Retry: trackedTopic}, 10)
	tt.add(client.TopicSpec{Name: "mail", Retry: trackedTopic}, 50)
	var mails, leased atomic.Int32
	topics := []client.WeightedTopic{{Name: "reports", Weight: 9, Max: 2}, {Name: "mail"}}
	mailed, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	tt.work(topics, client.WorkOptions{Workers: 4}, 60, func(m *client.Message) error {
		if m.Topic == "reports" {
			<-mailed.Done()
		} else if mails.Add(1) == 50 {
			reports, _ := tt.client.Topic(mailed, "reports")
			for _, p := range reports.PartitionStats {
				leased.Add(int32(p.Leased))
			}
			cancel()
		}
		return nil
	})
	require.EqualValues(t, 2, leased.Load())
	require.Empty(t, tt.reports)
}

func TestFreePlaceDoesNotWaitForThePollOfOtherTopics(t *testing.T) {
	tt := newTopicsTest(t)
	tt.add(client.TopicSpec{Name: "reports"}, 10)
	tt.add(client.TopicSpec{Name: "mail"}, 0)
	ctx, stop := context.WithTimeout(t.Context(), 20*time.Second)
	defer stop()
	polling := make(chan struct{})
	notePolling := sync.OnceFunc(func() { close(polling) })
	tt.intercept.Store(new(func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if r.URL.Path != "/v1/consume" || bytes.Contains(body, []byte("reports")) {
			return false
		}
		notePolling()
		<-ctx.Done()
		w.WriteHeader(http.StatusServiceUnavailable)
		return true
	}))

	var done atomic.Int32
	topics := []client.WeightedTopic{{Name: "reports", Max: 1}, {Name: "mail"}}
	o := client.WorkOptions{Wait: time.Minute, Drain: time.Nanosecond, Report: tt.report}
	require.NoError(t, tt.client.WorkTopics(ctx, topics, o, func(context.Context, *client.Message) error {
		<-polling
		if done.Add(1) == 10 {
			stop()
		}
		return nil
	}))
	require.EqualValues(t, 10, done.Load())
}

func TestWorkWithLimitedTopicsIdlesOut(t *testing.T) {
	tt := newTopicsTest(t)
	tt.add(client.TopicSpec{Name: "a"}, 3)
	tt.add(client.TopicSpec{Name: "b"}, 7)
	ctx, stop := context.WithTimeout(t.Context(), 20*time.Second)
	defer stop()
	topics := []client.WeightedTopic{{Name: "a", Max: 1}, {Name: "b", Max: 1}}
	o := client.WorkOptions{Wait: 50 * time.Millisecond, IdleTimeout: time.Millisecond}
	handle := func(context.Context, *client.Message) error { return nil }
	require.NoError(t, tt.client.WorkTopics(ctx, topics, o, handle))
	require.NoError(t, ctx.Err())
	tt.requireAllAcked("a", "b")
}

func TestHoldStopsOnlyItsTopic(t *testing.T) { // CON-51
	tt := newTopicsTest(t)
	tt.add(client.TopicSpec{Name: "partner", Retry: trackedTopic}, 50)
	tt.add(client.TopicSpec{Name: "mail", Retry: trackedTopic}, 50)
	calls := 0
	topics := []client.WeightedTopic{{Name: "partner", Hold: true}, {Name: "mail"}}
	tt.work(topics, client.WorkOptions{Workers: 1}, 50, func(m *client.Message) error {
		if m.Topic == "mail" {
			return nil
		}
		calls++
		return client.Later(time.Hour)
	})
	require.Equal(t, 1, calls)
	require.Len(t, tt.reports, 1)
	require.ErrorIs(t, tt.reports[0], client.ErrHeld)
}
