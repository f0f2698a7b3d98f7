package server

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clusternode "narad/cluster/node"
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

// RTY-03: of linked topics, the retention empties only those whose settings say so. Which of them
// have had workers makes no difference.
func TestLinkedTopicsKeepTheirJobs(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates hours
	for _, c := range []struct {
		name              string
		worked            string // the topic whose workers have come, and gone again
		parent, child     string // more settings
		inParent, inChild int64  // what is left
	}{
		{name: "the parent's workers are late", worked: "c", inParent: 1, inChild: 1},
		{name: "the child's workers are late", worked: "t", inParent: 1, inChild: 1},
		{name: "a replica child", worked: "t", child: `,"expire":true`, inParent: 1},
		{name: "the parent only feeds", worked: "c", parent: `,"fanout_only":true`, inChild: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(cl *simcluster.Cluster) {
				at := cl.Leader()
				sendTo(t, at, "POST ", `{"name":"t",`+hourlyJobs+c.parent+`}`, 201)
				sendTo(t, at, "POST ", `{"name":"c","parent":"t",`+hourlyJobs+c.child+`}`, 201)
				sendTo(t, at, "GET /"+c.worked+"/consume", "", 204)
				at.Produce("t", 0, "m")
				cl.Sleep(70 * time.Minute)
				require.Equal(t, c.inParent, storedIn(t, at, "t"))
				require.Equal(t, c.inChild, storedIn(t, at, "c"))
			})
		})
	}
}

// FAN-17: a finished message frees its space as an acked one does, also behind a stranded one.
func TestFanoutOnlyDeletesAcked(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 1}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		sendTo(t, at, "POST ", `{"name":"t","fanout_only":true,"delete_acked":true,`+hourlyJobs+`}`, 201)
		at.Produce("t", 0, "stranded")
		sendTo(t, at, "POST ", `{"name":"c","parent":"t"}`, 201)
		for range 20 {
			at.Produce("t", 0, strings.Repeat("x", 100<<10))
		}
		cl.Await("the space", 5*time.Minute, func() (freed bool) {
			at.Do(func(n *clusternode.Node) {
				stats, _ := n.TopicStats("t", 0)
				freed = stats.Partitions[0].HighWatermark == 21 && stats.Partitions[0].Bytes < 100<<10
			})
			return freed
		})
		require.Contains(t, sendTo(t, at, "GET /t", "", 200), `"stranded_messages":1`)
	})
}

// FAN-19
func TestChildIsAsSafeAsItsParent(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		sendTo(t, at, "POST ", `{"name":"t","replicas":3}`, 201)
		cl.Sleep(10 * time.Second)
		require.Contains(t, sendTo(t, at, "POST ", `{"name":"c","parent":"t"}`, 201), `"replicas":3`)
		require.NotContains(t, sendTo(t, at, "GET /c", "", 200), "fewer_copies")
		require.NotContains(t, sendTo(t, at, "POST ", `{"name":"one","parent":"t","replicas":1}`, 201), "replicas")

		sendTo(t, at, "POST ", `{"name":"old"}`, 201)
		require.Contains(t, sendTo(t, at, "POST /t/children", `{"child":"old"}`, 409), "fewer copies")
		sendTo(t, at, "POST /t/children?force=true", `{"child":"old"}`, 200)
		require.Contains(t, sendTo(t, at, "GET /old", "", 200), "fewer_copies")
		require.Contains(t, sendTo(t, at, "POST /t/children", `{"child":"old"}`, 409), "already")
	})
}

// FAN-19, and A7 of package declare.
func TestDeclaredChildIsAsSafeAsItsParent(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		apply := func(topics string, status int) string {
			return sendTo(t, at, "POST /../apply", `{"file":"topics: {`+topics+`}"}`, status)
		}
		apply("dead: {}, c: {parent: t, max-deliveries: 3, dead-letter: dead}, t: {replicas: 3}, old: {}", 200)
		for _, name := range []string{"c", "dead"} {
			require.Contains(t, sendTo(t, at, "GET /"+name, "", 200), `"replicas":3`)
		}
		cl.Sleep(10 * time.Second)
		require.Contains(t, apply("old: {parent: t}", 409), `add \"replicas: 1\"`)
		apply("old: {parent: t, replicas: 1}", 200)
		apply("old: {parent: t, retention: 30d}", 200) // the link exists
	})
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

// RET-05, RTY-03: every replica keeps an open job, and gives up the finished ones behind it.
func TestReplicasKeepOnlyOpenJobs(t *testing.T) {
	testsize.Require(t, testsize.Long)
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
