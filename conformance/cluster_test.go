package conformance

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/fleet"
	"narad/internal/testprog"
)

// balancer sends each request to the next node.
type balancer struct {
	http.Transport
	nodes []*fleet.Node
	turn  atomic.Uint32
}

func (b *balancer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Host = b.nodes[int(b.turn.Add(1))%len(b.nodes)].API
	return b.Transport.RoundTrip(r)
}

// TestCluster runs the stories against three real processes, each step at any node.
func TestCluster(t *testing.T) {
	t.Parallel()
	path, err := testprog.Narad()
	require.NoError(t, err)
	c, err := fleet.Launch(fleet.Config{Binary: path, Dir: t.TempDir(), Nodes: 3, Env: []string{
		"NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD=" + adminPassword,
	}})
	require.NoError(t, err)
	defer c.Close()
	require.NotZero(t, play(t, Target{
		URL: c.Nodes[0].URL(), User: "admin", Password: adminPassword, Features: []string{"secured"},
		Client: &http.Client{Transport: &balancer{nodes: c.Nodes}},
	}))
	for _, n := range c.Nodes {
		require.NoError(t, n.Stop())
	}
}
