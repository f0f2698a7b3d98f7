package worker

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

func endpointAt(t *testing.T, url string) *Endpoint {
	e, err := NewEndpoint(url+"/jobs?token=secret", http.Header{"X-Token": {"t"}, "Host": {"app"}})
	require.NoError(t, err)
	return e
}

func serving(t *testing.T, h http.HandlerFunc) *Endpoint {
	app := httptest.NewServer(h)
	t.Cleanup(app.Close)
	return endpointAt(t, app.URL)
}

func TestEndpointResults(t *testing.T) {
	e := serving(t, func(w http.ResponseWriter, r *http.Request) { // the payload is the response
		response, _ := io.ReadAll(r.Body)
		conn, _, _ := http.NewResponseController(w).Hijack()
		conn.Write(response)
		conn.Close()
	})
	for response, want := range map[string]result{
		"HTTP/1.1 202 A\n\n":                      {outcome: done},
		"HTTP/1.1 422 A\n\nno\ngood":              {outcome: rejected, text: "status 422: no good"},
		"HTTP/1.1 404 A\n\n":                      {outcome: failed, text: "status 404"},
		"HTTP/1.1 307 A\nLocation: /\n\n":         {outcome: failed, text: "status 307"},
		"HTTP/1.1 500 A\nRetry-After: 60\n\n":     {outcome: failed, text: "status 500"},
		"HTTP/1.1 429 A\n\n":                      {outcome: later, text: "status 429", delay: defaultDelay},
		"HTTP/1.1 429 A\nRetry-After: 60\n\n":     {outcome: later, text: "status 429", delay: time.Minute},
		"HTTP/1.1 503 A\nRetry-After: 0\n\n":      {outcome: later, text: "status 503", delay: time.Second},
		"HTTP/1.1 503 A\n\n":                      {outcome: crashed, text: "status 503"},
		"HTTP/1.1 502 A\n\n":                      {outcome: crashed, text: "status 502"},
		"HTTP/1.1 200 A\nContent-Length: 9\n\ncu": {outcome: crashed, text: "no complete response: unexpected EOF"},
		"": {outcome: crashed, text: "no complete response: EOF"},
	} {
		e.gone.Store(false)
		require.Equal(t, want, e.handle(t.Context(), &client.Message{Payload: []byte(response)}), response)
	}
}

func TestEndpointGetsTheFacts(t *testing.T) {
	requests := make(chan *http.Request, 1)
	e := serving(t, func(_ http.ResponseWriter, r *http.Request) { requests <- r })
	require.Equal(t, result{outcome: done}, e.handle(t.Context(), &client.Message{
		Topic: "t", Partition: 1, Offset: 2, ID: "i", DeliveryCount: 3, Key: []byte("\r\n"),
		Headers: map[string]string{"x-token": "evil"}, Payload: []byte("{}"),
	}))
	r := <-requests
	require.Equal(t, "POST app", r.Method+" "+r.Host)
	require.Equal(t, http.Header{
		"Connection": {"close"}, "Content-Length": {"2"}, "Content-Type": {"application/json"},
		"User-Agent": {"narad-work"}, "X-Token": {"t"}, "X-Narad-Header-X-Token": {"evil"},
		"X-Narad-Topic": {"t"}, "X-Narad-Partition": {"1"}, "X-Narad-Offset": {"2"}, "X-Narad-Id": {"i"},
		"X-Narad-Delivery-Count": {"3"}, "X-Narad-Key-Base64": {"DQo="},
	}, r.Header)
}

func TestRequestThatCannotBeSentFailsOnlyItsJob(t *testing.T) {
	e := serving(t, func(http.ResponseWriter, *http.Request) {})
	require.Equal(t, failed, e.handle(t.Context(), &client.Message{Topic: "\x00"}).outcome)
	require.Equal(t, done, e.handle(t.Context(), &client.Message{}).outcome)
}

func TestRequestEndsWithTheJob(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	e := serving(t, func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	})
	require.Equal(t, interrupted, e.handle(ctx, &client.Message{}).outcome)
}

func TestApplicationThatStopsBeforeItReadsFailsNoJob(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() {
		conn, _ := ln.Accept()
		conn.Read(make([]byte, 1))
		ln.Close()
		conn.Close()
	}()
	e := endpointAt(t, "http://"+ln.Addr().String())
	w := &worker{handler: e}
	for range 3 {
		require.Equal(t, notReady, w.run(t.Context(), &client.Message{}).outcome)
	}
}

