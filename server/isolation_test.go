package server

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clusternode "narad/cluster/node"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
)

func overEachTransport(t *testing.T, test func(t *testing.T, o settings)) {
	for name, o := range transports(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const long = 2 * testTimeout
			o.HeaderTimeout, o.ReadTimeout, o.WriteTimeout, o.MaxConsumeWait = long, long, long, long
			test(t, o)
		})
	}
}

// newTenants starts a server on which root is an admin and eve may use the topic e.
func newTenants(t *testing.T, o settings) *served {
	s := newSecured(t, o, userGrants{"eve": slices.Concat(grant("produce", "e"), grant("consume", "e"))})
	for _, name := range []string{"e", "orders"} {
		require.Equal(t, 201, s.asRoot("POST", "/v1/topics", `{"name":"`+name+`"}`).status)
	}
	s.http.CloseIdleConnections()
	return s
}

func (n *node) asRoot(method, path, body string) reply {
	return n.do(method, path, []byte(body), asClient, as("root"))
}

var asEve = " HTTP/1.1\r\nHost: x\r\n" + as("eve") + "\r\nX-Narad-Client: x\r\n"

func (s *served) send(request string) net.Conn {
	c := s.dial()
	_, err := io.WriteString(c, request)
	require.NoError(s.t, err)
	return c
}

func TestConnectionsAreShared(t *testing.T) {
	for name, request := range map[string]string{
		"silent":                         "",
		"idle":                           "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n",
		"long poll":                      "GET /v1/topics/e/consume?wait=30s" + asEve + "\r\n",
		"long poll with a withheld body": "GET /v1/topics/e/consume?wait=30s" + asEve + "Content-Length: 9\r\n\r\n",
		"upload":                         "POST /v1/topics/e/produce" + asEve + "Content-Length: 9\r\n\r\nx",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			overEachTransport(t, func(t *testing.T, o settings) {
				o.MaxConnections = 8
				s := newTenants(t, o)
				s.http.Timeout = testTimeout / 2
				for range 24 {
					s.send(request)
				}
				require.Equal(t, 202, s.asRoot("POST", "/v1/topics/orders/produce", "x").status)
				require.LessOrEqual(t, s.server.broker.Limits().Connections.Held(), int64(8))
			})
		})
	}
}

// A stalled upload loses its memory to a tenant that holds less, and is told why.
func TestStalledBodyIsEvicted(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	overEachTransport(t, func(t *testing.T, o settings) {
		o.MemoryBytes = 2 << 20
		s := newTenants(t, o)
		s.server.broker.Limits().Timeout = testTimeout
		var first net.Conn
		for i := range int64(2) {
			c := s.send("POST /v1/topics/e/produce" + asEve + "Content-Length: 1048576\r\n\r\n" + strings.Repeat("x", 70_000))
			if s.awaitHeld((i + 1) << 20); first == nil {
				first = c
			}
		}
		require.Equal(t, 202, s.asRoot("POST", "/v1/topics/orders/produce", "x").status)
		s.awaitHeld(2 << 20) // the small request used the headroom
		require.Equal(t, 202, s.asRoot("POST", "/v1/topics/orders/produce", strings.Repeat("x", 1<<20)).status)
		response, _ := io.ReadAll(first)
		require.Contains(t, string(response), "Retry-After: 1")
		require.Contains(t, string(response), `"limit":"body_memory"`)
	})
}

func TestUnreadResponseIsEvicted(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	overEachTransport(t, func(t *testing.T, o settings) {
		o.MemoryBytes = 6 << 20
		s := newTenants(t, o)
		s.server.broker.Limits().Timeout = testTimeout / 2
		large := strings.Repeat("\xff", 1<<20)
		for range 4 {
			require.Equal(t, 202, s.asRoot("POST", "/v1/topics/e/produce?partition=0", large).status)
		}
		s.awaitStored("e", 4)
		s.awaitHeld(0)
		c := s.dial()
		require.NoError(t, tcpOf(c).SetReadBuffer(4096))
		io.WriteString(c, "GET /v1/topics/e/consume?max=4"+asEve+"\r\n")
		require.Eventually(t, func() bool { return s.server.broker.Limits().Memory.Held() > 5<<20 }, testTimeout, time.Millisecond)
		require.Equal(t, 202, s.asRoot("POST", "/v1/topics/orders/produce", large).status)
	})
}

