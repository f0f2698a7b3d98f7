package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const oneNode = "http://a:1"

// A retry's response can show that the first attempt succeeded even though its response was lost.
// (FAIL-05, FAIL-06, Q-40)
func TestAckRetry(t *testing.T) {
	for _, c := range []struct {
		name  string
		codes []int
		want  error
	}{
		{"applied, response lost", []int{0, 410}, nil},
		{"landed behind a proxy", []int{502, 410}, nil},
		{"landed, the gateway gave up", []int{504, 410}, nil},
		{"not applied, then gone", []int{503, 410}, ErrLeaseLost},
		{"not applied after an unknown outcome", []int{502, 503, 410}, nil},
		{"gone at once", []int{410}, ErrLeaseLost},
		{"too many, then gone", []int{429, 410}, ErrLeaseLost},
		{"unknown, then another refusal", []int{502, 404}, ErrNotFound},
		{"unknown to the end", []int{502}, ErrServer},
	} {
		t.Run(c.name, func(t *testing.T) {
			for verb, op := range map[string]func(*Client) error{
				"ack":   func(k *Client) error { return k.Ack(context.Background(), "t", "0:0:1") },
				"nack":  func(k *Client) error { return k.Nack(context.Background(), "t", "0:0:1") },
				"batch": func(k *Client) error { return k.Settle(context.Background(), "t", VerbAck, []string{"0:0:1"})[0] },
			} {
				virtual(t, oneNode, Options{}, statuses(c.codes...), func(t *testing.T, k *Client, _ *transport) {
					require.ErrorIs(t, op(k), c.want, verb)
				})
			}
		})
	}
	virtual(t, oneNode, Options{}, statuses(0, 410), func(t *testing.T, c *Client, _ *transport) {
		require.ErrorIs(t, c.Extend(t.Context(), "t", "0:0:1"), ErrLeaseLost, "an applied extend keeps the lease alive")
	})
	virtual(t, oneNode, Options{}, statuses(0, 404), func(t *testing.T, c *Client, _ *transport) {
		require.NoError(t, c.DeleteTopic(t.Context(), "t"))
	})
	virtual(t, oneNode, Options{}, statuses(404), func(t *testing.T, c *Client, _ *transport) {
		require.ErrorIs(t, c.DeleteTopic(t.Context(), "t"), ErrNotFound)
	})
}

// The usual attempts take less than a second, and an ack that is given up blocks an ordered key for
// the rest of its lease.
func TestAckInTrackedTopicOutlastsARestart(t *testing.T) {
	downFor := func(outage time.Duration, deliveryCount int) func(request) reply {
		return func(q request) reply {
			switch {
			case q.method == http.MethodGet:
				const body = `{"messages":[{"topic":"t","receipt_handle":"h","delivery_count":%d}]}`
				return reply{status: 200, body: fmt.Sprintf(body, deliveryCount)}
			case q.at < outage:
				return reply{status: 502}
			}
			return reply{status: 410} // an earlier attempt has got through
		}
	}
	for _, ack := range []func(*Client) error{
		func(c *Client) error { return c.Ack(context.Background(), "t", "h") },
		func(c *Client) error { return c.Settle(context.Background(), "t", VerbAck, []string{"h"})[0] },
	} {
		for name, c := range map[string]struct {
			options Options
			server  func(request) reply
			want    error
			within  time.Duration // for three acks
		}{
			"restart":        {Options{}, downFor(8*time.Second, 1), nil, 12 * time.Second},
			"dead node":      {Options{}, downFor(time.Hour, 1), ErrServer, 15 * time.Second},
			"plain topic":    {Options{}, downFor(time.Hour, 0), ErrServer, 3 * time.Second},
			"fixed attempts": {Options{Attempts: 4}, downFor(time.Hour, 1), ErrServer, 3 * time.Second},
		} {
			virtual(t, oneNode, c.options, c.server, func(t *testing.T, k *Client, _ *transport) {
				_, err := k.ConsumeBatch(t.Context(), "t", ConsumeOptions{})
				require.NoError(t, err)
				began := time.Now()
				require.ErrorIs(t, ack(k), c.want, name)
				_, _ = ack(k), ack(k)
				require.Less(t, time.Since(began), c.within, name)
			})
		}
	}
}

