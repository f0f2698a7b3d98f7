package main

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

const copierPassword = "the password of the copier"

// region is a secured cluster of three processes.
type region struct {
	*testcluster.Cluster
	t *testing.T
}

func newRegion(t *testing.T, env ...string) region {
	binary := buildBinary(t)
	env = append(env, "NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD=root",
		"NARAD_CLUSTER_SECRET=a cluster secret of enough length")
	c, err := testcluster.Launch(testcluster.Config{Binary: binary, Dir: t.TempDir(), Nodes: 3, Env: env})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return region{c, t}
}

func (r region) run(stdin, line string) string {
	r.t.Helper()
	return persist(r.t, stdin, strings.Fields(line+" -u admin -p root -s "+r.Nodes[1].URL())...)
}

// expect retries a request until the response has the given status and contains texts.
func (r region) expect(line, body string, status int, texts ...string) (resp string) {
	r.t.Helper()
	method, path, _ := strings.Cut(line, " ")
	uncertain := false
	require.EventuallyWithT(r.t, func(t *assert.CollectT) {
		q, _ := http.NewRequest(method, r.Nodes[2].URL()+path, strings.NewReader(body))
		q.SetBasicAuth("admin", "root")
		q.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(q)
		require.NoError(t, err)
		defer response.Body.Close()
		b, _ := io.ReadAll(response.Body)
		resp = string(b)
		if uncertain && status == http.StatusNoContent && response.StatusCode == http.StatusNotFound {
			return // an earlier attempt succeeded
		}
		uncertain = uncertain || response.StatusCode == http.StatusServiceUnavailable
		require.Equal(t, status, response.StatusCode, resp)
		for _, text := range texts {
			require.Contains(t, resp, text)
		}
	}, 2*time.Minute, 200*time.Millisecond, line)
	return resp
}

// front puts a TLS load balancer in front of the nodes.
func (r region) front() (url, caFile string) {
	var turn atomic.Uint32
	s := httptest.NewTLSServer(&httputil.ReverseProxy{
		ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host = "http", r.Nodes[turn.Add(1)%3].API
		},
	})
	r.t.Cleanup(s.Close)
	caFile = filepath.Join(r.t.TempDir(), "ca.pem")
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	require.NoError(r.t, os.WriteFile(caFile, ca, 0o600))
	return s.URL, caFile
}

func (r region) kill() {
	for _, n := range r.Nodes {
		require.NoError(r.t, n.Kill())
	}
}

// The remote cluster goes down for a while and catches up automatically. The source is then lost,
// and the remote still has its messages (FAN-10, FAN-12, FAN-13, FAIL-33).
func TestTwoClusters(t *testing.T) {
	testsize.Require(t, testsize.Long)
	there := newRegion(t)
	url, ca := there.front()
	here := newRegion(t, "NARAD_REMOTES_API_HOP_ENCRYPTED=true", "NARAD_REMOTES_ALLOW_ADDRESSES=127.0.0.1",
		"NARAD_REMOTES_ALLOWED_PORTS="+url[strings.LastIndex(url, ":")+1:])
	there.run("", "topic add orders")
	there.run(copierPassword+"\n", "user add copier --grant produce:orders --user-password-stdin")
	here.run("", "topic add orders --expire") // so that there is a headroom
	here.run(copierPassword+"\n", "remote add dr --username copier --remote-password-stdin "+
		"--compression zstd --url "+url+" --ca-file "+ca)
	const children = "/v1/topics/orders/children"
	here.expect("POST "+children, `{"child":"far","remote":"dr","dry_run":true}`, 200, `"zstd":true`)
	here.expect("POST "+children, `{"child":"far","remote":"dr","remote_topic":"x"}`, 409, `"forbidden"`)
	here.run("", "topic attach orders far --remote dr --lanes 2")

	missing := map[string]string{}
	produce := func() {
		for _, p := range []string{`{"a": "<&>"}`, ` {} `, "\xff\x00", "null", "{\"\xff\":1}", strings.Repeat("x", 1<<20)} {
			key := fmt.Sprint(len(missing))
			here.expect("POST /v1/topics/orders/produce?key=%FF"+key, p, 202)
			missing["\xff"+key] = p
		}
	}
	produce()
	here.run("", "topic wait orders far --lag-zero --interval 100ms")
	there.kill()
	produce()
	here.expect("GET "+children+"?partitions=true", "", 200, `"state":"unavailable"`, `_headroom_seconds":604`)
	here.expect("DELETE /v1/topics/orders", "", 409, `"lag_messages"`)
	require.NoError(t, testcluster.StartAll(there.Nodes...))
	here.expectRoutesOfRemotes()
	here.expect("GET "+children, "", 200, `"lag_messages":0,"lag_complete":true`, `"state":"running"`)
	backup := t.TempDir()
	here.run("", "backup "+backup)
	saved := readManifest(t, backup)
	require.Len(t, saved.Topics, 1)
	require.Equal(t, []string{"the remote dr", "the remote child far of orders"}, saved.Lacks)
	here.expect("DELETE "+children+"/far", "", 204)
	here.expect("DELETE /v1/remotes/dr", "", 204)
	here.kill()
	here.expectNoPassword()

	c, err := client.New(there.Nodes[0].URL(), client.Options{Username: "admin", Password: "root"})
	require.NoError(t, err)
	for end := time.Now().Add(2 * time.Minute); len(missing) > 0; {
		require.True(t, time.Now().Before(end), "%d messages are missing", len(missing))
		m, err := c.Consume(t.Context(), "orders", client.ConsumeOptions{Wait: time.Second})
		if err != nil {
			continue
		}
		if want, found := missing[string(m.Key)]; found {
			require.True(t, want == string(m.Payload), "%.40q is %.40q", want, m.Payload)
			delete(missing, string(m.Key))
		}
	}
}

