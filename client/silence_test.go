package client

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const threeNodes = "http://a:1,http://b:1,http://c:1"

// frozenUntil makes node b silent until the given time, and leaves all else to respond.
func frozenUntil(thaw time.Duration, respond func(request) reply) func(request) reply {
	return func(q request) reply {
		if q.node == "b:1" && q.at < thaw {
			return reply{status: 503, after: time.Hour}
		}
		return respond(q)
	}
}

// countCalls counts the requests to a node, except for probes.
func countCalls(tr *transport, node string) (n int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, q := range tr.requests {
		if q.node == node && q.path != "/healthz" {
			n++
		}
	}
	return n
}

// A silent node delays one call, which then goes elsewhere. It gets no other until it responds.
func TestSilentNodeIsLeft(t *testing.T) {
	respond := frozenUntil(time.Minute, statuses(204))
	virtual(t, threeNodes, Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
		for range 50 {
			require.NoError(t, c.Ack(t.Context(), "t", "h"))
			time.Sleep(time.Second)
		}
		require.Less(t, time.Since(epoch), 53*time.Second)
		require.Equal(t, 1, countCalls(tr, "b:1"))

		for range 20 {
			require.NoError(t, c.Ack(t.Context(), "t", "h"))
			time.Sleep(time.Second)
		}
		require.Greater(t, countCalls(tr, "b:1"), 1)
	})
}

func TestShortDeadlinesRevealASilentNode(t *testing.T) {
	respond := frozenUntil(time.Hour, statuses(204))
	virtual(t, threeNodes, Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
		for range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), overdueAfter/5)
			_ = c.Ack(ctx, "t", "h")
			cancel()
			time.Sleep(time.Second)
		}
		require.Equal(t, 1, countCalls(tr, "b:1"))
	})
}

func TestAbandonedAttemptKeepsTheBreaker(t *testing.T) {
	var n node
	for range breakerFailures {
		n.record(&Error{Status: 502})
		n.record(&Error{Cause: context.DeadlineExceeded, abandoned: true})
	}
	require.False(t, n.usable(time.Now().UnixNano()))
}

// A repeated produce can store its message twice, so slowness alone must not cause one.
func TestSlowRequestIsNotRepeated(t *testing.T) {
	for name, test := range map[string]struct {
		attempts int
		probe    time.Duration
	}{
		"the node responds to probes": {attempts: 4, probe: 0},
		"retries are disabled":        {attempts: 1, probe: time.Hour},
	} {
		respond := func(q request) reply {
			if q.path == "/healthz" {
				return reply{status: 200, after: test.probe}
			}
			return reply{status: 202, after: 20 * time.Second}
		}
		o := Options{Attempts: test.attempts}
		virtual(t, threeNodes, o, respond, func(t *testing.T, c *Client, tr *transport) {
			require.NoError(t, c.Produce(t.Context(), Outgoing{Topic: "t", Payload: []byte("x")}), name)
			require.Equal(t, 1, tr.count("/produce"), name)
		})
	}
}

// When a partition's owner is frozen, the other nodes fail the requests for it. That opens their
// breakers, but they remain the better choice.
func TestFailingNodesArePreferredToASilentOne(t *testing.T) {
	respond := frozenUntil(time.Hour, statuses(502))
	virtual(t, threeNodes, Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
		for range 30 {
			require.ErrorIs(t, c.Ack(t.Context(), "t", "h"), ErrServer)
		}
		require.Equal(t, 1, countCalls(tr, "b:1"))
	})
}

// The nodes that forward requests to a silent one are suspected too, until their probes return.
func TestSuspectsArePreferredToASilentNode(t *testing.T) {
	respond := frozenUntil(time.Hour, func(request) reply { return reply{status: 200, after: time.Second} })
	virtual(t, threeNodes, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		<-c.suspect(c.nodes[1]).done
		c.suspect(c.nodes[0])
		c.suspect(c.nodes[2])
		for range c.nodes {
			require.NotSame(t, c.nodes[1], c.pick(nil))
			require.Same(t, c.nodes[2], c.pick(c.nodes[0]))
		}
	})
}

func TestSlowNodesArePreferredToAStoppedOne(t *testing.T) {
	for _, latency := range []time.Duration{1500 * time.Millisecond, 5 * time.Second} {
		respond := func(q request) reply {
			if q.node == "b:1" {
				return reply{err: &net.OpError{Op: "dial", Err: io.EOF}}
			}
			return reply{status: 202, after: latency}
		}
		virtual(t, threeNodes, Options{Attempts: 4}, respond, func(t *testing.T, c *Client, tr *transport) {
			var calls sync.WaitGroup
			for range 100 {
				calls.Go(func() {
					assert.NoError(t, c.Produce(t.Context(), Outgoing{Topic: "t", Payload: []byte("x")}))
				})
				time.Sleep(100 * time.Millisecond)
			}
			calls.Wait()
			require.Equal(t, 100, countCalls(tr, "a:1")+countCalls(tr, "c:1"), "none is stored twice")
		})
	}
}
