package client

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/frames"
)

// mixingNode gives each message of a mixed batch the result that its topic's name asks for.
func mixingNode(q request) reply {
	switch {
	case strings.Contains(q.path, "slow"):
		return reply{status: 202, after: time.Second}
	case q.path != mixedPath:
		return reply{status: 202, after: tick}
	}
	var results []string
	for body := []byte(q.body); len(body) > 0; {
		var fields []byte
		fields, _, body, _ = frames.Cut(body)
		switch string(fields) {
		case `{"topic":"slow"}`:
			results = append(results, `{"status":412,"outcome":"no_effect"}`)
		case `{"topic":"failing"}`:
			results = append(results, `{"status":500,"outcome":"unknown"}`)
		default:
			results = append(results, `{"status":202}`)
		}
	}
	return reply{status: 200, body: `{"results":[` + strings.Join(results, ",") + `]}`, after: tick}
}

// produceToEach produces to the topics concurrently. The results count time from its start.
func produceToEach(t *testing.T, c *Client, topics ...string) (results []result) {
	began := time.Since(epoch)
	var calls []<-chan result
	for _, topic := range topics {
		m := Outgoing{Topic: topic, Payload: []byte("x")}
		calls = append(calls, launch(func() error { return c.Produce(t.Context(), m) }))
	}
	for _, call := range calls {
		r := <-call
		results = append(results, result{r.err, r.at - began})
	}
	time.Sleep(maxHold)
	return results
}

// API-18
func TestMixedProduces(t *testing.T) {
	virtual(t, oneNode, Options{Attempts: 1}, mixingNode, func(t *testing.T, c *Client, tr *transport) {
		produceToEach(t, c, "a", "a")
		require.Zero(t, tr.count(mixedPath))
		produceToEach(t, c, "a", "b")
		require.Equal(t, 1, tr.count(mixedPath), "the probe")

		r := produceToEach(t, c, "a", "slow", "failing", "b")
		require.Equal(t, 3, tr.count(mixedPath))
		require.Equal(t, result{nil, 2*tick + time.Second}, r[1])
		require.ErrorIs(t, r[2].err, ErrServer)
		require.False(t, asError(r[2].err).NotDone())
		require.Equal(t, result{nil, 2 * tick}, r[3])
		require.Equal(t, []result{{nil, time.Second}, {nil, tick}}, produceToEach(t, c, "slow", "a"))

		m := Outgoing{Topic: "a", Payload: []byte("x"), ID: "i", NoDedup: true, Delay: time.Second}
		require.NoError(t, c.Produce(t.Context(), m))
		last := tr.requests[len(tr.requests)-1]
		require.Contains(t, last.body, `{"topic":"a","id":"i","delay_ms":1000}`)
		require.Equal(t, noDedupQuery, last.query)
	})
}

// API-18
func TestMixedFallback(t *testing.T) {
	older := reply{status: 404, header: http.Header{"X-Narad-Outcome": {"no_effect"}}}
	for _, test := range []struct {
		refusal     reply
		probePasses bool // it reaches a newer node behind the same balancer
		tries       int
	}{
		{older, false, 1},
		{older, true, 2},
		{reply{status: 403, body: "<html>", foreign: true}, false, 1},
		{reply{status: 200, body: "{}", foreign: true}, false, 1},
	} {
		respond := func(q request) reply {
			if q.path == mixedPath && (q.body != "" || !test.probePasses) {
				return test.refusal
			}
			return mixingNode(q)
		}
		virtual(t, oneNode, Options{Attempts: 1}, respond, func(t *testing.T, c *Client, tr *transport) {
			for range 3 {
				require.Equal(t, []result{{nil, tick}, {nil, tick}}, produceToEach(t, c, "a", "b"))
			}
			require.Equal(t, 6, tr.count("/topics/"))
			require.Equal(t, test.tries, tr.count(mixedPath))
		})
	}
}
