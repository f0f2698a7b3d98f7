package conformance

import (
	"errors"
	"net/http"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// balancer sends each request to the next node.
type balancer struct {
	http.Transport
	nodes []*testcluster.Node
	turn  atomic.Uint32
}

func (b *balancer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Host = b.nodes[int(b.turn.Add(1))%len(b.nodes)].API
	return b.Transport.RoundTrip(r)
}

func launch(t *testing.T, env ...string) []*testcluster.Node {
	path, err := testcluster.Binary()
	require.NoError(t, err)
	c, err := testcluster.Launch(testcluster.Config{Binary: path, Dir: t.TempDir(), Nodes: 3, Env: env})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c.Nodes
}

// TestCluster runs the test cases round-robin against three real nodes.
func TestCluster(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	nodes := launch(t)
	for i, s := range loadCases(t) {
		target := Target{URL: nodes[i%len(nodes)].URL(), Features: []string{"open"}, Cluster: true, Client: described(t)}
		if err := runUndisturbed(t, nodes, target, s); !errors.Is(err, ErrSkipped) {
			require.NoError(t, err)
		}
	}
}

// runUndisturbed runs a case, and reruns it if it failed while an RPC timed out or was cancelled. A
// consume skips a slow owner after 50 ms, which can reorder messages, and the cases expect order.
func runUndisturbed(t *testing.T, nodes []*testcluster.Node, target Target, s Case) (err error) {
	for range 4 {
		before := callsGivenUp(t, nodes)
		err = Run(t.Context(), target, s)
		if err == nil || errors.Is(err, ErrSkipped) || slices.Equal(before, callsGivenUp(t, nodes)) {
			break
		}
		t.Log("a node was slow:", err)
	}
	return err
}

var givenUp = regexp.MustCompile(`narad_cluster_rpc_requests_total\{.*"(timeout|cancelled)"\} [1-9].*`)

func callsGivenUp(t *testing.T, nodes []*testcluster.Node) (series []string) {
	for _, n := range nodes {
		metrics, err := n.Get("/metrics")
		require.NoError(t, err)
		series = append(series, givenUp.FindAllString(metrics, -1)...)
	}
	return series
}

// TestClusterBehindABalancer sends each step to a different node, with security on.
func TestClusterBehindABalancer(t *testing.T) {
	testsize.Require(t, testsize.Soak) // needs an idle machine: changes must propagate within 1 s
	nodes := launch(t, "NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD="+adminPassword)
	require.NotZero(t, runAll(t, Target{
		URL: nodes[0].URL(), User: "admin", Password: adminPassword, Features: []string{"secured"},
		Client: &http.Client{Transport: &balancer{nodes: nodes}}, Cluster: true,
	}))
}
