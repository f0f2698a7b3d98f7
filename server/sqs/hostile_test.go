package sqs

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/certs"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/server/broker"
	"narad/server/internal/httpfront"
)

// endpoint is a listener as its clients see it.
type endpoint struct {
	addr string
	tls  *tls.Config // nil for plain HTTP
}

// withListener runs a test on the event loop, with and without TLS, and on net/http. The queue "q"
// exists.
func withListener(t *testing.T, b broker.Options, l httpfront.Options, test func(t *testing.T, r *rig, at endpoint)) {
	for _, name := range []string{"loop", "tls", "net/http"} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, b)
			r.create("q", object{"VisibilityTimeout": "3600"})
			o := Options{Listener: l, NoDirect: name == "net/http"}
			var at endpoint
			if name == "tls" {
				ca, dir := testcluster.NewAuthority(), t.TempDir()
				require.NoError(t, ca.Write(dir, ca.Issue(time.Now().Add(time.Hour))))
				files, err := certs.LoadValid(certs.Files{Cert: dir + "/tls.crt", Key: dir + "/tls.key"})
				require.NoError(t, err)
				o.Listener.TLS, at.tls = files, ca.ClientConfig()
			}
			at.addr = r.listen(o)
			test(t, r, at)
		})
	}
}

// dial opens a connection and starts to write text to it. That waits for the server under TLS. If
// it fails, so does reading the response.
func dial(t *testing.T, at endpoint, text []byte) net.Conn {
	c, err := net.Dial("tcp", at.addr)
	require.NoError(t, err)
	if at.tls != nil {
		c = tls.Client(c, at.tls)
	}
	t.Cleanup(func() { c.Close() })
	require.NoError(t, c.SetDeadline(time.Now().Add(testTimeout)))
	go c.Write(text)
	return c
}

// wire returns the bytes of a request, and the length of its head.
func wire(t *testing.T, r *http.Request) (text []byte, head int) {
	var b bytes.Buffer
	require.NoError(t, r.Write(&b))
	return b.Bytes(), bytes.Index(b.Bytes(), []byte("\r\n\r\n")) + 4
}

func responseOn(t *testing.T, c net.Conn) *http.Response {
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	require.NoError(t, err)
	return response
}

// A request that is too large or has no key is refused before its body is sent. (SQS-04)
func TestRefusedBeforeTheBody(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	withListener(t, broker.Options{}, httpfront.Options{ReadTimeout: time.Hour}, func(t *testing.T, r *rig, at endpoint) {
		for status, request := range map[int]*http.Request{
			400: r.key.jsonRequest("SendMessage", strings.Repeat(" ", maxBody+1)),
			403: key{"UNKNOWN", "s"}.jsonRequest("SendMessage", strings.Repeat(" ", 1<<20)),
		} {
			text, head := wire(t, request)
			require.Equal(t, status, responseOn(t, dial(t, at, text[:head])).StatusCode)
		}
		huge := "POST / HTTP/1.1\r\nHost: x\r\nX: " + strings.Repeat("x", 100<<10)
		require.Equal(t, 431, responseOn(t, dial(t, at, []byte(huge))).StatusCode)
	})
}

// SQS-03, SQS-04
func TestStalledClientsAreDropped(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	timeouts := httpfront.Options{HeaderTimeout: 100 * time.Millisecond, ReadTimeout: 100 * time.Millisecond}
	withListener(t, broker.Options{MemoryBytes: 8 << 20}, timeouts, func(t *testing.T, r *rig, at endpoint) {
		text, head := wire(t, r.key.jsonRequest("SendMessage", object{"QueueUrl": "q", "MessageBody": "x"}))
		for _, sent := range []int{0, head / 2, len(text) - 1} {
			response, err := io.ReadAll(dial(t, at, text[:sent]))
			require.NotErrorIs(t, err, os.ErrDeadlineExceeded, "the connection stayed open")
			if sent > head && len(response) > 0 {
				require.Contains(t, string(response), " 503 ")
			}
		}
		require.Eventually(t, func() bool { return r.broker.Limits().Memory.Held() == 0 }, testTimeout, time.Millisecond)
		require.Empty(t, r.receive("q"))
	})
}

// SQS-04
func TestConnectionsAreLimited(t *testing.T) {
	patient := httpfront.Options{HeaderTimeout: time.Hour, ReadTimeout: time.Hour}
	withListener(t, broker.Options{MaxConnections: 2}, patient, func(t *testing.T, r *rig, at endpoint) {
		held := r.broker.Limits().Connections.Held
		first := dial(t, at, nil)
		dial(t, at, nil)
		require.Eventually(t, func() bool { return held() == 2 }, testTimeout, time.Millisecond)

		text, _ := wire(t, r.key.jsonRequest("ListQueues", "{}"))
		third := dial(t, at, text)
		first.Close()
		require.Equal(t, 200, responseOn(t, third).StatusCode)
		require.LessOrEqual(t, held(), int64(2))
	})
}

// The poll outlasts the write timeout, and a client that leaves takes no message along. (SQS-04)
func TestLongPollOnASocket(t *testing.T) {
	withListener(t, broker.Options{}, httpfront.Options{WriteTimeout: time.Nanosecond}, func(t *testing.T, r *rig, at endpoint) {
		text, _ := wire(t, r.key.jsonRequest("ReceiveMessage", object{"QueueUrl": "q", "WaitTimeSeconds": 20}))
		polls := r.broker.Limits().Consumes.Held
		c := dial(t, at, text)
		require.Eventually(t, func() bool { return polls() == 1 }, testTimeout, time.Millisecond)
		c.Close()
		require.Eventually(t, func() bool { return polls() == 0 }, testTimeout, time.Millisecond)

		c = dial(t, at, text)
		r.send("q", "x")
		body, err := io.ReadAll(responseOn(t, c).Body)
		require.NoError(t, err)
		require.Contains(t, string(body), `"Body":"x"`)
	})
}

func TestIdlePollsAreNotRefused(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("q", nil)
		poll := object{"QueueUrl": "q", "MaxNumberOfMessages": 10, "WaitTimeSeconds": 20}
		var polls sync.WaitGroup
		var refused atomic.Int32
		for range 5000 {
			polls.Go(func() {
				if r.serve(r.key.jsonRequest("ReceiveMessage", poll)).Code != 200 {
					refused.Add(1)
				}
			})
		}
		polls.Wait()
		require.Zero(t, refused.Load())
	})
}
