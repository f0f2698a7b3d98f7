// Package https is the transport for package remote. It requires TLS 1.2 or later, follows no
// redirects and uses no proxy. It connects only to destinations that the operator's [Policy]
// allows.
//
// This package is not a stable API.
package https

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"narad/cluster/remote"
	"narad/internal/metastore"
	"narad/internal/phrase"
)

const (
	maxResponseBytes = 4 << 20 // enough for a topic with its schema and all partitions
	maxPEMBytes      = 64 << 10
	maxCertificates  = 16
	connectTimeout   = 10 * time.Second
)

// Connect implements [remote.Connector].
func (p Policy) Connect(r *metastore.Remote) (remote.Conn, error) {
	if err := p.checkURL(r.URL); err != nil {
		return nil, err
	}
	roots, err := authorities(r.CAPEM)
	if err != nil {
		return nil, err
	}
	return &conn{
		base: strings.TrimRight(r.URL, "/"), limits: r.Limits, since: time.Now(),
		pool: &http.Transport{
			DialContext: p.dial,
			TLSClientConfig: &tls.Config{
				RootCAs: roots, MinVersion: tls.VersionTLS12,
				CurvePreferences: []tls.CurveID{tls.X25519MLKEM768, tls.X25519, tls.CurveP256},
			},
			TLSHandshakeTimeout: connectTimeout, IdleConnTimeout: millis(r.Limits.IdleConnTimeoutMs),
			MaxIdleConnsPerHost: int(r.Limits.MaxInFlight), MaxResponseHeaderBytes: 64 << 10,
			DisableCompression: true,
		},
	}, nil
}

func millis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

// authorities parses PEM CA certificates. For empty text it returns nil, which selects the system
// roots.
func authorities(text string) (*x509.CertPool, error) {
	if text == "" {
		return nil, nil
	}
	bad := phrase.Errorf("{ca_pem} must contain only 1 to %d certificates and be at most %d bytes",
		maxCertificates, maxPEMBytes)
	if len(text) > maxPEMBytes {
		return nil, bad
	}

	pool := x509.NewCertPool()
	rest := []byte(text)
	for n := 0; n == 0 || len(bytes.TrimSpace(rest)) > 0; n++ {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil || n == maxCertificates {
			return nil, bad
		}
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, bad
		}
		pool.AddCert(certificate)
	}
	return pool, nil
}

// conn holds the connections to one remote.
type conn struct {
	base   string
	limits metastore.RemoteLimits

	mu    sync.Mutex // guards the fields below
	pool  *http.Transport
	since time.Time // when pool was created
}

// currentPool periodically replaces all connections, so that DNS changes take effect.
func (c *conn) currentPool() *http.Transport {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.since) >= millis(c.limits.ConnMaxAgeMs) {
		go c.pool.CloseIdleConnections()
		c.pool = c.pool.Clone()
		c.since = time.Now()
	}
	return c.pool
}

// Close implements [remote.Conn]. It uses a goroutine because sending close_notify may block.
func (c *conn) Close() { go c.currentPool().CloseIdleConnections() }

// Prepare implements [remote.Conn].
func (c *conn) Prepare(q remote.Request) (do func() (remote.Response, error), cancel func()) {
	ctx, cancel := context.WithTimeout(context.Background(), millis(c.limits.RequestTimeoutMs))
	return func() (remote.Response, error) {
		r, err := c.send(ctx, q)
		if err != nil {
			return remote.Response{}, classify(err)
		}
		return r, nil
	}, cancel
}

func (c *conn) send(ctx context.Context, q remote.Request) (r remote.Response, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base+q.Path, bytes.NewReader(q.Body))
	if err != nil {
		return r, err
	}
	request.Header.Set("X-Narad-Client", "narad-remote-child")
	if q.Body != nil {
		request.Method = http.MethodPost
		request.Header.Set("Content-Type", "application/json")
	}
	if q.Zstd {
		request.Header.Set("Content-Encoding", "zstd")
	}
	if q.Username != "" {
		request.SetBasicAuth(q.Username, q.Password)
	}
	resp, err := c.currentPool().RoundTrip(request)
	if err != nil {
		return r, err
	}
	defer resp.Body.Close()
	seconds, _ := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 16)
	r.Status = resp.StatusCode
	r.RetryAfter = time.Duration(seconds) * time.Second
	r.CertNotAfter = resp.TLS.PeerCertificates[0].NotAfter.Unix()
	r.Body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	return r, err
}

// classify describes a request that got no response.
func classify(err error) *remote.Failure {
	f := remote.Failf(remote.Unavailable, "%.200v", err)
	f.TimedOut = errors.Is(err, context.DeadlineExceeded)
	switch {
	case errors.Is(err, errAddress):
		f.Class = remote.DestinationRefused
	case strings.Contains(err.Error(), "tls: "): // most handshake errors are untyped
		f.Class = remote.TLSFailed
	}
	return f
}
