package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/group"
	"narad/cluster/node"
	"narad/engine"
	"narad/sim/simcluster"
)

// modestDisks gives every node a 40 MiB disk, and so a floor of 2 MiB and a reserve of 3 MiB. The
// segments of the Raft log have their default size, which is more than that.
var modestDisks = simcluster.Config{Options: func(m *simcluster.Member, o *node.Options) {
	m.Machine.Disk().SetCapacity(40 << 20)
	o.Engine.WALSegmentBytes = 64 << 20
}}

func createDeleting(c *simcluster.Cluster) {
	spec := engine.TopicSpec{Name: "t", Partitions: 3}
	spec.Replicas, spec.Tracked, spec.DeleteAcked = 3, true, true
	c.Members[0].Create(spec)
	awaitGroups(c)
	c.Sleep(2 * time.Second) // for the reserves to grow
}

// takeAllSpace does what another program on the same volume can.
func takeAllSpace(m *simcluster.Member) { m.Machine.Disk().SetCapacity(m.Machine.Disk().Used()) }

// flood produces large messages through every node, until the producers are refused. It calls
// midway once some have been accepted, and returns the number that were.
func flood(c *simcluster.Cluster, producers int, midway func()) (accepted int) {
	var waits []func()
	for i := range producers {
		waits = append(waits, c.Members[i%len(c.Members)].Go(func(n *node.Node) {
			for n.ProduceBatch("t", []engine.Message{{Payload: make([]byte, 64<<10)}}) == nil {
				if accepted++; accepted == 20 {
					midway()
				}
			}
		}))
	}
	for _, wait := range waits {
		wait()
	}
	return accepted
}

func consumeAll(t *testing.T, c *simcluster.Cluster, count int) {
	m, seen := c.Members[0], map[string]bool{}
	c.Await("all messages", time.Minute, func() bool {
		for {
			d, err := m.Consume("t", engine.AnyPartition, time.Second)
			if err != nil {
				return len(seen) >= count
			}
			if m.Ack(d) == nil {
				seen[fmt.Sprint(d.Partition, d.Offset)] = true
			}
		}
	})
}

func fileBytes(t *testing.T, m *simcluster.Member, dir string) (bytes int64) {
	d, err := dataDir(t, m).OpenDir(dir)
	require.NoError(t, err)
	entries, err := d.List()
	require.NoError(t, err)
	for _, e := range entries {
		bytes += e.Size
	}
	return bytes
}

// REP-08: with so many producers, more is under way than the reserve could cover.
func TestWorkersGoOnWhenDisksFillUnderLoad(t *testing.T) {
	for _, full := range []int{2, 3} {
		simcluster.Run(t, modestDisks, func(c *simcluster.Cluster) {
			createDeleting(c)
			accepted := flood(c, 60, func() {
				for _, m := range c.Members[:full] {
					takeAllSpace(m)
				}
			})
			require.GreaterOrEqual(t, accepted, 20)
			consumeAll(t, c, accepted)
		})
	}
}

// REP-08: the Raft log has as much as the partitions, and has to give that back while the disk is
// full. Draining frees the rest.
func TestBacklogThatFillsAllDisksIsDrained(t *testing.T) {
	simcluster.Run(t, modestDisks, func(c *simcluster.Cluster) {
		createDeleting(c)
		accepted := flood(c, 6, func() {})
		require.Greater(t, accepted, 200)
		c.Await("the Raft log to shrink", 20*time.Second, func() bool {
			return fileBytes(t, c.Members[0], group.DirName) < 2<<20
		})
		consumeAll(t, c, accepted)
		c.Await("the space", time.Minute, func() bool { return freeBytes(t, c.Members[0]) > 25<<20 })
	})
}

// A group goes on accepting records beside one full follower, which must not spend its reserve on
// them.
func TestLoneFullFollowerFallsBehind(t *testing.T) {
	simcluster.Run(t, modestDisks, func(c *simcluster.Cluster) {
		createDeleting(c)
		m := c.Members[2]
		takeAllSpace(m)
		c.Sleep(5 * time.Second) // it hands its groups over
		for range 60 {
			c.Members[0].Produce("t", 0, strings.Repeat("x", 64<<10))
			c.Sleep(100 * time.Millisecond)
		}
		reserve, err := dataDir(t, m).Stat("reserve")
		require.NoError(t, err)
		require.Less(t, reserve.Size, int64(3<<20), "it has never run out of space")
		require.Greater(t, reserve.Size, int64(3<<20/2))

		m.Machine.Disk().SetCapacity(40 << 20)
		awaitGroups(c)
	})
}