// A balancer may keep routing to a stopped node, and a partition may be between two leaders.
func TestCallsOutlastARestart(t *testing.T) {
	for _, failure := range []reply{{err: io.EOF}, {status: 421}, {status: 502, foreign: true}, {status: 503}} {
		respond := func(q request) reply {
			if q.at < 9*time.Second || q.at >= time.Minute {
				return failure
			}
			return reply{status: 202}
		}
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			m := Outgoing{Topic: "t", Payload: []byte("x")}
			require.NoError(t, c.Produce(t.Context(), m))
			time.Sleep(time.Minute)
			began := time.Now()
			require.Error(t, c.Produce(t.Context(), m))
			require.Less(t, time.Since(began), 11*time.Second)
		})
	}
}

// With two nodes, a plain round-robin would send every consume to one and every ack to the other.
func TestWorkerLoopConsumesAtEveryNode(t *testing.T) {
	virtual(t, "http://a:1,http://b:1", Options{}, statuses(204), func(t *testing.T, c *Client, tr *transport) {
		asked := map[string]bool{}
		for range 50 {
			_, _ = c.Consume(t.Context(), "t", ConsumeOptions{})
			asked[tr.requests[len(tr.requests)-1].node] = true
			require.NoError(t, c.Ack(t.Context(), "t", "0:0:1"))
		}
		require.Len(t, asked, 2)
	})
}

// Backoff is randomized, with an upper bound that doubles on each retry.
func TestBackoff(t *testing.T) {
	longest := map[int]time.Duration{}
	for range 200 {
		virtual(t, oneNode, Options{}, statuses(500), func(t *testing.T, c *Client, tr *transport) {
			require.ErrorIs(t, c.Produce(t.Context(), Outgoing{Topic: "t", Payload: []byte("x")}), ErrServer)
			require.Len(t, tr.requests, 4)
			for i := 1; i < 4; i++ {
				backoff := tr.requests[i].at - tr.requests[i-1].at
				require.Less(t, backoff, 100*time.Millisecond<<(i-1))
				longest[i] = max(longest[i], backoff)
			}
		})
	}
	require.Greater(t, longest[1], 80*time.Millisecond)
	require.Greater(t, longest[3], 320*time.Millisecond)
}

func TestRetryAfterExtendsBackoff(t *testing.T) {
	virtual(t, oneNode, Options{Attempts: 2}, func(request) reply {
		return reply{status: 503, header: http.Header{"Retry-After": {"7"}}}
	}, func(t *testing.T, c *Client, tr *transport) {
		require.ErrorIs(t, c.Ack(t.Context(), "t", "0:0:1"), ErrUnavailable)
		require.Equal(t, 7*time.Second, tr.requests[1].at)
	})
}

// An attempt with no response times out and is retried. A long poll's wait extends the timeout.
func TestTimeout(t *testing.T) {
	hang := func(request) reply { return reply{status: 204, after: time.Hour} }
	virtual(t, oneNode, Options{Attempts: 2, Timeout: 3 * time.Second}, hang, func(t *testing.T, c *Client, tr *transport) {
		require.ErrorIs(t, c.Ack(t.Context(), "t", "0:0:1"), ErrNoResponse)
		require.InDelta(t, 3.05, tr.requests[1].at.Seconds(), 0.06)
		_, err := c.Consume(t.Context(), "t", ConsumeOptions{Wait: 10 * time.Second})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.InDelta(t, 13.05, (tr.requests[3].at - tr.requests[2].at).Seconds(), 0.06)
	})
}

