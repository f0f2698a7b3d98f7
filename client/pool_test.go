package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRetryTakesOverAnAbandonedHandshake(t *testing.T) {
	ctx, abandon := context.WithCancel(t.Context())
	busy, proceed := context.WithCancel(t.Context())
	var handshakes atomic.Int32
	server := httptest.NewUnstartedServer(nil)
	server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		handshakes.Add(1)
		abandon()
		<-busy.Done()
		return nil, nil
	}}
	server.StartTLS()
	t.Cleanup(server.Close)
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	p := newPool(&node{url: url.URL{Scheme: "https", Host: server.Listener.Addr().String()}}, 1, roots)

	_, err := p.get(ctx)
	require.ErrorIs(t, err, context.Canceled)
	proceed()
	c, err := p.get(t.Context())
	require.NoError(t, err)
	c.close()
	require.EqualValues(t, 1, handshakes.Load())
}

// lateContext is a context whose timer fires some time after its deadline, as on a busy machine.
type lateContext struct {
	context.Context
	deadline time.Time
}

func (c lateContext) Deadline() (time.Time, bool) { return c.deadline, true }

// A dial that the caller's deadline ends must not look like a failure of the node.
func TestDialEndsWithItsContext(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()

	timer, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	ctx := lateContext{timer, time.Now()}
	_, err = (&pool{address: listener.Addr().String()}).dial(ctx)
	require.Error(t, err)
	require.True(t, noResponse(ctx, ctx, err).abandoned, "%v", err)
}
