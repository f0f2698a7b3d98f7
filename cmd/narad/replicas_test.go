package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	replication "narad/cluster/group"
	"narad/cluster/health"
	"narad/engine/topicdir"
	"narad/internal/metastore"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/segment"
)

var sixPartitions = []int{0, 1, 2, 3, 4, 5}

// newReplicated starts a cluster with the replicated topic "orders".
func newReplicated(t *testing.T, nodes int) *processes {
	c := newProcesses(t, nodes)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	c.until(func() error {
		r := narad("", "topic", "add", "orders", "--replicas", "3", "--partitions", "6",
			"--visibility", "2s", "--server", c.Nodes[0].URL())
		_, err := c.at(c.Nodes[0]).Topic(t.Context(), "orders") // the first attempt may have worked
		return unless(err == nil, r)
	})
	c.command(c.Nodes[0], "cluster status", exitOK, "Replication groups: n")
	c.command(c.Nodes[0], "topic ls", exitOK, "REPLICAS")
	c.awaitBalance()
	return c
}

// awaitBalance waits until no replica is moving or about to. Five nodes start with uneven shares,
// so one replica moves as soon as its group is founded.
func (c *processes) awaitBalance() {
	c.t.Helper()
	c.until(func() error {
		var list health.Cluster
		body, err := c.Nodes[0].Get(membersPath + "?detail=true")
		if err := errors.Join(err, json.Unmarshal([]byte(body), &list)); err != nil {
			return err
		}
		shares, total := make([]int, len(c.Nodes)), 0
		for i, m := range list.Members {
			for _, g := range m.Report.Groups {
				if g.ID != 0 {
					shares[i]++
					total++
				}
			}
		}
		even := slices.Max(shares)-slices.Min(shares) <= 1
		return unless(even && total == metastore.Groups*metastore.ReplicationFactor, shares)
	})
	c.healthy(c.Nodes[0])
}

// holders returns the nodes that have a copy of a partition of orders.
func (c *processes) holders(partition int) []*testcluster.Node {
	var copies *client.Replication
	c.until(func() error {
		copies = c.describe(c.Nodes[0], "orders").PartitionStats[partition].Replication
		return unless(copies != nil, "the partition has no leader")
	})
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *testcluster.Node) bool {
		return !slices.Contains(copies.Nodes, n.ID)
	})
}

func (c *processes) destroy(n *testcluster.Node) {
	c.t.Helper()
	require.NoError(c.t, n.Kill())
	require.NoError(c.t, n.Wipe())
}

// awaitFile waits until the directory of the topic orders on n has a file that matches pattern, and
// returns the first.
func (c *processes) awaitFile(n *testcluster.Node, pattern string) string {
	var found []string
	c.until(func() (err error) {
		found, err = filepath.Glob(filepath.Join(dataDirOf(n), "topics/orders", pattern))
		return unless(err == nil && len(found) > 0, n.ID+" lacks "+pattern)
	})
	return found[0]
}

func dataDirOf(n *testcluster.Node) string { return filepath.Join(n.Dir, testcluster.DataDir) }

// offline runs a command on the data directory of a stopped node.
func (c *processes) offline(n *testcluster.Node, args ...string) {
	c.t.Helper()
	r := narad("", append(args, "--data-dir", dataDirOf(n))...)
	require.Equal(c.t, exitOK, r.status, r)
}

// recover repeats that command until the cluster is healthy.
func (c *processes) recover(n *testcluster.Node) {
	c.t.Helper()
	c.until(func() error {
		narad("", "cluster", "recover", "--force", "--server", n.URL())
		r := narad("", "cluster", "status", "--server", n.URL())
		return unless(r.status == exitOK, r)
	})
}

