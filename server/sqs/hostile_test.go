package sqs

import (
	"bufio"
	"bytes"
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

	"narad/server/broker"
	"narad/server/internal/httpfront"
)

// withListener runs a test on the event loop and on net/http. The queue "q" exists.
func withListener(t *testing.T, b broker.Options, l httpfront.Options, test func(t *testing.T, r *rig, addr string)) {
	for name, noDirect := range map[string]bool{"loop": false, "net/http": true} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, b)
			r.create("q", object{"VisibilityTimeout": "3600"})
			test(t, r, r.listen(Options{Listener: l, NoDirect: noDirect}))
		})
	}
}

// dial opens a connection and writes text to it.
func dial(t *testing.T, addr string, text []byte) net.Conn {
	c, err := net.Dial("tcp", addr)
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	require.NoError(t, c.SetDeadline(time.Now().Add(testTimeout)))
	_, err = c.Write(text)
	require.NoError(t, err)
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
	withListener(t, broker.Options{}, httpfront.Options{ReadTimeout: time.Hour}, func(t *testing.T, r *rig, addr string) {
		for status, request := range map[int]*http.Request{
			400: r.key.jsonRequest("SendMessage", strings.Repeat(" ", maxBody+1)),
			403: key{"UNKNOWN", "s"}.jsonRequest("SendMessage", strings.Repeat(" ", 1<<20)),
		} {
			text, head := wire(t, request)
			require.Equal(t, status, responseOn(t, dial(t, addr, text[:head])).StatusCode)
		}
		huge := "POST / HTTP/1.1\r\nHost: x\r\nX: " + strings.Repeat("x", 100<<10)
		require.Equal(t, 431, responseOn(t, dial(t, addr, []byte(huge))).StatusCode)
	})
}

// SQS-03, SQS-04
func TestStalledClientsAreDropped(t *testing.T) {
	timeouts := httpfront.Options{HeaderTimeout: 100 * time.Millisecond, ReadTimeout: 100 * time.Millisecond}
	withListener(t, broker.Options{MemoryBytes: 8 << 20}, timeouts, func(t *testing.T, r *rig, addr string) {
		text, head := wire(t, r.key.jsonRequest("SendMessage", object{"QueueUrl": "q", "MessageBody": "x"}))
		for _, sent := range []int{0, head / 2, len(text) - 1} {
			response, err := io.ReadAll(dial(t, addr, text[:sent]))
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
	withListener(t, broker.Options{MaxConnections: 2}, patient, func(t *testing.T, r *rig, addr string) {
		held := r.broker.Limits().Connections.Held
		first := dial(t, addr, nil)
		dial(t, addr, nil)
		require.Eventually(t, func() bool { return held() == 2 }, testTimeout, time.Millisecond)

		text, _ := wire(t, r.key.jsonRequest("ListQueues", "{}"))
		third := dial(t, addr, text)
		first.Close()
		require.Equal(t, 200, responseOn(t, third).StatusCode)
		require.LessOrEqual(t, held(), int64(2))
	})
}

// The poll outlasts the write timeout, and a client that leaves takes no message along. (SQS-04)
func TestLongPollOnASocket(t *testing.T) {
	withListener(t, broker.Options{}, httpfront.Options{WriteTimeout: time.Nanosecond}, func(t *testing.T, r *rig, addr string) {
		text, _ := wire(t, r.key.jsonRequest("ReceiveMessage", object{"QueueUrl": "q", "WaitTimeSeconds": 20}))
		polls := r.broker.Limits().Consumes.Held
		c := dial(t, addr, text)
		require.Eventually(t, func() bool { return polls() == 1 }, testTimeout, time.Millisecond)
		c.Close()
		require.Eventually(t, func() bool { return polls() == 0 }, testTimeout, time.Millisecond)

		c = dial(t, addr, text)
		r.send("q", "x")
		body, err := io.ReadAll(responseOn(t, c).Body)
		require.NoError(t, err)
		require.Contains(t, string(body), `"Body":"x"`)
	})
}

func TestIdlePollsAreNotRefused(t *testing.T) {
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
