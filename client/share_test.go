package client

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/frames"
)

// tick is how long the requests that fill a lane take.
const tick = holdStep / 4

// result is how and when a call ended.
type result struct {
	err error
	at  time.Duration
}

// launch runs a call on a new goroutine until it blocks, so that calls arrive in a known order.
func launch(call func() error) <-chan result {
	done := make(chan result, 1)
	go func() {
		err := call()
		done <- result{err, time.Since(epoch)}
	}()
	synctest.Wait()
	return done
}

func launchProduce(ctx context.Context, c *Client, payload string) <-chan result {
	return launch(func() error { return c.Produce(ctx, Outgoing{Topic: "t", Payload: []byte(payload)}) })
}

// fillLane starts a produce to topic t, for which the next ones wait.
func fillLane(t *testing.T, c *Client) { launchProduce(t.Context(), c, "filler") }

// behindFillers responds to the requests of fillLane after d, and to others as respond says.
func behindFillers(d time.Duration, respond func(request) reply) func(request) reply {
	return func(q request) reply {
		if q.body == "filler" {
			return reply{status: 202, after: d}
		}
		return respond(q)
	}
}

func isBatch(q request) bool { return strings.HasSuffix(q.path, "/batch") }

func TestMergedProducesKeepTheirFields(t *testing.T) {
	accept := func(q request) reply {
		ids := strings.Repeat(`,"x"`, frames.Count([]byte(q.body)))
		return reply{status: 202, body: `{"accepted":1,"ids":[` + ids[1:] + `]}`}
	}
	virtual(t, oneNode, Options{}, behindFillers(tick, accept), func(t *testing.T, c *Client, tr *transport) {
		launch(func() error {
			return c.Produce(t.Context(), Outgoing{Topic: "t", Payload: []byte("filler"), ID: "f"})
		})
		messages := []Outgoing{
			{Topic: "t", Payload: []byte(`{"a": 1.50}`), Key: []byte("\xff"), ID: "b"},
			{Topic: "t", Payload: []byte(" {} "), ID: "a", Delay: time.Second},
			{Topic: "t", Payload: []byte("\x00"), Headers: map[string]string{"h": " v "}},
		}
		var results []<-chan result
		for _, m := range messages {
			results = append(results, launch(func() error { return c.Produce(t.Context(), m) }))
		}
		for _, r := range results {
			require.Equal(t, result{nil, tick}, <-r)
		}
		require.Len(t, tr.requests, 2)
		require.Equal(t, string(encodeBatch(messages)), tr.requests[1].body)
		synctest.Wait()
		require.Empty(t, c.lanes.byKey)
	})
}

// INV-31: a node without a leader takes seconds to refuse a delay in a plain topic.
func TestPlainMessageDoesNotWaitForTrackedOne(t *testing.T) {
	respond := func(q request) reply {
		if strings.Contains(q.body, "doubtful") {
			return reply{status: 409, after: time.Second}
		}
		return reply{status: 202}
	}
	virtual(t, oneNode, Options{}, behindFillers(tick, respond), func(t *testing.T, c *Client, _ *transport) {
		fillLane(t, c)
		plain := launchProduce(t.Context(), c, "x")
		delayed := Outgoing{Topic: "t", Payload: []byte(`["doubtful"]`), Delay: time.Second}
		require.ErrorIs(t, c.Produce(t.Context(), delayed), ErrExists)
		require.Equal(t, result{nil, tick}, <-plain)
	})
}

func TestUnlikeCallsDoNotWait(t *testing.T) {
	accept := func(request) reply { return reply{status: 202, header: http.Header{"X-Narad-Id": {"a"}}} }
	virtual(t, oneNode, Options{}, behindFillers(time.Second, accept), func(t *testing.T, c *Client, _ *transport) {
		fillLane(t, c)
		for _, m := range []Outgoing{
			{Topic: "t", Payload: []byte("x"), Partition: new(0)},
			{Topic: "other", Payload: []byte("x")},
			{Topic: "t", Payload: make([]byte, maxItemBytes)},
			{Topic: "t", Payload: []byte("x"), ID: "a", NoDedup: true},
		} {
			require.NoError(t, c.Produce(t.Context(), m))
		}
		require.Zero(t, time.Since(epoch))
	})
}

func TestStuckRequestsHoldCallsOnce(t *testing.T) {
	virtual(t, oneNode, Options{}, behindFillers(time.Hour, statuses(202)), func(t *testing.T, c *Client, _ *transport) {
		fillLane(t, c)
		for range 3 {
			require.Equal(t, result{nil, holdStep}, <-launchProduce(t.Context(), c, "x"))
		}
	})
}