// A retry would get 404 and report success before all nodes have seen the delete.
func TestDeleteWaitsForDeadNode(t *testing.T) {
	slow := func(request) reply { return reply{status: 204, after: 35 * time.Second} }
	virtual(t, oneNode, Options{Attempts: 1}, slow, func(t *testing.T, c *Client, _ *transport) {
		require.NoError(t, c.DeleteTopic(t.Context(), "t"))
	})
}

// Requests are sent round-robin, and a retry goes to a different node.
func TestNodes(t *testing.T) {
	down := func(q request) reply {
		if q.node == "b:1" {
			return reply{err: &net.OpError{Op: "dial", Err: io.EOF}}
		}
		return reply{status: 204}
	}
	virtual(t, "http://a:1, http://b:1,http://c:1/base", Options{}, down, func(t *testing.T, c *Client, tr *transport) {
		for range 60 {
			require.NoError(t, c.Ack(t.Context(), "t", "0:0:1"))
		}
		by := map[string]int{}
		for i, r := range tr.requests {
			by[r.node]++
			if r.node == "b:1" {
				require.NotEqual(t, "b:1", tr.requests[i+1].node)
			}
			if r.node == "c:1" {
				require.Equal(t, "/base/v1/topics/t/ack", r.path)
			}
		}
		require.InDelta(t, breakerFailures, by["b:1"], 1, "it is left alone once it failed five times in a row")
		require.Greater(t, by["a:1"], 20)
		require.Greater(t, by["c:1"], 20)

		// After the cooldown one request probes the node. If it fails, the breaker opens again.
		before := by["b:1"]
		time.Sleep(breakerCooldown)
		for range 30 {
			require.NoError(t, c.Ack(t.Context(), "t", "0:0:1"))
		}
		require.Equal(t, before+1, countNode(tr, "b:1"))
	})
}

func countNode(tr *transport, node string) (n int) {
	for _, r := range tr.requests {
		if r.node == node {
			n++
		}
	}
	return n
}

// A recovered node rejoins the rotation. Errors caused by the request do not count against the
// node.
func TestBreakerCloses(t *testing.T) {
	code := 502
	virtual(t, "http://a:1,http://b:1", Options{Attempts: 1}, func(q request) reply {
		if q.node == "b:1" {
			return reply{status: code}
		}
		return reply{status: 204}
	}, func(t *testing.T, c *Client, tr *transport) {
		for range 20 {
			c.Ack(t.Context(), "t", "0:0:1")
		}
		require.Equal(t, breakerFailures, countNode(tr, "b:1"))
		code = 410
		time.Sleep(breakerCooldown)
		for range 20 {
			c.Ack(t.Context(), "t", "0:0:1")
		}
		require.Greater(t, countNode(tr, "b:1"), breakerFailures+8)
	})
}

// The client still sends every request if there is only one node or all nodes are failing.
func TestAllBreakersOpen(t *testing.T) {
	for _, nodes := range []string{oneNode, "http://a:1,http://b:1"} {
		virtual(t, nodes, Options{Attempts: 1}, statuses(0), func(t *testing.T, c *Client, tr *transport) {
			for range 40 {
				require.ErrorIs(t, c.Ack(t.Context(), "t", "0:0:1"), ErrNoResponse)
			}
			require.Len(t, tr.requests, 40)
		})
	}
}

func TestNotDone(t *testing.T) {
	for _, c := range []struct {
		err  Error
		want bool
	}{
		{Error{Unsent: true}, true},
		{Error{Cause: io.EOF}, false},
		{Error{Status: 400}, true},
		{Error{Status: 409}, true},
		{Error{Status: 429}, true},
		{Error{Status: 499}, false},
		{Error{Status: 500}, false},
		{Error{Status: 502}, false},
		{Error{Status: 503}, false},
		{Error{Status: 503, outcome: "no_effect"}, true},
		{Error{Status: 503, outcome: "no_effect", uncertain: true}, false},
		{Error{Status: 409, outcome: "unknown"}, false},
		{Error{Status: 503, outcome: "from a later release"}, false},
	} {
		require.Equal(t, c.want, c.err.NotDone(), "%+v", c.err)
	}
}