func TestStalledBatchIsEvicted(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	overEachTransport(t, func(t *testing.T, o settings) {
		o.MaxBatchBodyBytes = 3 << 20
		s := newTenants(t, o)
		s.server.broker.Limits().Timeout = testTimeout / 2
		s.send("POST /v1/topics/e/produce/batch" + asEve + "Content-Length: 16000000\r\n\r\n" + strings.Repeat(" ", 3_500_000))
		require.Eventually(t, func() bool { return s.server.broker.Limits().BatchBodies.Held() == 3<<20 }, testTimeout, time.Millisecond)
		batch := `{"messages":[{"payload":1}]` + strings.Repeat(" ", 1_500_000) + `}`
		require.Equal(t, 202, s.asRoot("POST", "/v1/topics/orders/produce/batch", batch).status)
	})
}

// newSecured starts a server with real logins. Every password is "pw".
func newSecured(t *testing.T, o settings, grants map[string][]metastore.Grant) *served {
	o.Grants = grants
	return newServed(t, o)
}

func (s *served) by(user, method, path, body string) reply {
	r := &http.Request{Header: http.Header{}}
	r.SetBasicAuth(user, "pw")
	return s.do(method, path, []byte(body), asClient, "Authorization: "+r.Header.Get("Authorization"))
}

func grant(action string, patterns ...string) []metastore.Grant {
	return []metastore.Grant{{Action: action, Patterns: patterns}}
}

func TestRevocationEndsLongPolls(t *testing.T) {
	overEachTransport(t, func(t *testing.T, o settings) {
		may := grant("consume", "t")
		s := newSecured(t, o, map[string][]metastore.Grant{"a": may, "b": may, "c": may})
		require.Equal(t, 201, s.by("root", "POST", "/v1/topics", `{"name":"t"}`).status)
		for _, c := range []struct {
			user, method, path, body string
			status                   int
		}{
			{"a", "DELETE", "", "", 401},
			{"b", "PUT", "/grants", `{"grants":[]}`, 403},
			{"c", "PUT", "/password", `{"new_password":"x"}`, 401},
		} {
			ended := make(chan int)
			go func() { ended <- s.by(c.user, "GET", "/v1/topics/t/consume?wait=30s", "").status }()
			require.Eventually(t, func() bool { v, _ := s.engine.Describe("t"); return v.Parked == 1 }, testTimeout, time.Millisecond)
			require.Less(t, s.by("root", c.method, "/v1/users/"+c.user+c.path, c.body).status, 300)
			select {
			case status := <-ended:
				require.Equal(t, c.status, status)
			case <-time.After(testTimeout / 2):
				t.Fatal("the long poll continues")
			}
		}
	})
}

func TestPartitionsAreShared(t *testing.T) {
	s := newSecured(t, settings{OpenFiles: func() int { return 400 }},
		map[string][]metastore.Grant{"eve": grant("create", "*"), "ann": grant("create", "*")})
	require.Equal(t, 201, s.by("eve", "POST", "/v1/topics", `{"name":"e","partitions":100}`).status)
	for _, r := range []reply{
		s.by("eve", "POST", "/v1/topics", `{"name":"f"}`), s.by("eve", "PATCH", "/v1/topics/e", `{"partitions":101}`),
	} {
		require.Equal(t, 409, r.status)
		require.Contains(t, r.body, `"limit":"partitions"`)
	}
	require.Equal(t, 201, s.by("ann", "POST", "/v1/topics", `{"name":"a"}`).status)
	require.Equal(t, 201, s.by("root", "POST", "/v1/topics", `{"name":"r","partitions":100}`).status)
}

