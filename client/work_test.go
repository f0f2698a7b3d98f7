package client

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// countingQueue is a fake queue that delivers messages and counts each one's acks and nacks.
type countingQueue struct {
	mu       sync.Mutex
	next     int
	messages int            // total to deliver
	acked    map[string]int // by handle
	nacked   map[string]int
	extended map[string][]time.Duration
	lost     map[string]bool // handles whose lease is gone
	peak     int             // largest batch requested
}

func newCountingQueue(messages int) *countingQueue {
	return &countingQueue{messages: messages, acked: map[string]int{}, nacked: map[string]int{}, extended: map[string][]time.Duration{}, lost: map[string]bool{}}
}

func (b *countingQueue) respond(q request) reply {
	b.mu.Lock()
	defer b.mu.Unlock()
	values, _ := url.ParseQuery(q.query)
	switch {
	case strings.HasSuffix(q.path, "/consume"):
		var limit int
		fmt.Sscan(values.Get("max"), &limit)
		b.peak = max(b.peak, limit)
		var out []string
		for ; len(out) < limit && b.next < b.messages; b.next++ {
			out = append(out, fmt.Sprintf(`{"topic":"t","partition":0,"offset":%d,"payload":{},"receipt_handle":"0:%d:1"}`, b.next, b.next))
		}
		if out == nil {
			wait, _ := time.ParseDuration(values.Get("wait"))
			return reply{status: 204, after: wait}
		}
		return reply{status: 200, body: `{"messages":[` + strings.Join(out, ",") + `]}`}
	case strings.HasSuffix(q.path, "/ack"):
		return settleEach(q, func(h string) reply { return reply{status: b.settle(h, values.Get("extend"), q.at)} })
	}
	return reply{status: 200, body: `{"name":"t","visibility_timeout_ms":30000}`}
}

// settle records an operation on a lease, and returns its status.
func (b *countingQueue) settle(handle, extend string, at time.Duration) int {
	switch {
	case b.lost[handle]:
		return 410
	case extend == "true":
		b.extended[handle] = append(b.extended[handle], at)
	case extend == "0":
		b.nacked[handle]++
	default:
		b.acked[handle]++
	}
	return 204
}

// Work keeps all workers busy, handles and acks every message exactly once, and leaks no
// goroutines.
func TestWork(t *testing.T) {
	b := newCountingQueue(500)
	virtual(t, oneNode, Options{}, b.respond, func(t *testing.T, c *Client, tr *transport) {
		ctx, stop := context.WithCancel(t.Context())
		var mu sync.Mutex
		seen, now, peak := map[int64]int{}, 0, 0
		err := c.Work(ctx, "t", WorkOptions{Workers: 7, Prefetch: -1}, func(_ context.Context, m *Message) error {
			mu.Lock()
			now++
			peak = max(peak, now)
			mu.Unlock()
			time.Sleep(time.Duration(m.Offset%13) * time.Millisecond)
			mu.Lock()
			defer mu.Unlock()
			now--
			if seen[m.Offset]++; len(seen) == 500 {
				stop()
			}
			return nil
		})
		require.NoError(t, err)
		require.Len(t, seen, 500)
		require.Len(t, b.acked, 500)
		require.Equal(t, 7, peak)
		require.Equal(t, 7, b.peak)
		require.Empty(t, b.nacked)
		require.Equal(t, "GET /v1/topics/t", tr.paths()[0], "the visibility timeout is asked for")
	})
}

// A lease is renewed every third of the visibility timeout, but only while its handler is running.
func TestWorkRenews(t *testing.T) {
	b := newCountingQueue(1)
	virtual(t, oneNode, Options{}, b.respond, func(t *testing.T, c *Client, _ *transport) {
		ctx, stop := context.WithCancel(t.Context())
		require.NoError(t, c.Work(ctx, "t", WorkOptions{Visibility: 30 * time.Second, Drain: time.Hour}, func(context.Context, *Message) error {
			stop()
			time.Sleep(35 * time.Second)
			return nil
		}))
		require.Equal(t, []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second}, b.extended["0:0:1"])
		require.Equal(t, 1, b.acked["0:0:1"])
	})
}

