package httpfront

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/certs"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/server/broker"
	"narad/server/internal/admit"
)

// secured is a listener that serves HTTPS. A request for /poll waits until it is released or its
// context ends.
type secured struct {
	t       *testing.T
	broker  *broker.Broker
	addr    string
	config  *tls.Config // for clients
	stop    context.CancelFunc
	stopped chan struct{}

	polling, release, left chan struct{}
}

func serveTLS(t *testing.T, limits broker.Options, headerTimeout time.Duration) *secured {
	ca, dir := testcluster.NewAuthority(), t.TempDir()
	require.NoError(t, ca.Write(dir, ca.Issue(time.Now().Add(time.Hour))))
	files, err := certs.LoadValid(certs.Files{
		Cert: filepath.Join(dir, "tls.crt"), Key: filepath.Join(dir, "tls.key"),
	})
	require.NoError(t, err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := &secured{
		t: t, broker: newBroker(t, limits), addr: ln.Addr().String(), config: ca.ClientConfig(),
		stopped: make(chan struct{}),
		polling: make(chan struct{}), release: make(chan struct{}), left: make(chan struct{}),
	}
	s.broker.Limits().Timeout = time.Hour
	s.broker.Limits().Handshakes.Capacity = 1

	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	go func() {
		defer close(s.stopped)
		o := Options{TLS: files, Loops: 1, HeaderTimeout: headerTimeout, ReadTimeout: time.Hour, Grace: time.Hour}
		o.IsPlain = func(_, path string) bool { return path != "/other" }
		if err := Serve(ctx, s.broker, ln, s, o); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(func() {
		stop()
		<-s.stopped
	})
	return s
}

func (s *secured) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.TLS == nil || !r.TLS.HandshakeComplete || ConnOf(r) == nil {
		w.WriteHeader(http.StatusInternalServerError)
	}
	if r.URL.Path != "/poll" {
		return
	}
	close(s.polling)
	select {
	case <-s.release:
	case <-r.Context().Done():
		close(s.left)
	}
}

func (s *secured) dial() net.Conn {
	c, err := net.Dial("tcp", s.addr)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { c.Close() })
	require.NoError(s.t, c.SetDeadline(time.Now().Add(testcluster.Timeout)))
	return c
}

// get sends a request on a new connection.
func (s *secured) get(path string) *tls.Conn {
	c := tls.Client(s.dial(), s.config)
	_, err := io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n")
	require.NoError(s.t, err)
	return c
}

func (s *secured) status(c net.Conn) int {
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	require.NoError(s.t, err)
	return resp.StatusCode
}

func (s *secured) await(event <-chan struct{}) {
	s.t.Helper()
	select {
	case <-event:
	case <-time.After(testcluster.Timeout):
		s.t.Fatal("timed out")
	}
}

// stall sends a ClientHello, waits for the first byte of the response and then stays silent.
func (s *secured) stall() net.Conn {
	c := s.dial()
	require.Error(s.t, tls.Client(firstByteOnly{c}, s.config).Handshake())
	return c
}

type firstByteOnly struct{ net.Conn }

func (c firstByteOnly) Read(p []byte) (int, error) {
	_, _ = c.Conn.Read(p[:1])
	return 0, io.EOF
}

// TLS-01
func TestPlainRequestToTLS(t *testing.T) {
	s := serveTLS(t, broker.Options{}, time.Hour)
	for _, method := range []string{"GET", "POST", "PATCH", "DELETE"} {
		// Like many clients, send everything before reading.
		r, err := http.NewRequest(method, "http://x/", strings.NewReader(strings.Repeat("x", 8<<20)))
		require.NoError(t, err)
		c := s.dial()
		require.NoError(t, r.Write(c))
		resp, err := http.ReadResponse(bufio.NewReader(c), r)
		require.NoError(t, err)
		body, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.Equal(t, http.StatusMisdirectedRequest, resp.StatusCode)
		require.Equal(t, "no_effect", resp.Header.Get("X-Narad-Outcome"))
		require.JSONEq(t, `{"error":"this port serves HTTPS: use an https:// URL"}`, string(body))
	}
}

