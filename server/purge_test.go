package server

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/sim/simcluster"
)

// A node that owns a partition is down during a purge, with leased, delayed and waiting messages
// there and undispatched ones in its WAL. All nodes lose power some time after the response.
func TestPurgeWithAnOwnerDown(t *testing.T) {
	for _, pause := range []time.Duration{0, 5 * time.Millisecond, time.Second} {
		simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
			at := c.Leader()
			down := c.Others(at)[0]
			sendTo(t, at, "POST ", `{"name":"t","tracked":true}`, 201)
			for p := range int32(3) {
				at.Produce("t", p, "leased")
				d, err := at.Consume("t", p, time.Second)
				require.NoError(t, err)
				require.NotNil(t, d)
				sendTo(t, at, fmt.Sprintf("POST /t/produce?partition=%d&delay=2m", p), "delayed", 202)
				down.Produce("t", p, "waiting")
			}
			down.Produce("t", 0, "undispatched")
			down.Kill()
			sendTo(t, at, fmt.Sprint("POST /t/produce?id=a&partition=", ownedBy(c, down)), "spilled", 202)
			sendTo(t, at, "POST /t/purge", "", 200)
			var want, got []string
			for p := range int32(3) {
				want = append(want, fmt.Sprint("new ", p))
				at.Produce("t", p, want[p])
			}
			c.Sleep(pause)
			for _, m := range c.Members {
				m.Machine.PowerLoss()
			}
			for _, m := range c.Members {
				m.Start()
			}
			c.Sleep(3 * time.Minute)
			for p := range int32(3) {
				for {
					d, err := down.Consume("t", p, time.Second)
					if d == nil {
						require.ErrorIs(t, err, engine.ErrEmpty)
						break
					}
					got = append(got, string(d.Payload))
					require.NoError(t, down.Ack(d))
				}
			}
			slices.Sort(got)
			require.Equal(t, want, slices.Compact(got)) // a rerouted message may be stored twice
		})
	}
}

func ownedBy(c *simcluster.Cluster, m *simcluster.Member) (partition int32) {
	for c.Owner("t", partition) != m {
		partition++
	}
	return partition
}

// sendTo makes a request below /v1/topics, requires its status and returns the response's body.
func sendTo(t *testing.T, m *simcluster.Member, request, body string, status int) string {
	method, path, _ := strings.Cut(request, " ")
	resolved := strings.Replace("/v1/topics"+path, "/topics/../", "/", 1)
	w := httptest.NewRecorder()
	r := httptest.NewRequest(method, "http://localhost"+resolved, strings.NewReader(body))
	r.Header.Set(clientHeader, "test")
	m.Do(func(n *clusternode.Node) {
		newServer(n, settings{Cluster: n, Children: n.Fanout, Env: n.Env()}).ServeHTTP(w, r)
	})
	require.Equal(t, status, w.Code, "%s: %s", request, w.Body)
	return w.Body.String()
}