// When a lease is lost, its handler's context is cancelled, and the client neither renews the lease
// nor acks the message.
func TestWorkStopsAtALostLease(t *testing.T) {
	b := newCountingQueue(1)
	virtual(t, oneNode, Options{}, b.respond, func(t *testing.T, c *Client, tr *transport) {
		ctx, stop := context.WithCancel(t.Context())
		var cause error
		var reports []error
		require.NoError(t, c.Work(ctx, "t", WorkOptions{Visibility: 30 * time.Second, Report: func(err error) { reports = append(reports, err) }},
			func(ctx context.Context, _ *Message) error {
				b.mu.Lock()
				b.lost["0:0:1"] = true
				b.mu.Unlock()
				<-ctx.Done()
				cause = context.Cause(ctx)
				time.Sleep(64500 * time.Millisecond) // stop in mid-poll
				stop()
				return nil
			}))
		require.ErrorIs(t, cause, ErrLeaseLost)
		require.Len(t, reports, 1)
		require.ErrorIs(t, reports[0], ErrLeaseLost)
		require.Equal(t, 1, tr.count("/ack"), "no renewals after a rejected one")
		require.Equal(t, 75*time.Second, time.Since(epoch))
	})
}

// A renewal that fails is retried. After a full visibility timeout without success, the client
// considers the lease lost.
func TestWorkRenewalTimesOut(t *testing.T) {
	b := newCountingQueue(1)
	respond := func(q request) reply {
		if strings.HasSuffix(q.path, "/ack") {
			return reply{status: 503, body: `{"error":"x"}`}
		}
		return b.respond(q)
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		ctx, stop := context.WithCancel(t.Context())
		var lost time.Duration
		require.NoError(t, c.Work(ctx, "t", WorkOptions{Visibility: 30 * time.Second}, func(ctx context.Context, _ *Message) error {
			<-ctx.Done()
			lost = time.Since(epoch)
			stop()
			return nil
		}))
		require.InDelta(t, 30, lost.Seconds(), 11)
	})
}

// When a handler fails, its message is nacked and the error reported. ErrNack is not reported.
func TestWorkNacks(t *testing.T) {
	b := newCountingQueue(2)
	virtual(t, oneNode, Options{}, b.respond, func(t *testing.T, c *Client, _ *transport) {
		ctx, stop := context.WithCancel(t.Context())
		broken := errors.New("broken")
		var reports []error
		require.NoError(t, c.Work(ctx, "t", WorkOptions{Workers: 1, Report: func(err error) { reports = append(reports, err) }},
			func(_ context.Context, m *Message) error {
				if m.Offset == 0 {
					return fmt.Errorf("not now: %w", ErrNack)
				}
				stop()
				return broken
			}))
		require.Equal(t, map[string]int{"0:0:1": 1, "0:1:1": 1}, b.nacked)
		require.Empty(t, b.acked)
		require.Len(t, reports, 1)
		require.ErrorIs(t, reports[0], broken)
	})
}

// On shutdown, running handlers get the drain period before their context is cancelled.
func TestWorkDrains(t *testing.T) {
	b := newCountingQueue(2)
	virtual(t, oneNode, Options{}, b.respond, func(t *testing.T, c *Client, _ *transport) {
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		require.NoError(t, c.Work(ctx, "t", WorkOptions{Drain: 5 * time.Second}, func(ctx context.Context, m *Message) error {
			if m.Offset == 0 {
				time.Sleep(3 * time.Second)
				return nil
			}
			<-ctx.Done()
			return ctx.Err()
		}))
		require.Equal(t, 6*time.Second, time.Since(epoch))
		require.Equal(t, map[string]int{"0:0:1": 1}, b.acked)
		require.Equal(t, map[string]int{"0:1:1": 1}, b.nacked)
	})
}

// Work survives a temporary outage, and returns when the server rejects it.
func TestWorkSurvivesOutage(t *testing.T) {
	b := newCountingQueue(1)
	respond := func(q request) reply {
		if time.Since(epoch) < time.Minute {
			return reply{status: 503}
		}
		return b.respond(q)
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
		ctx, stop := context.WithCancel(t.Context())
		reports := 0
		require.NoError(t, c.Work(ctx, "t", WorkOptions{Visibility: time.Second, Report: func(error) { reports++ }}, func(context.Context, *Message) error {
			stop()
			return nil
		}))
		require.Greater(t, reports, 3)
		require.Less(t, len(tr.requests), maxFetches*200, "each fetch backs off")
		require.Equal(t, 1, b.acked["0:0:1"])
	})
	for _, code := range []int{401, 403, 404} {
		virtual(t, oneNode, Options{}, statuses(code), func(t *testing.T, c *Client, _ *transport) {
			for _, o := range []WorkOptions{{}, {Visibility: time.Second}} {
				var e *Error
				require.ErrorAs(t, c.Work(t.Context(), "t", o, nil), &e)
				require.Equal(t, code, e.Status)
			}
		})
	}
}
