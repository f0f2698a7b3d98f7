package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// An idle worker meets nodes that may be restarting, and then complete no handshake.
func TestSlowHandshakeStartsNoOthers(t *testing.T) {
	for name, c := range map[string]struct {
		nodes   string
		downFor time.Duration
	}{
		"one node":        {nodes: "https://a"},
		"three nodes":     {nodes: "https://a,https://b,https://c"},
		"after a restart": {nodes: "https://a", downFor: 6 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				upAt, dialled := time.Now().Add(c.downFor), make(chan string, 100)
				transport := &http.Transport{
					TLSHandshakeTimeout: handshakeTimeout,
					DialContext: func(_ context.Context, _, addr string) (net.Conn, error) {
						if time.Now().Before(upAt) {
							return nil, syscall.ECONNREFUSED
						}
						near, far := net.Pipe()
						go io.Copy(io.Discard, far)
						dialled <- addr
						return near, nil
					},
				}
				client, err := New(c.nodes, Options{HTTP: &http.Client{Transport: transport}})
				require.NoError(t, err)
				ctx, stop := context.WithCancel(t.Context())
				defer time.Sleep(time.Minute) // for the handshakes to time out
				defer stop()
				o := WorkOptions{Report: func(error) {}}
				go client.Work(ctx, "jobs", o, func(context.Context, *Message) error { return nil })

				seen := []string{<-dialled}
				time.Sleep(stuckHandshake - time.Millisecond)
				for len(dialled) > 0 {
					addr := <-dialled
					require.NotContains(t, seen, addr)
					seen = append(seen, addr)
				}
				time.Sleep(stuckHandshake)
				require.NotEmpty(t, dialled, "a stuck handshake holds nothing back")
			})
		})
	}
}

func TestCallWaitsForSlowHandshake(t *testing.T) {
	var count atomic.Int32
	arrived, proceed := make(chan struct{}, 2), make(chan struct{})
	server := httptest.NewUnstartedServer(nil)
	server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		count.Add(1)
		arrived <- struct{}{}
		<-proceed
		return nil, nil
	}}
	server.StartTLS()
	t.Cleanup(server.Close)
	defer close(proceed)
	n := &node{url: url.URL{Scheme: "https", Host: server.Listener.Addr().String()}}
	p := newPool(n, 1, x509.NewCertPool())
	began := time.Now()
	go p.get(t.Context())
	<-arrived
	time.Sleep(slowHandshake)

	ctx, cancel := context.WithTimeout(t.Context(), 2*handshakePoll)
	defer cancel()
	_, err := p.get(ctx)
	if time.Since(began) >= stuckHandshake {
		t.Skip("the machine stalled for so long that a second handshake is allowed")
	}
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.EqualValues(t, 1, count.Load())
}

func TestDroppedHandshakesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const queued, tries = 3 * time.Second, 100
		var h handshakes
		start := time.Now()
		for range tries {
			began := h.begin()
			time.Sleep(queued)
			h.end(began, &net.OpError{Op: "remote error"})
			h.awaitSlow(t.Context())
		}
		require.Greater(t, time.Since(start), tries*(queued+maxHandshakeBackoff/4))

		began := h.begin()
		time.Sleep(stuckHandshake)
		require.True(t, h.areSlow(), "the node is known to be overloaded, not silent")
		h.end(began, nil)
		h.end(h.begin(), nil)
		require.False(t, h.isCongested())
	})
}

// Further fetches are a remedy for a silent node. They must not add to the load of a slow one.
func TestIdleWorkerSparesASlowServer(t *testing.T) {
	const late, polls = 2 * time.Second, 30
	q := newFakeQueue()
	slow := func(r request) reply {
		a := q.respond(r)
		a.after = late
		return a
	}
	virtual(t, oneNode, Options{}, slow, func(t *testing.T, c *Client, tr *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, taking(0))
		time.Sleep(polls * (defaultWait + late))
		stop()
		require.LessOrEqual(t, tr.count("/consume"), polls+maxFetches)
	})
}
