package server

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/server/internal/httpfront"
	"narad/server/internal/plainhttp"
)

// onEachPath runs a test over each transport, with single and batch consumes.
// consume is the target of a request for the one message of the topic jobs.
func onEachPath(t *testing.T, tracked bool, payload string, test func(t *testing.T, s *served, consume string)) {
	for name, o := range transports(t) {
		for _, query := range []string{"partition=0", "max=5", "wait=10s"} {
			t.Run(fmt.Sprint("tracked=", tracked, ",", name, ",", query), func(t *testing.T) {
				s := newServed(t, o)
				s.topic(fmt.Sprintf(`"name":"jobs","visibility_timeout_ms":3600000,"tracked":%t`, tracked))
				s.produceTo("jobs", "?partition=0", payload)
				stored := func() bool { return s.get("/v1/topics/jobs/consume?partition=0&offset=0").status == 200 }
				require.Eventually(t, stored, testTimeout, time.Millisecond)
				test(t, s, "/v1/topics/jobs/consume?"+query)
			})
		}
	}
}

// abandon sends a request that the server does not handle until it could know of leave's effect.
func (s *served) abandon(request string, leave func(*net.TCPConn)) {
	arrived, handled := make(chan struct{}), make(chan struct{})
	s.before.Store(new(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer close(handled)
		s.before.Store(nil)
		close(arrived)
		a, onLoop := w.(*plainhttp.Response)
		assert.Eventually(s.t, func() bool {
			return plainhttp.PeerOf(httpfront.ConnOf(r).Conn).HungUp && (!onLoop || a.SawHangUp())
		}, testTimeout, time.Millisecond)
	})))
	c := s.dial()
	_, err := io.WriteString(c, request)
	require.NoError(s.t, err)
	<-arrived
	leave(tcpOf(c))
	<-handled
	require.Eventually(s.t, func() bool { return s.ended.Load() == s.inside.Load() }, testTimeout, time.Millisecond)
}

func (s *served) requireDelivery(count int) {
	s.t.Helper()
	r := s.get("/v1/topics/jobs/consume?wait=10s")
	require.Equal(s.t, 200, r.status)
	if _, rest, tracked := strings.Cut(r.body, `"delivery_count":`); tracked {
		require.Equal(s.t, fmt.Sprint(count), rest[:1])
	}
}

// RTY-08: the lease of a closed connection is given back at once.
func TestClosedConnectionGetsNoLease(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		onEachPath(t, tracked, "x", func(t *testing.T, s *served, consume string) {
			s.abandon(get(consume), func(c *net.TCPConn) { c.Close() })
			s.abandon(get(consume), func(c *net.TCPConn) {
				require.NoError(t, c.SetLinger(0))
				c.Close()
			})
			s.requireDelivery(1)
		})
	}
}

// ORD-11: the client of a produce that waited in a paused node's socket may have gone on since.
func TestAbandonedOrderedProduceIsDropped(t *testing.T) {
	for _, o := range transports(t) {
		s := newServed(t, o)
		s.topic(`"name":"jobs","ordered":true`)
		for _, route := range []string{"produce?key=a", "produce/batch"} {
			const body = `{"messages":[{"key":"a","payload":"abandoned"}]}`
			request := fmt.Sprintf("POST /v1/topics/jobs/%s HTTP/1.1\r\nHost: localhost\r\n"+
				"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", route, len(body), body)
			s.abandon(request, func(c *net.TCPConn) { c.Close() })
		}
		s.produceTo("jobs", "?key=a", `"awaited"`)
		require.Contains(t, s.get("/v1/topics/jobs/consume?wait=10s").body, "awaited")
	}
}

// RTY-08: a proxy may pass a close on as a half-close.
func TestHalfClosedConsumeIsNoFailure(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	onEachPath(t, true, "x", func(t *testing.T, s *served, consume string) {
		s.abandon(get(consume+"&visibility=100ms"), func(c *net.TCPConn) { require.NoError(t, c.CloseWrite()) })
		s.requireDelivery(1)
	})
}

// RTY-08: the kernel may have taken all of a response that its client never gets.
func TestPartOfAResponseIsNoFailure(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	onEachPath(t, true, strings.Repeat("x", 1<<20), func(t *testing.T, s *served, consume string) {
		readPart := func(query string) net.Conn {
			c, from := s.dialDirect()
			_, err := io.WriteString(c, get(consume+query))
			require.NoError(t, err)
			resp, err := http.ReadResponse(from, nil)
			require.NoError(t, err)
			require.Equal(t, 200, resp.StatusCode)
			return c
		}
		stalled := readPart("&visibility=300ms")
		defer stalled.Close()
		consume = "/v1/topics/jobs/consume?wait=10s"
		readPart("").Close()
		s.requireDelivery(1)
	})
}

// RTY-08: a worker that crashes on a message has failed, however its connection ends.
func TestWholeResponseCounts(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	for _, size := range []int{1, 1 << 20} {
		onEachPath(t, true, strings.Repeat("x", size), func(t *testing.T, s *served, consume string) {
			// On a busy machine a lease can end before its response has been sent. Longer ones follow.
			visibility := 25 * time.Millisecond
			require.Eventually(t, func() bool {
				c, from := s.dialDirect()
				defer c.Close()
				resp, body := ask(t, c, from, get(consume+"&visibility="+visibility.String()))
				if resp.StatusCode == http.StatusOK {
					visibility *= 2
				}
				assert.NoError(t, tcpOf(c).SetLinger(0))
				return strings.Contains(body, `"delivery_count":2`)
			}, testTimeout, time.Millisecond)
		})
	}
}

// RTY-08: a tentative last delivery fails by expiry only once its consumer has started it. Earlier
// deliveries count as always.
func TestTentativeLastDelivery(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"dead","tracked":true`)
	s.topic(`"name":"jobs","max_deliveries":3,"dead_letter_topic":"dead"`)
	s.produceTo("jobs", "", "x")
	const consume = "/v1/topics/jobs/consume?wait=10s&tentative=true&visibility="
	require.Eventually(t, func() bool {
		return strings.Contains(s.get(consume+"50ms").body, `"isolated":true`)
	}, testTimeout, time.Millisecond)

	r := s.get(consume + "1h")
	require.Contains(t, r.body, `"delivery_count":3,"isolated":true`)
	_, rest, _ := strings.Cut(r.body, `"receipt_handle":"`)
	handle, _, _ := strings.Cut(rest, `"`)
	start := "/v1/topics/jobs/ack?extend=true&visibility=1ms&receipt_handle=" + handle
	require.Equal(t, 204, s.post(start, "").status)
	require.Contains(t, s.get("/v1/topics/dead/consume?wait=10s").body, `"failures":3`)
}
