package server

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/sim"
	"narad/sim/simcluster"
)

// A read holds its memory while it waits for other nodes, because what they report takes memory.
func TestReadsReserveMemoryBeforeTheyQueryNodes(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Leader()
		m.Create(engine.TopicSpec{Name: "parent", Partitions: 3})
		m.Create(engine.TopicSpec{Name: "child", Partitions: 3})
		var s *Server
		m.Do(func(n *clusternode.Node) { s = newServer(n, settings{Cluster: n, Children: n.Fanout}) })
		serve := func(r *http.Request) (wait func()) {
			return m.Go(func(*clusternode.Node) {
				w := httptest.NewRecorder()
				s.ServeHTTP(w, r)
				require.Less(t, w.Code, 300, w.Body.String())
			})
		}
		attach := httptest.NewRequest("POST", "http://localhost/v1/topics/parent/children", strings.NewReader(`{"child":"child"}`))
		attach.Header.Set("Content-Type", "application/json")
		serve(attach)()

		c.World.Net().Configure(sim.NetConfig{Delay: sim.Range{Min: 50 * time.Millisecond, Max: 50 * time.Millisecond}})
		for _, path := range []string{"topics/parent", "topics/parent/children", "cluster/members?detail=true"} {
			wait := serve(httptest.NewRequest("GET", "http://localhost/v1/"+path, nil))
			c.Sleep(50 * time.Millisecond)
			require.Positive(t, s.broker.Limits().Reads.Held(), path)
			wait()
			require.Zero(t, s.broker.Limits().Reads.Held(), path)
		}
	})
}
