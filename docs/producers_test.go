//go:build unix

package docs

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

// drivers send one job with each of the example producers. Their arguments are a topic, the seconds
// to retry for, and perhaps an ID. TIMES repeats the payload. They print the ID, or else the error's
// code and its doubt.
var drivers = map[string][]string{
	"python3": {"-B", "-c", `
import os, sys, narad
topic, patience, id = (sys.argv[1:] + [None])[:3]
try:
    print(narad.Producer(retry_for=int(patience)).produce(
        topic, "grüß" * int(os.getenv("TIMES", 1)), id=id, key="k &ü", delay=3600, headers={"by": "zoë"}))
except narad.ProduceError as e:
    print(e.code or "-", str(e.maybe_stored).lower(), e)
`},
	"node": {"--input-type=module", "-e", `
import { Producer } from "./narad.mjs";
const [topic, patience, id] = process.argv.slice(1);
console.log(await new Producer({ retryForMs: 1000 * patience })
  .produce(topic, "grüß".repeat(process.env.TIMES ?? 1), { id, key: "k &ü", delayMs: 3600e3, headers: { by: "zoë" } })
  .catch((e) => [e.code ?? "-", e.maybeStored, e.message].join(" ")));
`},
}

// securedCluster has three nodes with a private authority, of which the first is down.
type securedCluster struct {
	authority *testcluster.Authority
	pair      testcluster.KeyPair
	caFile    string
	urls      []string
	admin     *client.Client
}

const password = "the password of a test"

// startSecuredCluster creates a replicated topic for each driver, and the user "shop".
func startSecuredCluster(t *testing.T) *securedCluster {
	dir := t.TempDir()
	s := &securedCluster{authority: testcluster.NewAuthority(), caFile: filepath.Join(dir, "ca.crt")}
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	c, err := testcluster.New(testcluster.Config{Binary: binary, Dir: dir, Nodes: 3, Env: []string{
		"NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD=" + password,
	}})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	c.UseHTTPS(dir, s.authority.ClientConfig())
	var hosts []string
	for _, n := range c.Nodes {
		host, _, err := net.SplitHostPort(n.API)
		require.NoError(t, err)
		hosts, s.urls = append(hosts, host), append(s.urls, n.URL())
	}
	s.pair = s.authority.Issue(time.Now().Add(time.Hour), hosts...)
	require.NoError(t, s.authority.Write(dir, s.pair))
	require.NoError(t, testcluster.StartAll(c.Nodes...))

	s.admin, err = client.New(s.urls[1], client.Options{Username: "admin", Password: password, CAFile: s.caFile})
	require.NoError(t, err)
	t.Cleanup(s.admin.Close)
	_, err = s.admin.CreateUser(t.Context(), "shop", password, []client.Grant{{Action: "produce", Patterns: []string{"*"}}})
	require.NoError(t, err)
	for topic := range drivers {
		spec := client.TopicSpec{Name: topic, Replicas: 3, Retry: client.Retry{Tracked: true}}
		_, err = s.admin.CreateTopic(t.Context(), spec)
		require.NoError(t, err)
	}
	require.NoError(t, c.Nodes[0].Kill())
	return s
}

// lossyProxy stands before a live node, and breaks the connection instead of passing on the first
// losses of its 202s.
func (s *securedCluster) lossyProxy(t *testing.T, losses int32) (address string) {
	target, err := url.Parse(s.urls[2])
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = &http.Transport{TLSClientConfig: s.authority.ClientConfig(), DisableKeepAlives: true}
	var accepted atomic.Int32
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.StatusCode == http.StatusAccepted && accepted.Add(1) <= losses {
			r.Body.Close()
			panic(http.ErrAbortHandler)
		}
		return nil
	}
	cert, err := tls.X509KeyPair([]byte(s.pair.Cert), []byte(s.pair.Key))
	require.NoError(t, err)
	server := httptest.NewUnstartedServer(proxy)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.URL
}