func TestChildrenAreShared(t *testing.T) {
	n, err := clusternode.Open(t.TempDir(), clusternode.Options{})
	require.NoError(t, err)
	defer n.Close()
	a := addUsers(t, n.Metastore(), map[string][]metastore.Grant{"eve": grant("create", "*"), "ann": grant("create", "*")})
	s := &served{node: &node{t: t, server: newServer(n, settings{Users: a, Children: n.Fanout})}}
	web := httptest.NewServer(s.server)
	defer web.Close()
	s.url, s.http = web.URL, web.Client()
	s.server.broker.Limits().Cursors = 48 // and 12 of headroom, for tenants that hold at most 3
	create := func(user, fields string) reply { return s.by(user, "POST", "/v1/topics", `{"name":`+fields+`}`) }
	require.Equal(t, 201, create("eve", `"e","partitions":48`).status)
	require.Equal(t, 201, create("eve", `"e1","parent":"e","partitions":3`).status)
	require.Equal(t, 201, create("eve", `"e2"`).status)
	for _, r := range []reply{
		create("eve", `"e3","parent":"e"`),
		s.by("eve", "POST", "/v1/topics/e/children", `{"child":"e2"}`),
		s.by("eve", "PATCH", "/v1/topics/e", `{"partitions":49}`),
	} {
		require.Equal(t, 409, r.status)
		require.Contains(t, r.body, `"limit":"children"`)
	}
	require.Equal(t, 201, create("ann", `"a"`).status)
	require.Equal(t, 201, create("ann", `"a1","parent":"a"`).status)
	require.Equal(t, 200, s.by("root", "POST", "/v1/topics/e/children", `{"child":"e2"}`).status)
}

func TestMetadataChangesAreShared(t *testing.T) {
	s := newTenants(t, settings{ReadTimeout: testTimeout})
	s.server.broker.Limits().Timeout = time.Millisecond
	held := func(n int64) {
		require.Eventually(t, func() bool { return s.server.broker.Limits().Changes.Held() == n }, testTimeout, time.Millisecond)
	}
	maxChanges := s.server.broker.Limits().Changes.PerTenant
	var stalled []net.Conn
	for range maxChanges {
		stalled = append(stalled, s.send("POST /v1/topics"+asEve+"Content-Length: 9\r\n\r\n{"))
	}
	held(maxChanges)
	r := s.do("POST", "/v1/topics", []byte(`{"name":"f"}`), asClient, as("eve"))
	require.Equal(t, 503, r.status)
	require.Contains(t, r.body, `"limit":"metadata_changes"`)
	require.Equal(t, 201, s.asRoot("POST", "/v1/topics", `{"name":"r"}`).status)
	for _, c := range stalled {
		c.Close()
	}
	held(0)
}

func TestOpsListenerChecksHost(t *testing.T) {
	ops := newNode(t, settings{Metrics: http.NotFoundHandler()}).server.OpsHandler()
	for url, status := range map[string]int{
		"http://evil.example/metrics": 403, "http://10.0.0.1/metrics": 404, "http://evil.example/healthz": 200,
	} {
		w := httptest.NewRecorder()
		ops.ServeHTTP(w, httptest.NewRequest("GET", url, nil))
		require.Equal(t, status, w.Code, url)
	}
}

func TestOtherTenantsNamesAreHidden(t *testing.T) {
	s := newSecured(t, settings{Metrics: http.NotFoundHandler(), MetricsUsers: []string{"prom"}},
		map[string][]metastore.Grant{"eve": append(grant("create", "S*"), grant("produce", "mine")...), "prom": nil})
	require.Equal(t, 201, s.by("root", "POST", "/v1/topics", `{"name":"secret"}`).status)
	require.Equal(t, 201, s.by("root", "POST", "/v1/topics", `{"name":"mine"}`).status)
	parent, _ := s.engine.Topic("secret")
	child, _ := s.engine.Topic("mine")
	link := metastore.ParentLink{Parent: parent.Name, ParentID: parent.ID}
	link.Child, link.Epoch, link.DelayMs = child.Name, "0123456789abcdef", 1000
	require.NoError(t, s.engine.Metastore().Propose(metastore.Attach(link, child.ID)))
	require.Contains(t, s.by("root", "GET", "/v1/topics/mine", "").body, "secret")
	for status, replies := range map[int][]reply{
		200: {s.by("eve", "GET", "/v1/topics/mine", ""), s.by("eve", "GET", "/v1/topics?limit=1", "")},
		409: {s.by("eve", "POST", "/v1/topics/mine/produce", "x"), s.by("eve", "POST", "/v1/topics", `{"name":"Secret"}`)},
		403: {s.by("eve", "GET", "/metrics", "")},
		404: {s.by("prom", "GET", "/metrics", ""), s.by("root", "GET", "/metrics", "")},
	} {
		for _, r := range replies {
			require.Equal(t, status, r.status, r.body)
			require.NotContains(t, r.body, "secret")
		}
	}
}