// On a slow link requests overlap, so steady calls wait for none, and a burst shares one.
func TestRequestsOverlapOnASlowLink(t *testing.T) {
	const roundTrip, gap = 20 * time.Millisecond, 10 * time.Millisecond
	slow := func(request) reply { return reply{status: 202, after: roundTrip} }
	virtual(t, threeNodes, Options{}, slow, func(t *testing.T, c *Client, tr *transport) {
		var results []<-chan result
		for range 10 {
			results = append(results, launchProduce(t.Context(), c, "x"))
			time.Sleep(gap)
		}
		for i, r := range results {
			require.Equal(t, result{nil, time.Duration(i)*gap + roundTrip}, <-r)
		}
		for range 30 {
			results[0] = launchProduce(t.Context(), c, "x")
		}
		require.NoError(t, (<-results[0]).err)
		require.Len(t, tr.requests, 12)
	})
}

// A message that fails keeps no neighbour from being stored.
func TestCallsRetryAloneAfterAFailedBatch(t *testing.T) {
	respond := func(q request) reply {
		if strings.Contains(q.body, "doomed") {
			return reply{status: 502}
		}
		return reply{status: 202}
	}
	virtual(t, threeNodes, Options{Attempts: 4}, behindFillers(tick, respond), func(t *testing.T, c *Client, tr *transport) {
		fillLane(t, c)
		doomed, healthy := launchProduce(t.Context(), c, "doomed"), launchProduce(t.Context(), c, "healthy")
		require.NoError(t, (<-healthy).err)
		require.ErrorIs(t, (<-doomed).err, ErrServer)
		require.Len(t, tr.requests, 1+1+1+3, "the batch was each call's first attempt")
	})
}

func TestFullGroupLeavesAtOnce(t *testing.T) {
	virtual(t, oneNode, Options{}, behindFillers(tick, statuses(202)), func(t *testing.T, c *Client, _ *transport) {
		fillLane(t, c)
		for range maxGroupItems - 1 {
			launchProduce(t.Context(), c, "x")
		}
		require.Equal(t, result{nil, 0}, <-launchProduce(t.Context(), c, "x"))
	})
}

func TestRefusedBatchIsSplit(t *testing.T) {
	for _, status := range []int{400, 403, 404, 413, 429, 503} {
		respond := func(q request) reply {
			if isBatch(q) || q.body == "bad" {
				return reply{status: status, body: q.path, header: http.Header{"X-Narad-Outcome": {"no_effect"}}}
			}
			return reply{status: 202}
		}
		virtual(t, oneNode, Options{Attempts: 1}, behindFillers(tick, respond), func(t *testing.T, c *Client, _ *transport) {
			fillLane(t, c)
			good, bad := launchProduce(t.Context(), c, "good"), launchProduce(t.Context(), c, "bad")
			require.Equal(t, result{nil, tick}, <-good)
			e := asError((<-bad).err)
			require.Equal(t, "/v1/topics/t/produce", e.Text)
			require.True(t, e.NotDone())
		})
	}
}

func TestBatchWithUnknownOutcomeIsNotSplit(t *testing.T) {
	for _, failure := range []reply{
		{err: io.ErrUnexpectedEOF},
		{status: 502},
		{status: 503, header: http.Header{"X-Narad-Outcome": {"unknown"}}},
	} {
		respond := behindFillers(tick, func(request) reply { return failure })
		virtual(t, oneNode, Options{Attempts: 1}, respond, func(t *testing.T, c *Client, tr *transport) {
			fillLane(t, c)
			for _, r := range []<-chan result{launchProduce(t.Context(), c, "a"), launchProduce(t.Context(), c, "b")} {
				var e *Error
				require.ErrorAs(t, (<-r).err, &e)
				require.False(t, e.NotDone())
			}
			require.Len(t, tr.requests, 2)
		})
	}
}

func TestCallersLeaveAGroupIndependently(t *testing.T) {
	slow := func(request) reply { return reply{status: 202, after: 10 * tick} }
	virtual(t, oneNode, Options{}, behindFillers(2*tick, slow), func(t *testing.T, c *Client, tr *transport) {
		within := func(d time.Duration) context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			t.Cleanup(cancel)
			return ctx
		}
		fillLane(t, c)
		waiting := launchProduce(within(tick), c, "waiting")
		sent := launchProduce(within(3*tick), c, "sent")
		patient := launchProduce(t.Context(), c, "patient")

		r := <-waiting
		require.ErrorIs(t, r.err, context.DeadlineExceeded)
		require.True(t, asError(r.err).NotDone())
		require.Equal(t, tick, r.at)
		r = <-sent
		require.ErrorIs(t, r.err, context.DeadlineExceeded)
		require.False(t, asError(r.err).NotDone())
		require.Equal(t, 3*tick, r.at)
		require.Equal(t, result{nil, 12 * tick}, <-patient)
		require.Equal(t, []string{"sent", "patient"}, payloads(t, tr.requests[1].body))
	})
}

func TestRequestEndsWithItsLastCaller(t *testing.T) {
	never := func(request) reply { return reply{after: time.Hour} }
	for cancelAt, batches := range map[time.Duration]int{tick / 2: 0, 2 * tick: 1} {
		virtual(t, oneNode, Options{}, behindFillers(tick, never), func(t *testing.T, c *Client, tr *transport) {
			fillLane(t, c)
			ctx, cancel := context.WithTimeout(t.Context(), cancelAt)
			defer cancel()
			launchProduce(ctx, c, "x")
			time.Sleep(2 * maxHold)
			synctest.Wait()
			require.Equal(t, batches, tr.count("/batch"))
			require.Empty(t, c.lanes.byKey)
		})
	}
}