// Every disk is lost in turn, so the first messages survive only if each node is filled.
func TestReplicasSurviveLostDisks(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	for i, victim := range c.Nodes {
		survivor := c.Nodes[(i+1)%3]
		c.produce(victim, "orders", sixPartitions...)
		c.destroy(victim)
		c.produce(survivor, "orders", sixPartitions...)
		c.command(survivor, "cluster status", exitFailed, "have no current copy on "+victim.ID)
		c.command(survivor, "topic info orders", exitOK, "degraded: no current copy on "+victim.ID)
		if i == len(c.Nodes)-1 {
			c.drain(survivor, "orders")
		}
		c.start(victim)
		c.healthy(survivor)
	}

	// Without a majority nothing is accepted, and ordinary topics are not held up.
	alone := c.Nodes[0]
	c.create(alone, "ordinary", 3)
	require.NoError(t, c.Nodes[1].Kill())
	require.NoError(t, c.Nodes[2].Kill())
	refused := make(chan error)
	go func() {
		refused <- c.at(alone).Produce(t.Context(), client.Outgoing{Topic: "orders", Payload: []byte("x")})
	}()
	c.produce(alone, "ordinary", 0, 1, 2)
	require.Contains(t, []int{http.StatusInternalServerError, http.StatusServiceUnavailable}, statusIn(<-refused))
	c.command(alone, "topic info orders", exitOK, "6 of 6 partitions")
}

func TestReplicasFollowTheMembers(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	leaving, staying := c.Nodes[0], c.Nodes[1]
	c.produce(leaving, "orders", sixPartitions...)
	added := c.add()
	c.start(added)
	c.command(staying, "cluster decommission "+leaving.ID, exitOK, "")
	c.until(func() error {
		left, err := filepath.Glob(filepath.Join(leaving.Dir, testcluster.DataDir, "topics/orders/p*"))
		return unless(err == nil && len(left) == 0, left)
	})
	c.until(func() error {
		r := narad("", "cluster", "status", "--server", staying.URL())
		return unless(r.status == exitOK && !strings.Contains(r.stdout, leaving.ID+" "), r)
	})
	require.NoError(t, leaving.Stop())
	c.destroy(staying)
	c.drain(added, "orders")
}

func TestReplicasRecoverFromOneNode(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	survivor := c.Nodes[0]
	c.destroy(c.Nodes[2])
	c.produce(survivor, "orders", sixPartitions...) // so the survivor is part of every majority
	c.destroy(c.Nodes[1])
	empty := c.Nodes[1]
	require.NoError(t, empty.Start())
	const next = "narad cluster recover"
	c.command(survivor, "cluster status", exitFailed, next)
	require.Contains(t, narad("", "cluster", "recover", "-f", "-s", survivor.URL()).stderr, next)
	for _, n := range []*testcluster.Node{survivor, empty} {
		c.until(func() error { return unless(strings.Contains(n.Process().Log(), next), n.ID+" logs no advice") })
	}
	require.NoError(t, empty.Kill())
	require.NoError(t, survivor.Kill())
	dataDir := dataDirOf(survivor)
	r := narad("", "inspect", "--verify", dataDir)
	require.Equal(t, exitOK, r.status, r)
	require.Contains(t, r.stdout, "Raft log of the replicated topics")
	require.NotContains(t, r.stdout, "unknown")
	r = narad("", "cluster", "recover", "--force", "--data-dir", dataDir)
	require.Equal(t, exitOK, r.status, r)
	require.Contains(t, r.stdout, "Replicated topics resume once")
	c.start(survivor)
	c.start(c.Nodes[1:]...)
	c.healthy(survivor)
	c.destroy(survivor)
	c.drain(c.Nodes[1], "orders")
}

// The last copies are damaged. They must not lose to the empty ones of the wiped nodes, nor hold up
// the other partitions.
func TestReplicasRecoverFromADamagedNode(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	survivor := c.Nodes[0]
	c.destroy(c.Nodes[2])
	c.produce(survivor, "orders", sixPartitions...) // so the survivor is part of every majority
	c.awaitFile(survivor, topicdir.UsedName(1))
	c.destroy(c.Nodes[1])
	require.NoError(t, survivor.Kill())
	require.NoError(t, os.Remove(c.awaitFile(survivor, "p00001/*.log")))
	c.sent["orders"] = slices.Delete(c.sent["orders"], 1, 2)
	before := filesOf(t, dataDirOf(survivor))
	r := narad("", "repair", "--force", "--data-dir", dataDirOf(survivor))
	require.Contains(t, r.stdout, "This is one of three copies")
	require.Equal(t, before, filesOf(t, dataDirOf(survivor)))

	c.offline(survivor, "cluster", "recover", "--force")
	c.start(survivor)
	c.start(c.Nodes[1:]...)
	c.command(survivor, "cluster status", exitOK, "has skipped offsets 0 to 0 of orders/1")
	c.drain(c.Nodes[1], "orders")
}

