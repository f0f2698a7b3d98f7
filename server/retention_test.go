package server

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clusternode "narad/cluster/node"
	"narad/cluster/remote"
	"narad/engine"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

const hourlyJobs = `"tracked":true,"partitions":1,"retention_ms":3600000`

// storedIn returns how many offsets the first partition of a topic has.
func storedIn(t *testing.T, m *simcluster.Member, topic string) (n int64) {
	m.Do(func(node *clusternode.Node) {
		stats, err := node.TopicStats(topic, 0)
		require.NoError(t, err)
		n = stats.Partitions[0].HighWatermark - stats.Partitions[0].Oldest
	})
	return n
}

// RTY-03: of linked topics, the retention empties only those whose jobs are done elsewhere.
func TestCopiesFreeTheirSpace(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates hours
	for _, c := range []struct {
		name            string
		nodes           int
		worked          []string // the topics whose workers have come, and gone again
		child           string   // more settings
		detached        bool
		parent, inChild int64 // what is left
	}{
		{name: "no workers yet", nodes: 3, parent: 1, inChild: 1},
		{name: "the parent only feeds", nodes: 3, worked: []string{"c"}, inChild: 1},
		{name: "a replica child", nodes: 3, worked: []string{"t"}, parent: 1},
		{name: "both have workers", nodes: 3, worked: []string{"t", "c"}, parent: 1, inChild: 1},
		{name: "one node has no replica child", nodes: 1, worked: []string{"t"}, parent: 1, inChild: 1},
		{name: "a backoff is for workers", nodes: 3, worked: []string{"t"}, child: `,"backoff_ms":[1]`, parent: 1, inChild: 1},
		{name: "a detached child", nodes: 3, worked: []string{"t"}, detached: true, parent: 1, inChild: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{Nodes: c.nodes}, func(cl *simcluster.Cluster) {
				at := cl.Leader()
				sendTo(t, at, "POST ", `{"name":"t",`+hourlyJobs+`}`, 201)
				sendTo(t, at, "POST ", `{"name":"c","parent":"t",`+hourlyJobs+c.child+`}`, 201)
				for _, topic := range c.worked {
					sendTo(t, at, "GET /"+topic+"/consume", "", 204)
				}
				at.Produce("t", 0, "m")
				cl.Sleep(5 * time.Second)
				if c.detached {
					sendTo(t, at, "DELETE /t/children/c", "", 204)
				}
				for _, m := range cl.Members { // only the metadata may remember the workers
					m.Stop()
					m.Start()
					m.AwaitReady()
				}
				cl.Sleep(70 * time.Minute)
				require.Equal(t, c.parent, storedIn(t, at, "t"))
				require.Equal(t, c.inChild, storedIn(t, at, "c"))
			})
		})
	}
}

// RTY-03: a delay child gets its messages from a parent whose retention is shorter than the delay.
func TestParentWaitsForItsChild(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	simcluster.Run(t, simcluster.Config{Nodes: 1}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		sendTo(t, at, "POST ", `{"name":"t",`+hourlyJobs+`}`, 201)
		sendTo(t, at, "POST ", `{"name":"c","parent":"t","fanout_delay_ms":10800000}`, 201)
		at.Produce("t", 0, "m")
		d, err := at.Consume("t", 0, time.Second)
		require.NoError(t, err)
		require.NoError(t, at.Ack(d))
		cl.Sleep(3*time.Hour + time.Minute)
		sendTo(t, at, "GET /c/consume", "", 200)
		at.Stop() // the next process must find out again how far the child has got
		at.Start()
		cl.Sleep(10 * time.Minute)
		require.Zero(t, storedIn(t, at, "t"))
	})
}

// A job that is older than the link is in no child, so it stays, and its topic lacks consumers.
func TestParentKeepsItsEarlierJobs(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	simcluster.Run(t, simcluster.Config{Nodes: 1}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		sendTo(t, at, "POST ", `{"name":"t",`+hourlyJobs+`}`, 201)
		at.Produce("t", 0, "m")
		sendTo(t, at, "POST ", `{"name":"c","parent":"t"}`, 201)
		sendTo(t, at, "GET /c/consume", "", 204)
		cl.Sleep(70 * time.Minute)
		require.EqualValues(t, 1, storedIn(t, at, "t"))
		require.NotContains(t, sendTo(t, at, "GET /t", "", 200), "fanout_only")
	})
}

func TestRemoteTargetFreesItsSpace(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	simcluster.Run(t, simcluster.Config{Nodes: 1}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		want := map[string]int64{"spare": 0, "worked": 1, "used": 2}
		for topic := range want {
			sendTo(t, at, "POST ", `{"name":"`+topic+`",`+hourlyJobs+`}`, 201)
		}
		at.Produce("used", 0, "a job of its own")
		cl.Sleep(time.Second)
		for topic := range want {
			w := httptest.NewRecorder()
			r := httptest.NewRequest("POST", "http://localhost/v1/topics/"+topic+"/produce/batch",
				strings.NewReader(`{"messages":[{"payload":1}]}`))
			r.Header.Set(clientHeader, "test")
			r.Header.Set(remote.SpareHeader, "true")
			at.Do(func(n *clusternode.Node) { newServer(n, settings{Cluster: n, Env: n.Env()}).ServeHTTP(w, r) })
			require.Equal(t, 202, w.Code, w.Body)
		}
		cl.Sleep(time.Second)
		sendTo(t, at, "GET /worked/consume", "", 200)
		cl.Sleep(time.Second)
		at.Stop()
		at.Start()
		cl.Sleep(70 * time.Minute)
		for topic, n := range want {
			require.Equal(t, n, storedIn(t, at, topic), topic)
		}
	})
}

// RET-05, RTY-03: every replica keeps an open job, and gives up the finished ones behind it.
func TestReplicasKeepOnlyOpenJobs(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const finished, jobBytes = 20, 8 << 10
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		sendTo(t, at, "POST ", `{"name":"t","replicas":3,`+hourlyJobs+`}`, 201)
		cl.Sleep(10 * time.Second)
		require.NoError(t, at.Try(func(n *clusternode.Node) error {
			return n.Produce(engine.Message{Topic: "t", Payload: []byte("open"), Delay: 2 * time.Hour})
		}))
		for range finished {
			at.Produce("t", 0, strings.Repeat("x", jobBytes))
			d, err := at.Consume("t", 0, time.Second)
			require.NoError(t, err)
			require.NoError(t, at.Ack(d))
		}
		restarted := cl.Others(at)[0]
		restarted.Stop()
		restarted.Start()
		requireAtMost := func(bytes int64) {
			for _, m := range cl.Members {
				m.Do(func(n *clusternode.Node) {
					v, err := n.Engine.Describe("t")
					require.NoError(t, err)
					require.True(t, v.Partitions[0].LogKnown, m.ID)
					require.LessOrEqual(t, v.Partitions[0].Bytes, bytes, m.ID)
				})
			}
		}
		cl.Sleep(2*time.Hour + time.Minute)
		requireAtMost(jobBytes)

		d, err := at.Consume("t", 0, time.Second)
		require.NoError(t, err)
		require.Equal(t, "open", string(d.Payload))
		require.NoError(t, at.Ack(d))
		cl.Sleep(10 * time.Minute)
		requireAtMost(0)
	})
}
