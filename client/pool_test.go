package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"testing"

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