// An intact backup wins against a damaged copy, which alone has the later messages.
func TestDamagedReplicaOutlastsARecovery(t *testing.T) {
	testsize.Require(t, testsize.Long)
	for _, lost := range []string{"topics/orders/p00000/" + segment.File{}.Name(), replication.DirName} {
		t.Run(filepath.Base(lost), func(t *testing.T) {
			c := newReplicated(t, 3)
			stale, damaged := c.Nodes[0], c.Nodes[1]
			require.NoError(t, stale.Stop())
			c.produce(damaged, "orders", sixPartitions...)
			c.awaitFile(damaged, topicdir.UsedName(0))
			c.destroy(c.Nodes[2])
			require.NoError(t, damaged.Kill())
			require.NoError(t, os.RemoveAll(filepath.Join(dataDirOf(damaged), lost)))

			c.offline(stale, "cluster", "recover", "--force")
			c.offline(damaged, "cluster", "restored")
			c.start(stale)
			c.start(c.Nodes[1:]...)
			c.healthy(stale)
			c.awaitFile(damaged, "p00000.aside-*/*")
		})
	}
}

// The other nodes may be older copies that nobody has declared, so only this one may have some of
// its messages.
func TestRestoredReplicaOutlastsItsFill(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	restored := c.Nodes[0]
	c.produce(restored, "orders", 0)
	c.awaitFile(restored, topicdir.UsedName(0))
	require.NoError(t, restored.Stop())
	c.offline(restored, "cluster", "restored")
	c.start(restored)
	c.healthy(restored)
	c.awaitFile(restored, "p00000.aside-*/*.log")
	c.command(restored, "cluster status", exitOK, restored.ID+" has quarantined data")
}

// loseLog gives a node messages that another, which is destroyed, never had. It then restarts the
// node without its Raft log, so that the third replica has no majority to fill it with.
func (c *processes) loseLog(n, destroyed *testcluster.Node, partitions ...int) {
	c.destroy(destroyed)
	c.produce(n, "orders", partitions...)
	for _, p := range partitions { // until then only the log may have them
		c.awaitFile(n, topicdir.UsedName(int32(p)))
	}
	require.NoError(c.t, n.Kill())
	require.NoError(c.t, os.RemoveAll(filepath.Join(dataDirOf(n), replication.DirName)))
	c.start(n)
	for _, p := range partitions {
		c.awaitFile(n, fmt.Sprintf("p%05d.aside-*/*.log", p))
	}
}

// The node has set its copy aside before anybody knew that it would be the last.
func TestReplicaWithoutItsLogOutlastsARecovery(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	last := c.Nodes[0]
	c.loseLog(last, c.Nodes[1], sixPartitions...)
	c.destroy(c.Nodes[2])
	require.NoError(t, last.Kill())

	c.offline(last, "cluster", "recover", "--force")
	c.start(last)
	c.start(c.Nodes[1:]...)
	c.healthy(last)
	for _, p := range sixPartitions { // it founds some of their groups, and is filled in the others
		c.awaitFile(last, fmt.Sprintf("p%05d.aside-*/*.log", p))
	}
	c.command(last, "cluster status", exitOK, last.ID+" has quarantined data")
	c.command(last, "cluster members --detail", exitOK, "raft.before")
	c.command(last, "salvage --to orders "+dataDirOf(last), exitOK, "produced 6 messages")
	c.drain(last, "orders")
}

func TestReplicaWithoutItsLogOutlastsAnOnlineRecovery(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 5)
	holders := c.holders(0)
	last, lost := holders[0], holders[1:]
	c.loseLog(last, lost[0], 0)
	c.destroy(lost[1])
	c.start(lost...)
	c.recover(last)
	c.awaitFile(last, "p00000.aside-*/*.log")
	c.command(last, "cluster status", exitOK, last.ID+" has quarantined data")
}