// TLS-04
func TestSlowHandshakesAreCutOff(t *testing.T) {
	s := serveTLS(t, broker.Options{}, 100*time.Millisecond)
	for _, c := range []net.Conn{s.dial(), s.stall()} {
		_, err := io.Copy(io.Discard, c)
		timeout, _ := err.(net.Error)
		require.False(t, timeout != nil && timeout.Timeout(), "the server kept the connection")
	}
}

// Stalled handshakes hold no slot, and are evicted like any connection. (TLS-04)
func TestStalledHandshakesHoldUpNobody(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	s := serveTLS(t, broker.Options{MaxConnections: 2}, time.Hour)
	oldest := s.stall()
	s.stall()
	require.EqualValues(t, 2, s.broker.Limits().Connections.Held())
	require.Equal(t, http.StatusOK, s.status(s.get("/")))
	_, err := io.Copy(io.Discard, oldest)
	require.NoError(t, err)
}

// TLS-04
func TestHandshakesWaitForASlot(t *testing.T) {
	s := serveTLS(t, broker.Options{}, time.Hour)
	slots := s.broker.Limits().Handshakes
	other := admit.Claim{Pool: slots, Tenant: admit.Tenant{Name: "192.0.2.1"}}
	require.True(t, other.Try(1))
	c, done := tls.Client(s.dial(), s.config), make(chan error, 1)
	go func() { done <- c.Handshake() }()
	require.Eventually(t, func() bool { return slots.Waiting() == 1 }, testcluster.Timeout, time.Millisecond)
	other.Release()
	require.NoError(t, <-done)
	require.Zero(t, slots.Held())
}

// TLS-05
func TestDisconnectUnderTLS(t *testing.T) {
	for _, leave := range []func(*tls.Conn) error{
		(*tls.Conn).Close,
		(*tls.Conn).CloseWrite, // only the alert, as from a client that waits for the server's
		func(c *tls.Conn) error { return c.NetConn().Close() },
	} {
		s := serveTLS(t, broker.Options{}, time.Hour)
		c := s.get("/poll")
		s.await(s.polling)
		require.NoError(t, leave(c))
		s.await(s.left)
	}
}

// heldConn keeps what is written to it once it has a buffer.
type heldConn struct {
	net.Conn
	held *bytes.Buffer
}

func (c *heldConn) Write(p []byte) (int, error) {
	if c.held != nil {
		return c.held.Write(p)
	}
	return c.Conn.Write(p)
}

// Pipelined records arrive in two parts, split at every byte. Each request is served as soon as it
// is complete, even if no further event announces it.
func TestRecordsSplitAnywhere(t *testing.T) {
	s := serveTLS(t, broker.Options{}, time.Hour)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		s.config.MaxVersion = version
		raw := &heldConn{Conn: s.dial()}
		c := tls.Client(raw, s.config)
		require.NoError(t, c.Handshake())
		raw.held = new(bytes.Buffer)
		from := bufio.NewReader(c)
		const requests = 3
		for split, total := 0, 1; split < total; split++ {
			for range requests {
				io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
			}
			total = raw.held.Len()
			served := 0
			for _, part := range []int{split, total} {
				_, err := raw.Conn.Write(raw.held.Next(part))
				require.NoError(t, err)
				for ; served < part*requests/total; served++ {
					resp, err := http.ReadResponse(from, nil)
					require.NoError(t, err)
					require.Equal(t, http.StatusOK, resp.StatusCode)
				}
			}
		}
	}
	require.Equal(t, http.StatusOK, s.status(s.get("/other")), "net/http knows of the TLS")
}

// TLS-05
func TestShutdownUnderTLS(t *testing.T) {
	s := serveTLS(t, broker.Options{}, time.Hour)
	idle, busy := s.get("/"), s.get("/poll")
	require.Equal(t, http.StatusOK, s.status(idle))
	s.await(s.polling)
	s.stop()
	_, err := io.Copy(io.Discard, idle)
	require.NoError(t, err)
	close(s.release)
	require.Equal(t, http.StatusOK, s.status(busy))
	s.await(s.stopped)
}