// Each lease gets its own result and retries, and a silent owner holds up only its own partition.
func TestMergedAcks(t *testing.T) {
	respond := func(q request) reply {
		switch {
		case strings.Contains(q.query+q.body, "frozen"):
			return reply{status: 204, after: time.Second}
		case strings.Contains(q.query, "filler"):
			return reply{status: 204, after: tick}
		case q.body == "":
			return reply{status: 410} // a retry
		}
		var batch struct {
			Handles []string `json:"receipt_handles"`
		}
		require.NoError(t, json.Unmarshal([]byte(q.body), &batch))
		var results []string
		for _, h := range batch.Handles {
			results = append(results, fmt.Sprintf(`{"status":%s,"error":"text","code":"c"}`, h[len("0:"):]))
		}
		return reply{status: 200, body: `{"results":[` + strings.Join(results, ",") + `]}`}
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		ack := func(handle string) <-chan result {
			return launch(func() error { return c.Ack(t.Context(), "t", handle) })
		}
		ack("0:filler")
		ack("1:frozen")
		done, lost, unknown := ack("0:204"), ack("0:410"), ack("0:502")
		require.ErrorIs(t, c.Nack(t.Context(), "t", "0:204"), ErrLeaseLost, "a nack is not sent with acks")

		require.Equal(t, result{nil, tick}, <-done)
		err := (<-lost).err
		require.ErrorIs(t, err, ErrLeaseLost)
		require.Equal(t, "text c", asError(err).Text+" "+asError(err).Code)
		require.NoError(t, (<-unknown).err, "the retry finds the lease gone")
	})
}

func TestAcksWaitBehindOneRequest(t *testing.T) {
	respond := func(q request) reply {
		switch {
		case strings.Contains(q.query, "frozen"):
			return reply{status: 204, after: time.Second}
		case q.body == "":
			return reply{status: 204, after: tick}
		}
		return reply{status: 200, body: `{"results":[{"status":204},{"status":204}]}`}
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
		ack := func(handle string) <-chan result {
			return launch(func() error { return c.Ack(t.Context(), "t", handle) })
		}
		for _, r := range []<-chan result{ack("0:1"), ack("0:2"), ack("0:3")} {
			require.Equal(t, result{nil, tick}, <-r)
		}
		require.Len(t, tr.requests, 2)

		// Nothing waits for a request that is already late.
		ack("1:frozen")
		time.Sleep(maxHold)
		require.Equal(t, result{nil, maxHold + 2*tick}, <-ack("1:1"))
	})
}

// A throttled batch has stored nothing, so each message is stored once, after the Retry-After.
func TestThrottledMergedProduces(t *testing.T) {
	var stored atomic.Int32
	respond := func(q request) reply {
		if q.at < time.Second {
			header := http.Header{"Retry-After": {"1"}, "X-Narad-Outcome": {"no_effect"}}
			return reply{status: 429, header: header, after: tick}
		}
		stored.Add(int32(max(frames.Count([]byte(q.body)), 1)))
		return reply{status: 202, after: tick}
	}
	virtual(t, oneNode, Options{Attempts: 2}, respond, func(t *testing.T, c *Client, _ *transport) {
		var results []<-chan result
		for range 50 {
			results = append(results, launchProduce(t.Context(), c, "x"))
		}
		for _, r := range results {
			require.NoError(t, (<-r).err)
		}
		require.EqualValues(t, 50, stored.Load())
	})
}

// ORD-15
func TestHungPartitionDelaysNoOtherKey(t *testing.T) {
	respond := func(q request) reply {
		switch {
		case strings.Contains(q.query, "ordered_partitions=0"):
			return reply{status: 412, body: `{"ordered_partitions":3}`}
		case strings.Contains(q.body, "for a"):
			return reply{status: 502, after: 5 * time.Second}
		case isBatch(q):
			ids := strings.Repeat(`,"x"`, strings.Count(q.body, "for "))[1:]
			return reply{status: 202, body: `{"accepted":1,"ids":[` + ids + `]}`, after: time.Millisecond}
		}
		return reply{status: 202, header: map[string][]string{"X-Narad-Id": {"x"}}, after: time.Millisecond}
	}
	virtual(t, "http://a:1", Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
		var calls sync.WaitGroup
		for i := range 30 {
			key := []string{"g", "a", "c"}[i%3] // of partitions 0, 1 and 2
			require.Equal(t, i%3, layout(3).partitionOf([]byte(key)))
			calls.Go(func() {
				err := c.Produce(t.Context(), Outgoing{Topic: "t", Key: []byte(key), Payload: []byte("for " + key)})
				if took := time.Since(epoch); key != "a" && (err != nil || took > time.Second) {
					t.Errorf("key %s took %v: %v", key, took, err)
				}
			})
		}
		calls.Wait()
		require.Positive(t, tr.count("/batch"))
	})
}
