package main

import (
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster/health"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/server/broker/auth"
)

func statusIn(err error) int {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Status
	}
	return 0
}

func TestThreeProcesses(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	for _, n := range c.Nodes { // AVL-12
		c.create(n, "made-at-"+n.ID, 3)
		for _, other := range c.Nodes {
			c.describe(other, "made-at-"+n.ID)
		}
	}
	c.create(c.Nodes[0], "local", 3)
	c.until(func() error { // the console has figures from every owner
		var s struct {
			Totals struct{ Partitions, Unknown, Unavailable int }
		}
		body, err := c.Nodes[0].Get("/status/data")
		err = errors.Join(err, json.Unmarshal([]byte(body), &s))
		return errors.Join(err, unless(s.Totals.Partitions-s.Totals.Unknown-s.Totals.Unavailable == 12, body))
	})
	nodes := c.leaderFirst()
	c.killOne(nodes[0], nodes[2])
	c.killAnother(nodes[1], nodes[2])
	c.wipe(nodes[2])
	c.killAll()
}

// AVL-10
func (c *processes) killOne(leader, survivor *testcluster.Node) {
	pinned := client.ConsumeOptions{Partition: new(c.partitionOf(leader, "local"))}
	require.NoError(c.t, leader.Kill())
	c.t.Log("first change after the leader crash took", c.create(survivor, "kept", 3))
	c.produce(survivor, "kept", 0, 1, 2)
	_, err := c.at(survivor).Consume(c.t.Context(), "local", pinned)
	require.Contains(c.t, []int{http.StatusBadGateway, http.StatusServiceUnavailable}, statusIn(err))
	c.command(survivor, "cluster status", exitFailed, leader.ID+" is not responding")
}

// AVL-01, AVL-03, AVL-04, AVL-05, AVL-07, AVL-11, AVL-15, FAIL-21, FAIL-22
func (c *processes) killAnother(second, survivor *testcluster.Node) {
	own := c.partitionOf(survivor, "local")
	require.NoError(c.t, second.Kill())
	_, err := c.at(survivor).CreateTopic(c.t.Context(), client.TopicSpec{Name: "refused"})
	require.Equal(c.t, http.StatusServiceUnavailable, statusIn(err), "%v", err)
	c.until(func() error {
		body, err := survivor.Get("/readyz")
		return unless(err != nil && strings.Contains(body, "not ready"), body)
	})
	c.command(survivor, "cluster status", exitFailed, survivor.ID+" is not ready")
	c.produce(survivor, "local", own)
	c.drain(survivor, "local")
	c.start(slices.DeleteFunc(slices.Clone(c.Nodes), (*testcluster.Node).Running)...)
	c.drain(second, "kept")
}

// AVL-13, FAIL-17
func (c *processes) wipe(n *testcluster.Node) {
	c.healthy(n)
	require.NoError(c.t, n.Kill())
	require.NoError(c.t, n.Wipe())
	c.start(n)
	c.healthy(n)
	c.create(n, "after-the-wipe", 3)
	for _, topic := range []string{"local", "after-the-wipe"} {
		own := c.partitionOf(n, topic)
		c.until(func() error { // a message is rerouted if this partition is slow
			c.produce(n, topic, own)
			stats := c.describe(n, topic).PartitionStats[own]
			return unless(stats.Next > 0, stats)
		})
		c.drain(n, topic)
	}
}

// killAll kills every node, then checks that one restarted alone serves its own partitions
// (AVL-04).
func (c *processes) killAll() {
	first := c.Nodes[0]
	own := c.partitionOf(first, "local")
	c.create(first, "last", 3)
	for _, n := range c.Nodes {
		c.produce(n, "last", 0, 1, 2)
	}
	for _, n := range c.Nodes {
		require.NoError(c.t, n.Kill())
	}
	require.NoError(c.t, first.Start())
	c.produce(first, "local", own)
	c.drain(first, "local")
	c.start(c.Nodes[1:]...)
	for _, n := range c.Nodes {
		c.describe(n, "kept")
	}
	c.drain(first, "last")
}

// The node that holds the data is not the one that would bootstrap a new cluster.
func TestOneNodeBecomesThree(t *testing.T) {
	c := newProcesses(t, 3)
	old := c.Nodes[1]
	withoutPeers := []string{"NARAD_CLUSTER_PEERS="}
	old.Env = withoutPeers
	c.start(old)
	_, err := net.Dial("tcp", old.Peer)
	require.Error(t, err, "a single node opens no cluster port")
	require.Regexp(t, `VERSION\n.* leader +0 +[^-\s]\S*\n`, narad("", "cluster", "status", "-s", old.URL()).stdout)
	c.command(old, "cluster join", exitFailed, "not a cluster member")
	c.create(old, "orders", 3)
	c.produce(old, "orders", 0, 1, 2)
	require.NoError(t, old.Stop())

	old.Env = nil
	c.start(c.Nodes...)
	c.balanced(3, 1)
	c.drain(c.Nodes[0], "orders")

	require.NoError(t, old.Stop())
	old.Env = withoutPeers
	require.ErrorContains(t, testcluster.StartAll(old), "belongs to a cluster")
}