// Every request carries the credentials and the client's name. No error reveals the password.
func TestCredentials(t *testing.T) {
	virtual(t, oneNode, Options{Username: "me", Password: "secret:1"}, statuses(204), func(t *testing.T, c *Client, tr *transport) {
		require.NoError(t, c.Ack(t.Context(), "t", "0:0:1"))
		r := http.Request{Header: tr.requests[0].header}
		user, password, ok := r.BasicAuth()
		require.True(t, ok)
		require.Equal(t, "me/secret:1", user+"/"+password)
		require.Equal(t, "narad-go", tr.requests[0].header.Get("X-Narad-Client"))
	})
	for _, bad := range []Options{{Username: "a:b"}, {Name: "a\nb"}, {Attempts: -1}} {
		_, err := New(oneNode, bad)
		require.Error(t, err)
	}
	for _, bad := range []string{"http://me:secret@host:1", "http://%zz:secret", "http://a:1,", "http://a:1,http://me:secret@b"} {
		_, err := New(bad, Options{})
		require.Error(t, err, bad)
		require.NotContains(t, err.Error(), "secret")
	}
}

func TestResponseIsBounded(t *testing.T) {
	f := newFake(t, Options{}, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", fmt.Sprint(maxResponseBytes+1))
		w.Write([]byte("x"))
	})
	_, err := f.client.Consume(t.Context(), "t", ConsumeOptions{})
	require.ErrorIs(t, err, errTooLong)

	f = newFake(t, Options{}, func(w http.ResponseWriter, _ *http.Request) {
		chunk := make([]byte, 1<<20)
		for range maxResponseBytes>>20 + 1 {
			w.Write(chunk)
		}
	})
	_, err = f.client.Consume(t.Context(), "t", ConsumeOptions{})
	require.ErrorIs(t, err, errTooLong)
}

func TestReplay(t *testing.T) {
	virtual(t, oneNode, Options{}, statuses(204, 410, 400), func(t *testing.T, c *Client, tr *transport) {
		_, err := c.Replay(t.Context(), "t", 2, 17)
		require.ErrorIs(t, err, ErrEmpty)
		require.Equal(t, "partition=2&offset=17", tr.requests[0].query)
		_, err = c.Replay(t.Context(), "t", 2, 17)
		require.ErrorIs(t, err, ErrOffsetGone)
		require.False(t, errors.Is(err, ErrLeaseLost))
		_, err = c.Replay(t.Context(), "t", 2, -1)
		require.ErrorIs(t, err, ErrBadRequest)
	})
}