func TestProducers(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	s := startSecuredCluster(t)
	for language, driver := range drivers {
		t.Run(language, func(t *testing.T) {
			needs(t, language)
			topic := language
			run := func(env string, args ...string) string {
				cmd := exec.CommandContext(t.Context(), language, append(driver, args...)...)
				cmd.Dir = "examples/producers"
				cmd.Env = append(cleanEnv(), "PYTHONUTF8=1", "NARAD_USER=shop", "NARAD_PASS="+password,
					"NARAD_CACERT="+s.caFile, "NARAD_ADDR="+strings.Join(s.urls, ","))
				cmd.Env = append(cmd.Env, strings.Fields(env)...)
				out, err := cmd.CombinedOutput()
				require.NoError(t, err, "%s", out)
				return strings.TrimSpace(string(out))
			}
			const asIs = "UNUSED="

			// The first job may meet the failover, and the second is its duplicate.
			for range 2 {
				require.Equal(t, "order 41/ü", run(asIs, topic, "60", "order 41/ü"))
			}
			file := filepath.Join(t.TempDir(), "password") // as a Windows editor saves it
			require.NoError(t, os.WriteFile(file, []byte("\ufeff"+password+"\r\n"), 0o600))
			require.Equal(t, "order 41/ü", run("NARAD_PASS= NARAD_PASS_FILE="+file, topic, "60", "order 41/ü"))
			// Wherever it begins, it meets the node that is down, and stores this job three times.
			random := run(fmt.Sprint("NARAD_ADDR=", s.urls[0], ",", s.lossyProxy(t, 2)), topic, "60")
			require.Len(t, random, 36)
			require.Regexp(t, "^- true .*may have been stored$", run("NARAD_ADDR="+s.lossyProxy(t, 1), topic, "0", "lost"))

			// With a day's patience, these end only because they do not retry.
			require.Regexp(t, "^unauthenticated false ", run("NARAD_PASS=wrong", topic, "86400"))
			require.Regexp(t, "^topic_not_found false ", run(asIs, "nothing", "86400"))
			require.Regexp(t, "^invalid_argument false ", run(asIs, topic, "86400", ""))
			// The node refuses this one, and closes the connection, while it is being sent.
			require.Regexp(t, "^too_large false .*413", run("TIMES=5000000", topic, "86400"))
			require.Regexp(t, "^- false .*certificate", run("NARAD_CACERT=", topic, "86400"))
			require.Regexp(t, "(?i)^- false .*refused", run("NARAD_ADDR="+s.urls[0], topic, "0"))

			// A web server that is not Narad has stored nothing, whatever it says.
			other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusAccepted)
			}))
			defer other.Close()
			require.Regexp(t, "^- true .*202", run("NARAD_ADDR="+other.URL, topic, "86400"))

			var ids []string
			for m, err := range s.admin.OpenMessages(t.Context(), topic, client.MessageFilter{All: true}) {
				require.NoError(t, err)
				require.Equal(t, client.StateDelayed, m.State)
				got := []string{string(m.Message.Payload), string(m.Message.Key), m.Message.Headers["by"]}
				require.Equal(t, []string{"grüß", "k &ü", "zoë"}, got)
				ids = append(ids, m.Message.ID)
			}
			require.Equal(t, []string{"order 41/ü", random, "lost"}, ids)
		})
	}
}

// bursts make 2,000 calls that overlap, and then one more. None may retry, so the producer must not
// take the loss of a connection that it has kept for a failure.
var bursts = map[string][]string{
	"python3": {"-B", "-c", `
import concurrent.futures, narad
producer = narad.Producer(retry_for=0, timeout=600)
with concurrent.futures.ThreadPoolExecutor(2000) as pool:
    list(pool.map(lambda _: producer.produce("burst", "x"), range(2000)))
producer.produce("last", "x")
`},
	"node": {"--input-type=module", "-e", `
import { Producer } from "./narad.mjs";
const producer = new Producer({ retryForMs: 0, timeoutMs: 600e3 });
await Promise.all(Array.from({ length: 2000 }, () => producer.produce("burst", "x")));
await producer.produce("last", "x");
`},
}

func TestProducersBoundAndReplaceConnections(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const maxConnections = 64
	type requestsKey struct{}
	for language, burst := range bursts {
		t.Run(language, func(t *testing.T) {
			needs(t, language)
			var connections, stored atomic.Int32
			allBusy := make(chan struct{})
			handle := func(w http.ResponseWriter, r *http.Request) {
				<-allBusy
				requests := r.Context().Value(requestsKey{}).(*int)
				if *requests++; *requests > 1 && strings.Contains(r.URL.Path, "last") {
					panic(http.ErrAbortHandler) // as if it had closed the idle connection just now
				}
				stored.Add(1)
				w.Header().Set("X-Narad-Id", "any")
				w.WriteHeader(http.StatusAccepted)
			}
			server := httptest.NewUnstartedServer(http.HandlerFunc(handle))
			server.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
				if connections.Add(1) == maxConnections {
					close(allBusy)
				}
				return context.WithValue(ctx, requestsKey{}, new(int))
			}
			server.Start()
			defer server.Close()

			cmd := exec.CommandContext(t.Context(), language, burst...)
			cmd.Dir, cmd.Env = "examples/producers", append(cleanEnv(), "NARAD_ADDR="+server.URL)
			out, err := cmd.CombinedOutput()
			require.NoError(t, err, "%s", out)
			require.EqualValues(t, 2001, stored.Load())
			require.EqualValues(t, maxConnections+1, connections.Load())
		})
	}
}
