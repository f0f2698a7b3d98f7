package daemon

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"narad/internal/certs"
	"narad/internal/testutil/testcluster"
	"narad/server/config"

	"github.com/stretchr/testify/require"
)

// waitTimeout only guards against hangs.
const waitTimeout = time.Minute

// During startup, /healthz succeeds, /readyz fails and other requests block. The node then serves
// them, and all later requests, on the same listener.
func TestStartup(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer ln.Close()
	o := newStartupServer(ln, nil, 1<<16, func() error { return nil })
	get := func(path string) (int, string) {
		resp, err := http.Get("http://" + ln.Addr().String() + path)
		if err != nil {
			return 0, err.Error()
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(body)
	}
	status, body := get("/healthz")
	require.Equal(t, "200 {\"status\":\"ok\"}\n", fmt.Sprint(status, " ", body))
	status, _ = get("/readyz")
	require.Equal(t, 503, status)
	waited := make(chan string)
	go func() {
		status, body := get("/v1/topics")
		waited <- fmt.Sprint(status, " ", body)
	}()
	require.Eventually(t, func() bool { return o.waiting.Load() == 1 }, waitTimeout, time.Millisecond)

	node := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "the node: "+r.URL.Path) })
	require.NoError(t, o.handOver(node))
	require.Equal(t, "200 the node: /v1/topics", <-waited)
	web := &http.Server{Handler: node}
	go web.Serve(ln)
	defer web.Close()
	for range 20 {
		status, body = get("/healthz")
		require.Equal(t, "200 the node: /healthz", fmt.Sprint(status, " ", body))
	}
	o.close()
}

// If startup fails, blocked requests get 503, even those whose body is unread.
func TestStartupFails(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	o := newStartupServer(ln, nil, 1<<16, func() error { return nil })
	status := make(chan int, 1)
	go func() {
		defer close(status)
		url := "http://" + ln.Addr().String() + "/v1/topics"
		if resp, err := http.Post(url, "application/json", strings.NewReader("{}")); err == nil {
			resp.Body.Close()
			status <- resp.StatusCode
		}
	}()
	require.Eventually(t, func() bool { return o.waiting.Load() == 1 }, waitTimeout, time.Millisecond)
	o.close()
	require.Equal(t, http.StatusServiceUnavailable, <-status)
	ln.Close()
}

// A cluster member's startup may block on DNS or on its previous process. It then responds 503,
// because other nodes could serve the request.
func TestBlockedStartRespondsWithReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member := &daemon{config: &config.Loaded{}}
		require.NoError(t, member.startBlocker(), "a single node lets requests wait")
		member.config.Cluster.Peers = []string{"a@a:1"}
		o := &startupServer{blocker: member.startBlocker}
		w := httptest.NewRecorder()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		o.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "POST", "/v1/topics/t/produce", nil))
		require.NoError(t, ctx.Err())
		require.Equal(t, 503, w.Code)
		require.Contains(t, w.Body.String(), "contacting its peers")
		require.Equal(t, "unavailable", w.Header().Get("X-Narad-Error-Code"))
		require.Equal(t, "no_effect", w.Header().Get("X-Narad-Outcome"))
	})
}

// A liveness probe over HTTPS succeeds during recovery. (TLS-01)
func TestStartupWithTLS(t *testing.T) {
	ca, dir := testcluster.NewAuthority(), t.TempDir()
	require.NoError(t, ca.Write(dir, ca.Issue(time.Now().Add(time.Hour))))
	files, err := certs.Load(certs.Files{Cert: dir + "/tls.crt", Key: dir + "/tls.key"})
	require.NoError(t, err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer ln.Close()
	defer newStartupServer(ln, files, 1<<16, func() error { return nil }).close()

	web := http.Client{Transport: &http.Transport{TLSClientConfig: ca.ClientConfig()}}
	for scheme, want := range map[string]int{"https": 200, "http": 421} {
		resp, err := web.Get(scheme + "://" + ln.Addr().String() + "/healthz")
		require.NoError(t, err)
		resp.Body.Close()
		require.Equal(t, want, resp.StatusCode)
	}
}

// fleetListener always has a client in its backlog, until limit of them have been accepted.
type fleetListener struct {
	net.Listener
	limit    int64
	accepted atomic.Int64
}

func (l *fleetListener) Accept() (net.Conn, error) {
	if l.accepted.Add(1) > l.limit {
		return nil, net.ErrClosed
	}
	near, far := net.Pipe()
	far.Close()
	return near, nil
}

func TestStartupLeavesAFleetsHandshakesToTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ln := &fleetListener{limit: 1000}
		newStartupServer(ln, new(certs.Reloader), 1<<16, func() error { return nil })
		time.Sleep(time.Second)
		require.Less(t, ln.accepted.Load(), int64(100))
		time.Sleep(startupPacing)
		require.Greater(t, ln.accepted.Load(), ln.limit, "a health check would still be in the backlog")
	})
}
