package server

import (
	"net/http/httptest"
	"slices"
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
	const expire, parentWorked, childWorked = `,"expire":true`, "t", "c"
	for _, c := range []struct {
		name              string
		nodes             int
		worked            []string // the topics whose workers have come, and gone again
		parent, child     string   // more settings
		then, body        string   // a request that follows the produce
		status            int
		inParent, inChild int64 // what is left
	}{
		{name: "no workers yet", inParent: 1, inChild: 1},
		{name: "the parent only feeds", worked: []string{childWorked}, inChild: 1},
		{name: "a replica child", worked: []string{parentWorked}, inParent: 1},
		{name: "both have workers", worked: []string{parentWorked, childWorked}, inParent: 1, inChild: 1},
		{name: "one node has no replica child", nodes: 1, worked: []string{parentWorked}, inParent: 1, inChild: 1},
		{name: "a backoff is for workers", worked: []string{parentWorked}, child: `,"backoff_ms":[1]`, inParent: 1, inChild: 1},
		{name: "the parent expires", worked: []string{parentWorked}, parent: expire, inChild: 1},
		{name: "the child expires", worked: []string{childWorked}, child: expire, inParent: 1},
		{
			name: "a detached child", worked: []string{parentWorked},
			then: "DELETE /t/children/c", status: 204, inParent: 1, inChild: 1,
		},
		{
			name: "a job of the child's own", worked: []string{parentWorked},
			then: "POST /c/produce", body: "1", status: 202, inParent: 1, inChild: 2,
		},
		{
			name: "dead letters with a watcher", worked: []string{childWorked},
			then: "POST ", body: `{"name":"s","max_deliveries":1,"dead_letter_topic":"t"}`, status: 201,
			inParent: 1, inChild: 1,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{Nodes: c.nodes}, func(cl *simcluster.Cluster) {
				at := cl.Leader()
				restart := func() { // only the metadata may remember the workers
					cl.Sleep(5 * time.Second)
					for _, m := range cl.Members {
						m.Stop()
						m.Start()
						m.AwaitReady()
					}
				}
				poll := func(topic string) {
					if slices.Contains(c.worked, topic) {
						sendTo(t, at, "GET /"+topic+"/consume", "", 204)
					}
				}
				sendTo(t, at, "POST ", `{"name":"t",`+hourlyJobs+c.parent+`}`, 201)
				poll("t")
				restart()
				sendTo(t, at, "POST ", `{"name":"c","parent":"t",`+hourlyJobs+c.child+`}`, 201)
				poll("c")
				at.Produce("t", 0, "m")
				if c.then != "" {
					sendTo(t, at, c.then, c.body, c.status)
				}
				restart()
				cl.Sleep(70 * time.Minute)
				require.Equal(t, c.inParent, storedIn(t, at, "t"))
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

func TestDeadLettersOutlastTheirSource(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	simcluster.Run(t, simcluster.Config{Nodes: 1}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		sendTo(t, at, "POST ", `{"name":"dead",`+hourlyJobs+`}`, 201)
		sendTo(t, at, "POST ", `{"name":"watcher","parent":"dead"}`, 201)
		sendTo(t, at, "POST ", `{"name":"t","max_deliveries":1,"dead_letter_topic":"dead"}`, 201)
		sendTo(t, at, "GET /watcher/consume", "", 204)
		at.Produce("dead", 0, "m")
		sendTo(t, at, "DELETE /t", "", 204)
		cl.Sleep(70 * time.Minute)
		require.EqualValues(t, 1, storedIn(t, at, "dead"))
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