// The user, schema and topic update methods use the right routes and bodies.
func TestRoutes(t *testing.T) {
	for _, c := range []struct {
		want, body string
		status     int
		op         func(*Client) error
	}{
		{"PATCH /v1/topics/t", `{"retention_ms":0,"partitions":5}`, 200, func(c *Client) error {
			_, err := c.PatchTopic(context.Background(), "t", TopicPatch{RetentionMs: new(int64(0)), Partitions: new(5)})
			return err
		}},
		{"DELETE /v1/topics/t", "", 204, func(c *Client) error { return c.DeleteTopic(context.Background(), "t") }},
		{"GET /v1/topics/t/schema", "", 200, func(c *Client) error { _, err := c.Schemas(context.Background(), "t"); return err }},
		{"GET /v1/topics/t/children", "", 200, func(c *Client) error { _, err := c.Children(context.Background(), "t"); return err }},
		{"POST /v1/users", `{"username":"u","password":"p","grants":[{"action":"produce","patterns":["a*"]}]}`, 201, func(c *Client) error {
			_, err := c.CreateUser(context.Background(), "u", "p", []Grant{{"produce", []string{"a*"}}})
			return err
		}},
		{"GET /v1/users/u", "", 200, func(c *Client) error { _, err := c.User(context.Background(), "u"); return err }},
		{"DELETE /v1/users/u", "", 204, func(c *Client) error { return c.DeleteUser(context.Background(), "u") }},
		{"PUT /v1/users/u/grants", `{"grants":[]}`, 200, func(c *Client) error { _, err := c.SetGrants(context.Background(), "u", nil); return err }},
		{"PUT /v1/users/u/password", `{"new_password":"n","current_password":"o"}`, 204, func(c *Client) error {
			return c.SetPassword(context.Background(), "u", "n", "o")
		}},
		{"POST /v1/x", `{"a":1}`, 202, func(c *Client) error {
			return c.Call(context.Background(), http.MethodPost, "/v1/x", nil, map[string]int{"a": 1}, nil)
		}},
	} {
		virtual(t, oneNode, Options{}, func(request) reply { return reply{status: c.status, body: `{"name":"t"}`} }, func(t *testing.T, k *Client, tr *transport) {
			require.NoError(t, c.op(k), c.want)
			require.Equal(t, []string{c.want}, tr.paths())
			require.Equal(t, c.body, tr.requests[0].body)
		})
	}
	virtual(t, oneNode, Options{}, func(request) reply {
		return reply{status: 200, body: `[{"username":"a"},{"username":"b","root":true}]`}
	}, func(t *testing.T, c *Client, _ *transport) {
		users, err := c.Users(t.Context())
		require.NoError(t, err)
		require.Equal(t, []User{{Name: "a"}, {Name: "b", Root: true}}, users)
	})
}

// Only consecutive failures open the breaker.
func TestBreakerCountsConsecutiveFailures(t *testing.T) {
	tries := 0
	virtual(t, "http://a:1,http://b:1", Options{Attempts: 1}, func(q request) reply {
		if q.node == "a:1" {
			return reply{status: 204}
		}
		if tries++; tries%breakerFailures == 0 {
			return reply{status: 204}
		}
		return reply{status: 502}
	}, func(t *testing.T, c *Client, tr *transport) {
		for range 40 {
			c.Ack(t.Context(), "t", "0:0:1")
		}
		require.Equal(t, 20, countNode(tr, "b:1"))
	})
}

// A retry goes to a different node even if round-robin would pick the same one.
func TestRetryUsesAnotherNode(t *testing.T) {
	var c *Client
	virtual(t, "http://a:1,http://b:1", Options{}, func(q request) reply {
		if q.node == "b:1" {
			c.turn.Add(1) // as a concurrent request would
			return reply{status: 502}
		}
		return reply{status: 204}
	}, func(t *testing.T, k *Client, tr *transport) {
		c = k
		for range 8 {
			before := len(tr.requests)
			require.NoError(t, c.Ack(t.Context(), "t", "0:0:1"))
			require.LessOrEqual(t, len(tr.requests)-before, 2)
		}
		require.Positive(t, countNode(tr, "b:1"))
	})
}

// After the cooldown one request probes the node. Others avoid it until the probe succeeds.
func TestBreakerAllowsOneProbe(t *testing.T) {
	virtual(t, "http://a:1,http://b:1", Options{Attempts: 1}, func(q request) reply {
		if q.node == "b:1" {
			return reply{status: 502, after: 10 * time.Millisecond}
		}
		return reply{status: 204, after: 10 * time.Millisecond}
	}, func(t *testing.T, c *Client, tr *transport) {
		for range 20 {
			c.Ack(t.Context(), "t", "0:0:1")
		}
		before := countNode(tr, "b:1")
		time.Sleep(breakerCooldown)
		var all sync.WaitGroup
		for range 30 {
			all.Go(func() { c.Ack(context.Background(), "t", "0:0:1") })
		}
		all.Wait()
		require.Equal(t, before+1, countNode(tr, "b:1"))
	})
}