func TestListConfirmsNoHiddenDeadLetterTopic(t *testing.T) {
	s := newSecured(t, settings{}, map[string][]metastore.Grant{"eve": grant("produce", "mine")})
	for _, body := range []string{
		`{"name":"secret","tracked":true}`, `{"name":"mine","max_deliveries":1,"dead_letter_topic":"secret"}`,
	} {
		require.Equal(t, 201, s.by("root", "POST", "/v1/topics", body).status)
	}
	const sources = "/v1/topics?dead_letter_topic=secret"
	require.Contains(t, s.by("root", "GET", sources, "").body, "mine")
	require.Contains(t, s.by("eve", "GET", sources, "").body, `"topics":[]`)
}

func TestBrowsers(t *testing.T) {
	overEachTransport(t, func(t *testing.T, o settings) {
		o.AllowedHosts = []string{"*.Corp.example"}
		s := newServed(t, o)
		s.topic(`"name":"t"`)
		const consume, produce, own = "GET /v1/topics/t/consume", "POST /v1/topics/none/produce", "X-Narad-Client: x\r\n"
		for _, c := range []struct {
			line, host, headers string
			status              int
		}{
			{consume, "x", "Sec-Fetch-Site: cross-site\r\n", 403},
			{consume, "x", "Sec-Fetch-Site: same-site\r\n" + own, 403},
			{consume, "x", "Sec-Fetch-Site: none\r\nSec-Purpose: prefetch\r\n", 403},
			{consume, "x", "Origin: null\r\n", 403},
			{consume, "x", "Referer: http://evil.example/x\r\n", 403},
			{consume, "x", "User-Agent: Mozilla/5.0\r\n", 403},
			{consume, "x", "User-Agent: Mozilla/5.0\r\nOrigin: http://x\r\n" + own, 204},
			{consume, "x", "User-Agent: Mozilla/5.0\r\nSec-Fetch-Site: same-origin\r\n", 204},
			{consume, "x", "User-Agent: node\r\nSec-Fetch-Mode: cors\r\n", 204},
			{produce, "x", "Origin: http://x:81\r\nContent-Length: 0\r\n" + own, 403},
			{"DELETE /v1/topics/t", "x", "Sec-Fetch-Site: cross-site\r\n", 403},
			{"GET /v1/topics", "x", "Sec-Fetch-Site: cross-site\r\n", 200},
			{consume, "evil.example:7942", "", 403},
			{consume, "127.0.0.1.evil.example", "", 403},
			{consume, "evilcorp.example", "", 403},
			{"GET /v1/topics", "localhost.evil.example.", "", 403},
			{"GET /healthz", "evil.example", "", 200},
			{consume, "q.corp.example.:1", "", 204},
			{consume, "narad.default.svc.cluster.local", "", 204},
			{consume, "[::ffff:10.0.0.1]:7942", "", 204},
			{consume, "10.0.0.1", "", 204},
		} {
			conn, from := s.dialDirect()
			resp, text := ask(t, conn, from, c.line+" HTTP/1.1\r\nHost: "+c.host+"\r\n"+c.headers+"\r\n")
			require.Equal(t, c.status, resp.StatusCode, "%v: %s", c, text)
		}
	})
}
