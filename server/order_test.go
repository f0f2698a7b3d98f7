package server

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/server/broker"
)

// A malformed request gets 400, even if its topic does not exist or the server lacks the feature.
func TestValidationComesFirst(t *testing.T) {
	n := newNode(t, settings{})
	n.topic(`"name":"orders"`)
	for _, c := range []struct{ method, path, body string }{
		{"POST", "/v1/topics", `{"name":"x","parent":"a b"}`},
		{"POST", "/v1/topics", `{"name":"x","parent":".."}`},
		{"POST", "/v1/topics", `{"name":"x","parent":"x"}`},
		{"POST", "/v1/topics", `{"name":"x","parent":"` + strings.Repeat("n", 201) + `"}`},
		{"POST", "/v1/topics", `{"name":"x","parent":"orders","fanout_delay_ms":-1}`},
		{"POST", "/v1/topics", `{"name":"x","parent":"orders","fanout_delay_ms":31536000001}`},
		{"POST", "/v1/topics", `{"name":"x","parent":"orders","retention_ms":1}`},
		{"POST", "/v1/topics", `{"name":"x","parent":"absent","max_in_flight_per_partition":-1}`},
		{"POST", "/v1/topics", `{"name":"orders","retention_ms":1}`},
		{"PATCH", "/v1/topics/absent", `{`},
		{"PATCH", "/v1/topics/absent", `{}`},
		{"PATCH", "/v1/topics/absent", `{"retention_ms":1}`},
		{"PATCH", "/v1/topics/absent", `{"partitions":109}`},
		{"DELETE", "/v1/topics/absent?force=perhaps", ""},
		{"GET", "/v1/topics/absent?partition=x", ""},
		{"GET", "/v1/topics/absent/consume?partition=x", ""},
		{"GET", "/v1/topics/absent/consume?offset=1", ""},
		{"POST", "/v1/topics/absent/produce?partition=x", "x"},
		{"POST", "/v1/topics/absent/produce/batch", `{"messages":[]}`},
		{"POST", "/v1/topics/absent/ack", `{"receipt_handles":[]}`},
		{"POST", "/v1/topics/absent/ack?receipt_handle=junk", ""},
		{"POST", "/v1/topics/absent/children", `{"child":"a b"}`},
		{"POST", "/v1/topics/orders/children", `{"child":"a b"}`},
		{"POST", "/v1/topics/absent/children", `{`},
		{"GET", "/v1/topics/absent/children?partitions=x", ""},
		{"DELETE", "/v1/topics/absent/children/x?force=perhaps", ""},
		{"POST", "/v1/cluster/moves/absent/x/abort", ""},
		{"PUT", "/v1/users/absent/grants", `{"grants":[{"action":"fly"}]}`},
		{"PUT", "/v1/users/absent/password", `{"new_password":""}`},
		{"POST", "/v1/users", `{"username":"admin","password":""}`},
	} {
		r := n.do(c.method, c.path, []byte(c.body), asClient)
		require.Equal(t, 400, r.status, "%s %s %.80s: %s", c.method, c.path, c.body, r.body)
	}
}

// Exactly the methods listed in Allow are accepted.
func TestAllowHeader(t *testing.T) {
	n := newNode(t, settings{Metrics: http.NotFoundHandler(), StatusPage: func(http.ResponseWriter, *http.Request, broker.Rights) {}})
	seen := map[string]bool{}
	for _, r := range n.server.table() {
		_, path, _ := strings.Cut(r.pattern, " ")
		path = strings.NewReplacer("{", "", "}", "").Replace(path)
		if seen[path] {
			continue
		}
		seen[path] = true
		refused := n.do("BREW", path, nil, asClient)
		require.Equal(t, 405, refused.status, path)
		allowed := strings.Split(refused.header.Get("Allow"), ", ")
		for _, method := range []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"} {
			r := n.do(method, path, nil, asClient)
			require.Equal(t, slices.Contains(allowed, method), r.status != 405, "%s %s, allowed are %s", method, path, allowed)
			if r.status == 405 {
				require.Equal(t, allowed, strings.Split(r.header.Get("Allow"), ", "), "%s %s", method, path)
			}
		}
	}
}

// No cache may store a consume response, even an empty one, or all consumers would get the same
// result.
func TestResponsesAreNotCacheable(t *testing.T) {
	s := newServed(t, settings{MaxConsumesPerIdentity: 1})
	s.topic(`"name":"orders"`)
	check := func(status int, method, path string, headers ...string) {
		t.Helper()
		r := s.do(method, path, nil, headers...)
		require.Equal(t, status, r.status, "%s %s", method, path)
		require.Equal(t, []string{"no-store"}, r.header["Cache-Control"], "%s %s", method, path)
	}
	// The second set of headers forces the request through net/http.
	for _, headers := range [][]string{{asClient}, {asClient, "Pragma: x"}} {
		s.produceTo("orders", "?partition=0", `"x"`)
		s.http.CloseIdleConnections() // a connection stays with net/http once handed over
		before := s.plain.Load()
		check(200, "GET", "/v1/topics/orders/consume?wait=10s", headers...)
		check(200, "GET", "/v1/topics/orders/consume?partition=0&offset=0", headers...)
		check(204, "GET", "/v1/topics/orders/consume?max=2", headers...)
		check(204, "GET", "/v1/topics/orders/consume?wait=1ms", headers...)
		check(204, "GET", "/v1/topics/orders/consume?partition=0&offset=9", headers...)
		check(400, "GET", "/v1/topics/orders/consume?wait=x", headers...)
		check(404, "GET", "/v1/topics/absent/consume", headers...)
		check(405, "HEAD", "/v1/topics/orders/consume", headers...)
		check(200, "GET", "/v1/topics/orders", headers...)
		check(200, "GET", "/readyz", headers...)
		if hasLoop && len(headers) == 1 {
			require.Greater(t, s.plain.Load(), before)
		} else {
			require.Equal(t, before, s.plain.Load())
		}
	}
}