// balanced waits until the given number of voters each own the given number of partitions.
func (c *processes) balanced(voters, partitions int) {
	c.t.Helper()
	c.members(c.Nodes[0], func(all []health.Member) bool {
		return len(all) == voters && !slices.ContainsFunc(all, func(m health.Member) bool {
			return !m.Voter || m.Partitions != partitions || m.Outbound > 0
		})
	})
}

func TestJoinAndDecommission(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	first := c.Nodes[0]
	c.create(first, "orders", 4)
	c.produce(first, "orders", 0, 1, 2, 3)
	c.command(first, "cluster decommission n2", exitFailed, "add a node first")
	c.command(first, "cluster decommission n2 --dry-run", exitFailed, "add a node first")
	c.command(first, "cluster decommission nobody --forget", exitFailed, "no such member")

	fourth := c.add()
	fourth.Args = []string{"cluster", "join", "--server", first.URL()}
	fourth.Env = []string{"NARAD_CLUSTER_PEERS=", "NARAD_CLUSTER_INITIAL_MEMBERS="}
	c.start(fourth)
	c.balanced(4, 1)
	c.until(func() error { // the node polls its members for the metrics
		metrics, err := fourth.Get("/metrics")
		return errors.Join(err, unless(strings.Contains(metrics, `narad_member_alive{node="n2"}`), metrics))
	})

	c.command(first, "cluster decommission n2 --wait", exitOK, "n2 has left the cluster")
	require.NoError(t, c.Nodes[1].Stop())
	c.command(first, "cluster moves", exitOK, "No moves in progress.")
	c.healthy(first)
	c.drain(fourth, "orders")
}

// Every node of a new secured cluster becomes ready and accepts the same generated password.
func TestSecuredClusterSharesAdminPassword(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3, "NARAD_SECURITY_ENABLED=true")
	waiting := c.Nodes[0]
	require.NoError(t, waiting.Start())
	c.until(func() error {
		_, err := waiting.Get("/healthz")
		return err
	})
	require.NoError(t, waiting.Stop(), "a node that waits for its peers stops gracefully")
	c.start(c.Nodes...)
	files, err := filepath.Glob(filepath.Join(waiting.Dir, "..", "*", testcluster.DataDir, auth.PasswordFile))
	require.NoError(t, err)
	require.Len(t, files, 1)
	password, err := os.ReadFile(files[0])
	require.NoError(t, err)
	for _, n := range c.Nodes {
		c.command(n, "cluster members --user=admin --password="+string(password), exitOK, "leader")
	}
}

// roll stops each node, leader first, applies change and restarts it. It creates a topic and
// produces while each node is down.
func (c *processes) roll(round string, change func(*testcluster.Node)) {
	nodes := c.leaderFirst()
	for i, n := range nodes {
		other, topic := nodes[(i+1)%len(nodes)], round+"-"+n.ID
		require.NoError(c.t, n.Stop())
		c.t.Logf("the first change after the stop of %s took %v", n.ID, c.create(other, topic, 3))
		c.produce(other, topic, 0, 1, 2)
		change(n)
		c.start(n)
		c.healthy(n)
		c.drain(n, topic)
	}
}

func TestRollingSecretRotation(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3, "NARAD_CLUSTER_SECRET=the old secret of a test")
	c.start(c.Nodes...)
	both := []string{"NARAD_CLUSTER_SECRET=the new secret of a test", "NARAD_CLUSTER_SECRET_PREVIOUS=the old secret of a test"}
	c.roll("both", func(n *testcluster.Node) { n.Env = both })
	c.roll("new", func(n *testcluster.Node) { n.Env = both[:1] })
}

func TestDecommissionDryRun(t *testing.T) {
	r := narad("", served(t), "cluster", "decommission", "narad", "--dry-run")
	require.Equal(t, exitFailed, r.status)
	require.Contains(t, r.stderr, "narad cannot be decommissioned: the cluster would have no voters left")
	r = narad("", served(t), "cluster", "decommission", "nobody", "--dry-run")
	require.Contains(t, r.stderr, `no such member "nobody"; the members are narad`)
	s := newRecorder(t, always(200, `{"would_decommission":true,"reasons":[],"owned_partitions":4}`))
	r = narad("", "-s", s.url, "cluster", "decommission", "n4", "--dry-run")
	require.Equal(t, result{0, "n4 can be decommissioned; 4 partitions would move\n", ""}, r)
	require.Contains(t, s.last(), "dry_run=true")
}
