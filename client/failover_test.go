package client

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// balancer accepts produces. After a failover, a connection from before it is dead once it is used.
type balancer struct {
	url       string
	failovers atomic.Int32
	dialled   atomic.Int32
	together  sync.WaitGroup // each response waits for it
}

func newBalancer(t *testing.T, dead http.HandlerFunc) *balancer {
	type bornKey struct{}
	b := new(balancer)
	web := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch failovers := b.failovers.Load(); {
		case r.Context().Value(bornKey{}) != failovers:
			dead(w, r)
			return
		case r.URL.Query().Has("key"):
			b.together.Done()
			b.together.Wait()
		}
		w.WriteHeader(http.StatusAccepted)
	}))
	web.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		b.dialled.Add(1)
		return context.WithValue(ctx, bornKey{}, b.failovers.Load())
	}
	web.Start()
	t.Cleanup(web.Close)
	b.url = web.URL
	return b
}

// fillPool leaves c with n idle connections.
func (b *balancer) fillPool(t *testing.T, c *Client, n int) {
	b.together.Add(n)
	var calls sync.WaitGroup
	for range n {
		m := Outgoing{Topic: "t", Key: []byte("k"), Payload: make([]byte, 2*maxItemBytes)}
		calls.Go(func() { assert.NoError(t, c.Produce(t.Context(), m)) })
	}
	calls.Wait()
}

func ignore(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the client leaves
	<-r.Context().Done()
}

func eachTransport(t *testing.T, o Options, test func(*testing.T, Options)) {
	t.Run("default", func(t *testing.T) { test(t, o) })
	t.Run("net/http", func(t *testing.T) {
		o.HTTP = newHTTPClient(256, nil)
		test(t, o)
	})
}

// After a balancer's failover every pooled connection is dead, and each attempt would take another.
func TestRetryAfterAFailoverDials(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	for name, dead := range map[string]http.HandlerFunc{"reset": hangUp, "silent": ignore} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := Options{Attempts: 2, Timeout: 3 * time.Second, Backoff: time.Millisecond}
			eachTransport(t, o, func(t *testing.T, o Options) {
				b := newBalancer(t, dead)
				c, err := New(b.url, o)
				require.NoError(t, err)
				defer c.Close()
				b.fillPool(t, c, 10)
				b.failovers.Add(1)
				for range 10 {
					require.NoError(t, c.Produce(t.Context(), hello))
				}
			})
		})
	}
}

// While one request waits on a silent connection, the others of its age are closed.
func TestOverdueRequestClosesIdleConnections(t *testing.T) {
	b := newBalancer(t, ignore)
	c, p := sockets(t, b.url)
	b.fillPool(t, c, 3)
	oldest := p.idle[0]
	b.failovers.Add(1)
	go c.Consume(t.Context(), "t", ConsumeOptions{})
	_, err := oldest.tcp.Read(make([]byte, 1))
	require.ErrorIs(t, err, net.ErrClosed)
	require.NoError(t, c.Produce(t.Context(), hello))
}

func TestBusyClientDialsAgain(t *testing.T) {
	eachTransport(t, Options{Attempts: 1}, func(t *testing.T, o Options) {
		b := newBalancer(t, hangUp)
		c, err := New(b.url, o)
		require.NoError(t, err)
		defer c.Close()
		produceThrice := func() {
			for range 3 {
				require.NoError(t, c.Produce(t.Context(), hello))
			}
		}
		produceThrice()
		require.EqualValues(t, 1, b.dialled.Load())

		switch tr := c.transport.(type) {
		case *fastTransport:
			tr.pools[poolKey{c.nodes[0], true}].idle[0].dialled = time.Now().Add(-maxConnAge)
		case *stdTransport:
			for conn := range tr.firstUse {
				tr.firstUse[conn] = time.Now().Add(-maxConnAge)
			}
		}
		produceThrice()
		require.EqualValues(t, 2, b.dialled.Load())
	})
}

// While a partition's owner is down, the last attempt may go to it, and only the others say why.
func TestErrorKeepsAnEarlierResponse(t *testing.T) {
	var responded atomic.Bool
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if responded.Swap(true) {
			hangUp(w, r)
			return
		}
		http.Error(w, "the owner is down", http.StatusServiceUnavailable)
	}))
	defer web.Close()
	c, err := New(web.URL, Options{Attempts: 3, Backoff: time.Millisecond})
	require.NoError(t, err)
	defer c.Close()

	err = c.Produce(t.Context(), Outgoing{Topic: "t", Key: []byte("k"), Payload: []byte("1")})
	require.ErrorIs(t, err, ErrNoResponse)
	require.ErrorContains(t, err, "the owner is down")
}