// hangingUp returns an endpoint whose application writes response, and ignores the payload.
func hangingUp(t *testing.T, response string) *Endpoint {
	return serving(t, func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		io.WriteString(conn, response)
		conn.(*net.TCPConn).SetLinger(0)
		conn.Close()
	})
}

func TestJobWhoseConnectionIsResetIsExcusedOnce(t *testing.T) {
	w := &worker{handler: hangingUp(t, ""), running: t.Context()}
	for _, want := range []outcome{notReady, crashed, crashed} {
		require.NoError(t, w.handler.probe(t.Context()))
		require.Equal(t, want, w.run(t.Context(), &client.Message{}).outcome)
	}
}

func TestApplicationNeedNotReadThePayload(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux, where a reset does not discard what has arrived")
	}
	e, m := hangingUp(t, "HTTP/1.0 200 OK\n\n"), &client.Message{Payload: make([]byte, 1<<20)}
	for range 100 {
		require.Equal(t, result{outcome: done}, e.handle(t.Context(), m))
	}
}

func TestForwardedPortWithoutAnApplicationIsNotReady(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer ln.Close()
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			conn.Close()
		}
	}()
	e := endpointAt(t, "http://"+ln.Addr().String())
	isNotReady := func() bool { return e.probe(t.Context()) != nil }
	require.Eventually(t, isNotReady, time.Minute, time.Millisecond) // a stall can outlast a probe
}

func TestParseRetryAfter(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"": defaultDelay, "soon": defaultDelay, "-1": defaultDelay, "NaN": defaultDelay, "0": time.Second,
		"7": 7 * time.Second, "1.5": 1500 * time.Millisecond, "99999999999999999999": maxRetryAfter,
		"Sun, 06 Nov 1994 08:49:37 GMT": time.Second, "Fri, 31 Dec 2100 23:59:59 GMT": maxRetryAfter,
	} {
		require.Equal(t, want, parseRetryAfter(text), text)
	}
}

func TestApplicationThatStopsWithTheWorkerFailsNoJob(t *testing.T) {
	stopping, stop := context.WithCancel(t.Context())
	stop()
	e := serving(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
	w := &worker{handler: e, running: stopping}
	require.Equal(t, interrupted, w.run(t.Context(), &client.Message{}).outcome)
}

func TestNoJobIsSentDuringAnOutageBehindAProxy(t *testing.T) {
	var down atomic.Bool
	e := serving(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case down.Load():
			w.WriteHeader(http.StatusBadGateway)
		case r.Method != http.MethodPost:
			w.WriteHeader(http.StatusMethodNotAllowed)
		}
	})
	for i, step := range []struct {
		down, probed, isolated bool
		want                   outcome
	}{
		{down: true, want: crashed}, {down: true, probed: true, want: notReady},
		{want: notReady}, {probed: true, want: done},
		{down: true, isolated: true, want: notReady}, {probed: true, isolated: true, want: done},
	} {
		down.Store(step.down)
		if step.probed {
			require.Equal(t, step.down, e.probe(t.Context()) != nil, i)
		}
		require.Equal(t, step.want, e.handle(t.Context(), &client.Message{Isolated: step.isolated}).outcome, i)
	}
}

func TestValuesBeyondASCIIAreEncoded(t *testing.T) {
	header := new(Endpoint).headersOf(&client.Message{
		Key: []byte("ü"), ID: "ü", Headers: map[string]string{"a": "ü", "b": "u ~"},
		Attributes: []client.Attribute{{Name: "C", Value: []byte("ü")}},
	})
	for _, name := range []string{"Key", "Id", "Header-A", "Attribute-C"} {
		require.Equal(t, "w7w=", header.Get(headerPrefix+name+"-Base64"), name)
		require.NotContains(t, header, headerPrefix+name)
	}
	require.Equal(t, "u ~", header.Get("X-Narad-Header-B"))
}

func TestMessageNamesItsContentType(t *testing.T) {
	for named, want := range map[string]string{
		"text/csv; charset=utf-8": "text/csv; charset=utf-8", "": "application/json", "tëxt": "application/json",
	} {
		m := &client.Message{Payload: []byte("1"), Headers: map[string]string{"content-type": named}}
		require.Equal(t, want, new(Endpoint).headersOf(m).Get("Content-Type"))
	}
}