func (r region) expectRoutesOfRemotes() {
	r.expect("GET /v1/topics?limit=1", "", 200, `"partitions":0`, `"next_page_token":"far"`)
	r.expect("GET /v1/topics/far", "", 200, `"parent":"orders"`, `"lanes":2`)
	r.expect("POST /v1/topics/far/produce", "x", 409)
	r.expect("GET /v1/topics/far/consume", "", 409)
	r.expect("POST /v1/topics", `{"name":"far"}`, 409)
	r.expect("PATCH /v1/topics/orders", `{"retention_ms":3600000}`, 409)
	r.expect("POST /v1/topics/orders/children/far/pause", `{"reason":"x"}`, 200, `"paused_by":"admin"`)
	r.expect("POST /v1/topics/orders/children/far/resume", "", 200, `"paused":false`)
	r.expect("POST /v1/topics/orders/children/far/skip", `{"partition":0,"offset":0}`, 409)
	r.expect("GET /v1/remotes", "", 200, `"links":["orders/far"]`, `"node":"n1","state":"ready"`)
	r.expect("GET /v1/remotes/other", "", 404)
	r.expect("DELETE /v1/remotes/dr", "", 409)
	for _, bad := range []string{`{}`, `{"username":"x"}`, `{"password":"x"}`, `{"limits":{"max_in_flight":0}}`} {
		r.expect("PATCH /v1/remotes/dr", bad, 400)
	}
	r.expect("PATCH /v1/remotes/dr", `{"limits":{"max_in_flight":3}}`, 200, `_flight":3`, `"zstd"`)
	r.expect("POST /v1/remotes/dr/test", `{"topic":"orders"}`, 200, `"remote":"dr","result":"pass"`)
	r.expect("POST /v1/cluster/reencrypt-remotes", "", 200, `"already_current":["dr"]`)
	r.expect("GET /metrics", "", 200, "narad_fanout_remote_retention_headroom_seconds{",
		`narad_remote_credential_key_current{remote="dr"} 1`)
}

// expectNoPassword checks that the password is in no metastore or log.
func (r region) expectNoPassword() {
	for _, n := range r.Nodes {
		require.NotContains(r.t, n.Process().Log(), copierPassword)
		for _, file := range []string{"raft.db", "fsm.db"} {
			b, err := os.ReadFile(filepath.Join(n.Dir, testcluster.DataDir, "raft", file))
			require.NoError(r.t, err)
			require.False(r.t, strings.Contains(string(b), copierPassword))
		}
	}
}
