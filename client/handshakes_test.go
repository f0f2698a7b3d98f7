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