// The recovered node has no copy of some partitions, and a stale one of the others.
func TestReplicasRecoverFromTheBestCopies(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 4)
	stale, restored, lost := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	stored := func(n *testcluster.Node, topic string) (sum int64) {
		c.until(func() error {
			info, err := c.at(n).Topic(t.Context(), topic)
			sum = 0
			for _, p := range info.PartitionStats {
				sum += p.HighWatermark
				err = errors.Join(err, unless(p.Status == "ok", p))
			}
			return err
		})
		return sum
	}
	c.until(func() error {
		narad("", "topic", "add", "audit", "--replicas", "3", "--parent", "orders", "-s", stale.URL())
		_, err := c.at(stale).Topic(t.Context(), "audit")
		return err
	})
	c.healthy(stale) // a group that is not founded yet would wait a minute for it
	require.NoError(t, stale.Kill())
	c.produce(restored, "orders", sixPartitions...)
	c.until(func() error { return unless(stored(restored, "audit") >= 6, "copies") }) // not cursors
	require.NoError(t, restored.Kill())
	require.NoError(t, c.Nodes[3].Kill())
	c.destroy(lost)

	c.offline(stale, "cluster", "recover", "--force")
	c.offline(restored, "cluster", "restored")
	c.offline(c.Nodes[3], "cluster", "restored")
	c.start(stale)
	c.command(stale, "cluster status", exitFailed, "resume once all their nodes are back")
	c.start(c.Nodes[1:]...)
	c.healthy(stale)
	c.drain(stale, "orders")

	// REP-07: the child recognizes what it is sent again.
	c.command(stale, "topic wait orders audit --lag-zero", exitOK, "")
	require.LessOrEqual(t, stored(stale, "audit"), stored(stale, "orders"))
}

// A recovery goes on without two disks that then come back: one whose node was started empty, and
// one that the recovered metadata has never heard of. Only they have the messages.
func TestReplicasThatMissedARecoveryAreKept(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	stale, late, lost := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	backup := filepath.Join(stale.Dir, "backup")
	require.NoError(t, stale.Stop())
	require.NoError(t, os.CopyFS(backup, os.DirFS(dataDirOf(stale))))
	unknown := c.add()
	c.start(stale, unknown)
	c.produce(late, "orders", sixPartitions...)
	c.awaitFile(late, "*"+topicdir.UsedSuffix)
	c.awaitFile(unknown, "*"+topicdir.UsedSuffix)

	require.NoError(t, errors.Join(late.Kill(), unknown.Kill()))
	c.destroy(stale)
	c.destroy(lost)
	away := filepath.Join(late.Dir, "away")
	require.NoError(t, errors.Join(os.Rename(backup, dataDirOf(stale)), os.Rename(dataDirOf(late), away)))
	c.offline(stale, "cluster", "recover", "--force")
	c.start(stale, late, lost)
	c.healthy(stale)

	c.destroy(late)
	require.NoError(t, os.Rename(away, dataDirOf(late)))
	for _, n := range []*testcluster.Node{late, unknown} {
		c.offline(n, "cluster", "restored")
		c.start(n)
		c.awaitFile(n, "*.aside-*/*.log")
		c.command(stale, "cluster status", exitOK, n.ID+" has quarantined data")
	}
}

// Five nodes keep their metadata through the loss of two, but some groups do not keep their quorum.
func TestReplicasRecoverAfterTwoLostDisks(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 5)
	survivor, lost := c.Nodes[0], c.Nodes[1:3]
	c.command(survivor, "cluster recover --force", exitOK, "Nothing to recover")
	inContainer := exec.Command(buildBinary(t), "cluster", "recover", "--force")
	inContainer.Env = []string{"NARAD_DATA_DIR=" + dataDirOf(survivor), "NARAD_ADDR=" + survivor.URL()}
	said, _ := inContainer.CombinedOutput()
	require.Contains(t, string(said), "Nothing to recover", "a running node must not be stopped")
	c.destroy(lost[0])
	c.produce(survivor, "orders", sixPartitions...) // so the survivors are part of every majority
	c.destroy(lost[1])
	c.command(survivor, "cluster recover --force", exitFailed, "may have the best copy")
	c.start(lost...)
	c.command(survivor, "cluster status", exitFailed, "narad cluster recover")
	// Each node times the outage by itself, so the status can be ahead of any one log.
	advises := func(n *testcluster.Node) bool {
		return strings.Contains(n.Process().Log(), "group has no leader; start its nodes")
	}
	require.Eventually(t, func() bool { return slices.ContainsFunc(c.Nodes, advises) },
		time.Minute, 50*time.Millisecond)
	c.recover(survivor)
	c.drain(lost[0], "orders")
}
