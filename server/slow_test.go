package server

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// heapInUse returns the number of heap bytes currently in use.
func heapInUse() int64 {
	runtime.GC()
	runtime.GC() // the first collection leaves pooled objects
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapInuse)
}

// An upload that declares a large body and then stalls uses little memory.
func TestStalledUploadsPinLittle(t *testing.T) {
	s := newServed(t, settings{ReadTimeout: time.Minute})
	s.topic(`"name":"orders"`)
	const uploads = 128
	before := heapInUse()
	began := s.inside.Load()
	for i := range uploads {
		c := s.dial()
		path, length := "produce/batch", 16<<20
		if i%2 == 0 {
			path, length = "produce", 1<<20
		}
		_, err := fmt.Fprintf(c, "POST /v1/topics/orders/%s HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: %d\r\n\r\n{", path, length)
		require.NoError(t, err)
	}
	require.Eventually(t, func() bool { return s.inside.Load() == began+uploads }, testTimeout, time.Millisecond)
	require.Eventually(t, func() bool { return s.server.broker.Producing() == uploads }, testTimeout, time.Millisecond)
	held := heapInUse() - before
	require.Less(t, held, int64(uploads*128<<10), "%d KiB a stalled upload", held/uploads>>10)
	s.produceTo("orders", "", "others are served")
}

// The total size of batch bodies in flight is bounded, and each request releases its share however
// it ends.
func TestBatchBudget(t *testing.T) {
	s := newServed(t, settings{MaxBatchBodyBytes: 4 << 20})
	s.topic(`"name":"orders"`)
	stalled := s.dial()
	_, err := io.WriteString(stalled, "POST /v1/topics/orders/produce/batch HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 16000000\r\n\r\n"+strings.Repeat(" ", 3500000))
	require.NoError(t, err)
	left := func() int64 { return 4<<20 - s.server.broker.Limits().BatchBodies.Held() }
	require.Eventually(t, func() bool { return left() == 1<<20 }, testTimeout, time.Millisecond, "3.4 MiB hold 3 MiB beyond the first")
	body := func(padding int) []byte {
		return []byte(`{"messages":[{"payload":1}]` + strings.Repeat(" ", padding) + `}`)
	}
	post := func(padding int) reply {
		return s.do("POST", "/v1/topics/orders/produce/batch", body(padding), asClient)
	}
	require.Equal(t, 202, post(1900000).status, "1 MiB more is there")
	r := post(2900000)
	require.Equal(t, 503, r.status)
	require.Equal(t, "1", r.header.Get("Retry-After"))
	require.Equal(t, `{"error":"batch produce bodies in flight on this node are at their limit; retry","limit":"batch_bodies"}`+"\n", r.body)
	require.Equal(t, 202, post(1000000).status, "up to 1 MiB nothing is asked for")
	require.Equal(t, int64(1<<20), left())
	stalled.Close()
	require.Eventually(t, func() bool { return left() == 4<<20 }, testTimeout, time.Millisecond)
	require.Equal(t, 202, post(4900000).status)
	require.Eventually(t, func() bool { return left() == 4<<20 }, testTimeout, time.Millisecond)
}

// A client that stops reading mid-response is disconnected, and its messages are released
// immediately.
func TestClientStopsReading(t *testing.T) {
	inVirtualTime(t, settings{WriteTimeout: 500 * time.Millisecond}, func(t *testing.T, s *served) {
		s.topic(`"name":"orders","visibility_timeout_ms":600000`)
		for range 4 {
			s.produceTo("orders", "?partition=0", strings.Repeat("\xff", 1<<20))
		}
		require.Eventually(t, func() bool { return s.get("/v1/topics/orders/consume?partition=0&offset=3").status == 200 }, testTimeout, time.Millisecond)
		c := s.dial()
		_, err := io.WriteString(c, "GET /v1/topics/orders/consume?max=100 HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\n\r\n")
		require.NoError(t, err)
		leases := func() (n int) {
			stats, err := s.engine.Stats("orders")
			require.NoError(t, err)
			return stats[0].Leases
		}
		require.Eventually(t, func() bool { return leases() == 4 }, testTimeout, time.Millisecond)
		for offset := range int64(4) {
			var r reply
			require.Eventually(t, func() bool { r = s.get("/v1/topics/orders/consume"); return r.status == 200 }, testTimeout, time.Millisecond)
			require.Equal(t, offset, parseMessage(t, r.body).Offset)
		}
	})
}

// With 4,096 idle connections open, the next one waits until one closes.
func TestManyConnections(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const maxConns = 4096
	var limit syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	if limit.Cur < 2*maxConns+200 {
		t.Skipf("it takes %d open files, %d are allowed", 2*maxConns+200, limit.Cur)
	}
	s := newServed(t, settings{MaxConnections: maxConns})
	s.topic(`"name":"orders"`)
	before := heapInUse()
	conns := make([]net.Conn, maxConns)
	s.http.CloseIdleConnections() // the connection that created the topic
	for i := range conns {
		// Each sends its request at once, or a slow machine would reach the header timeout.
		conns[i] = s.dial()
		_, err := io.WriteString(conns[i], "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
		require.NoError(t, err)
	}
	for _, c := range conns {
		_, err := io.ReadFull(c, make([]byte, 64))
		require.NoError(t, err)
	}
	held := heapInUse() - before
	require.Less(t, held, int64(maxConns*32<<10), "%d KiB a connection", held/maxConns>>10)
	extra := s.dial()
	_, err := io.WriteString(extra, "GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	require.NoError(t, err)
	require.NoError(t, extra.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
	_, err = extra.Read(make([]byte, 1))
	require.Error(t, err, "a connection over the limit was served")
	conns[0].Close()
	require.NoError(t, extra.SetReadDeadline(time.Now().Add(testTimeout)))
	response, err := io.ReadAll(extra)
	require.NoError(t, err)
	require.True(t, bytes.HasPrefix(response, []byte("HTTP/1.1 200 OK")))
}

// A rejected body is not read: the response arrives before the client has sent it.
func TestRefusedBodyIsNotRead(t *testing.T) {
	s := newServed(t, settings{ReadTimeout: time.Minute})
	s.topic(`"name":"orders"`)
	c := s.dial()
	_, err := io.WriteString(c, "POST /v1/topics/orders/produce HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 1048577\r\n\r\n")
	require.NoError(t, err)
	response, err := io.ReadAll(c)
	require.NoError(t, err)
	require.True(t, bytes.HasPrefix(response, []byte("HTTP/1.1 413 ")), "%s", response)
}