// A rejected retry says nothing about an earlier attempt whose response was lost.
func TestNotDoneCoversEveryAttempt(t *testing.T) {
	for _, c := range []struct {
		codes []int
		want  bool
	}{{[]int{429, 429, 404}, true}, {[]int{0, 429}, false}, {[]int{429, 500, 429, 404}, false}} {
		virtual(t, oneNode, Options{}, statuses(c.codes...), func(t *testing.T, cl *Client, _ *transport) {
			err := cl.Produce(t.Context(), Outgoing{Topic: "t", Payload: []byte("x")})
			require.Equal(t, c.want, asError(err).NotDone(), "produce: %v", c.codes)
		})
		virtual(t, oneNode, Options{}, statuses(c.codes...), func(t *testing.T, cl *Client, _ *transport) {
			err := cl.Settle(t.Context(), "t", VerbAck, []string{"h"})[0]
			require.Equal(t, c.want, asError(err).NotDone(), "settle: %v", c.codes)
		})
	}
}

// An attempt that may have purged the topic is the last. One that was refused is retried.
func TestPurgeIsNotRepeated(t *testing.T) {
	purged := text(200, `{"name":"t","id":"new"}`)
	for _, first := range []func(http.ResponseWriter, *http.Request){hangUp, status(502), status(503)} {
		f := newFake(t, Options{}, first, purged)
		_, err := f.client.PurgeTopic(t.Context(), "t", PurgeOptions{})
		require.False(t, asError(err).NotDone())
		require.EqualValues(t, 1, f.calls.Load())
	}
	f := newFake(t, Options{}, status(429), purged)
	topic, err := f.client.PurgeTopic(t.Context(), "t", PurgeOptions{Abandon: true})
	require.NoError(t, err)
	require.Equal(t, "new", topic.ID)
	require.Equal(t, "/v1/topics/t/purge?force=true", f.last.URL.RequestURI())
}

// A query asks each frozen node once, even if there are more of them than attempts.
func TestQueryTimeout(t *testing.T) {
	const frozen = "http://a,http://b,http://c,http://d,http://e"
	respond := func(q request) reply {
		if q.node == "live" {
			return reply{status: 200, body: "{}"}
		}
		return reply{status: 200, body: "{}", after: time.Hour}
	}
	o := Options{QueryTimeout: time.Second, Backoff: time.Nanosecond}
	virtual(t, frozen, o, respond, func(t *testing.T, c *Client, tr *transport) {
		_, err := c.Topic(t.Context(), "t")
		require.ErrorIs(t, err, ErrNoResponse)
		require.ErrorContains(t, err, "was silent for 1s")
		require.Len(t, tr.paths(), 5)
		require.Equal(t, 5*time.Second, time.Since(epoch).Round(time.Second))
	})
	virtual(t, "http://live,"+frozen, o, respond, func(t *testing.T, c *Client, tr *transport) {
		require.NoError(t, c.Call(t.Context(), http.MethodGet, "/v1/cluster/members", nil, nil, nil))
		require.Len(t, tr.paths(), 6)
	})
}

// In a rolling restart, a call can meet the node that is starting and then the one that is stopping.
func TestProduceTriesOtherNodesBeforeRetryAfter(t *testing.T) {
	for status, waits := range map[int]bool{503: false, 429: true} {
		respond := func(q request) reply {
			if q.node == "c" {
				return reply{status: 202}
			}
			return reply{status: status, header: http.Header{"Retry-After": {"1"}}}
		}
		virtual(t, "http://a,http://b,http://c", Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
			for range 3 {
				require.NoError(t, c.Produce(t.Context(), Outgoing{Topic: "t", Payload: []byte("x")}))
			}
			require.Greater(t, len(tr.requests), 4, "too few were refused")
			require.Equal(t, waits, time.Since(epoch) >= time.Second, "status %d", status)
		})
	}
}
