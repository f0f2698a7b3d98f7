package client

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"narad/internal/testutil/testframes"

	"github.com/stretchr/testify/require"
)

// transport serves requests without a network, so that a test can run in virtual time, where
// synctest also catches leaked goroutines.
type transport struct {
	mu       sync.Mutex
	requests []request
	respond  func(request) reply
}

// request is a request as received by a node.
type request struct {
	at           time.Duration // since the start of the test
	node         string
	method, path string
	query        string
	header       http.Header
	body         string
}

// reply is a node's response.
type reply struct {
	status int
	body   string
	header http.Header
	after  time.Duration // response latency
	err    error         // returned instead of a response
	// foreign sends the reply as it is. Otherwise it gets what marks a response as Narad's.
	foreign bool
}

// fromNarad fills in the code of an error and the body of an accepted batch, and frames messages.
func (a reply) fromNarad(q request) reply {
	if a.status >= 400 {
		header := http.Header{"X-Narad-Error-Code": {"test"}}
		maps.Copy(header, a.header)
		a.header = header
	}
	if a.status == 200 {
		header := http.Header{}
		maps.Copy(header, a.header)
		a.header, a.body = header, testframes.Convert(q.header, header, a.body)
	}
	if a.status == 202 && a.body == "" && isBatch(q) {
		a.body = `{"accepted":1}`
	}
	return a
}

var epoch time.Time

func (tr *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	q := request{time.Since(epoch), r.URL.Host, r.Method, r.URL.EscapedPath(), r.URL.RawQuery, r.Header, string(body)}
	tr.mu.Lock()
	tr.requests = append(tr.requests, q)
	tr.mu.Unlock()
	a := tr.respond(q)
	select {
	case <-time.After(a.after):
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	if a.err != nil {
		return nil, a.err
	}
	if !a.foreign {
		a = a.fromNarad(q)
	}
	return &http.Response{
		StatusCode: a.status, Header: a.header, Body: io.NopCloser(bytes.NewReader([]byte(a.body))), ContentLength: int64(len(a.body)), Request: r,
	}, nil
}

// paths returns all requests so far, as "METHOD path".
func (tr *transport) paths() (all []string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, r := range tr.requests {
		all = append(all, r.method+" "+r.path)
	}
	return all
}

func (tr *transport) count(part string) (n int) {
	for _, p := range tr.paths() {
		if strings.Contains(p, part) {
			n++
		}
	}
	return n
}

// virtual runs a test in virtual time with a client for the given nodes.
func virtual(t *testing.T, nodes string, o Options, respond func(request) reply, test func(*testing.T, *Client, *transport)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		epoch = time.Now()
		tr := &transport{respond: respond}
		o.HTTP = &http.Client{Transport: tr}
		c, err := New(nodes, o)
		require.NoError(t, err)
		test(t, c, tr)
		time.Sleep(probeTimeout) // a probe outlives the request that started it
	})
}

// statuses responds with each status in turn, repeating the last one forever. 0 means no response.
func statuses(codes ...int) func(request) reply {
	var mu sync.Mutex
	return func(request) reply {
		mu.Lock()
		defer mu.Unlock()
		code := codes[0]
		if len(codes) > 1 {
			codes = codes[1:]
		}
		if code == 0 {
			return reply{err: io.ErrUnexpectedEOF}
		}
		return reply{status: code}
	}
}
