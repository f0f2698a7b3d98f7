package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/engine"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/topicdir"
	"narad/segment"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

// awaitGroups waits until every group has a leader and three current copies.
func awaitGroups(c *simcluster.Cluster) {
	c.Await("the groups", time.Minute, func() bool {
		count := 0
		for _, m := range c.Members {
			m.Do(func(n *node.Node) {
				for _, g := range n.Groups() {
					if g.Complete {
						count++
					}
				}
			})
		}
		return count == len(c.Quorum.State().Groups())
	})
}

// createReplicated creates a tracked topic with one partition and three copies.
func createReplicated(c *simcluster.Cluster, name string) {
	spec := engine.TopicSpec{Name: name, Partitions: 1}
	spec.Replicas, spec.Tracked = 3, true
	c.Members[0].Create(spec)
	awaitGroups(c)
}

// recoverFrom stops all nodes, lets tamper change their disks, and recovers the cluster.
func recoverFrom(c *simcluster.Cluster, backup *metastore.State, tamper func()) {
	for _, m := range c.Members {
		if m.Machine.Process() != nil {
			m.Kill()
		}
		m.Machine.ReplaceDisk(m.Machine.Disk().Clone())
	}
	tamper()
	c.Quorum.Recover(c.Members[0].Machine, backup.Recovered(0).StrandGroups(0))
	for _, m := range c.Members {
		m.Start()
	}
	awaitGroups(c)
}

func dataDir(t *testing.T, m *simcluster.Member) vfs.Dir {
	dir, err := disk.FS(m.Machine.Disk()).OpenRoot("data", false)
	require.NoError(t, err)
	return dir
}

// A group's log may end with entries for a topic that the recovered metadata lacks, at a version
// that it will not reach for a long time.
func TestGroupResumesAfterEntriesFromLostMetadata(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		createReplicated(c, "t")
		backup := c.Quorum.State()
		for i := range 200 {
			require.NoError(t, m.Try(func(n *node.Node) error {
				_, err := n.SetDeliveryPaused("t", i%2 == 0)
				return err
			}))
		}
		createReplicated(c, "u")
		m.Produce("u", 0, "applied")
		m.Produce("u", 0, "applied, not synced")
		recoverFrom(c, backup, func() {})
	})
}

// A refound releases a leaving replica at once, although the founder may lack some of its records.
func TestLeavingReplicaOutlastsARefound(t *testing.T) {
	stores := map[string]metastore.Replicated{}
	note := func(m *simcluster.Member, o *node.Options) { stores[m.ID] = o.Store }
	simcluster.Run(t, simcluster.Config{Nodes: 4, Options: note}, func(c *simcluster.Cluster) {
		leaving, founder, added := c.Members[0], c.Members[1], c.Members[3]
		createReplicated(c, "t")
		leaving.Produce("t", 0, "a")
		c.Sleep(2 * time.Second)
		for _, change := range []func(*metastore.Group) metastore.Change{
			func(g *metastore.Group) metastore.Change { return g.Replace(leaving.ID, added.ID) },
			func(g *metastore.Group) metastore.Change { return g.Refound(founder.ID) },
		} {
			plan := func(s *metastore.State) (metastore.Change, error) { return change(s.Group(1)), nil }
			require.NoError(t, founder.Try(func(*node.Node) error { return stores[founder.ID].Propose(plan) }))
		}
		awaitGroups(c)
		c.Sleep(2 * time.Second)
		leaving.Do(func(n *node.Node) { require.Len(t, n.Status().Work.Quarantined, 1) })
	})
}

// The group's log ends with entries for the purged incarnation, whose files are gone.
func TestGroupResumesAfterAForgottenPurge(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		createReplicated(c, "t")
		m.Produce("t", 0, "no longer in the group's log")
		c.Sleep(10 * time.Second)
		backup := c.Quorum.State()
		m.Produce("t", 0, "purged")
		require.NoError(t, m.Try(func(n *node.Node) error {
			_, err := n.PurgeTopic("t")
			return err
		}))
		c.Sleep(200 * time.Millisecond)
		recoverFrom(c, backup, func() {})

		m.Produce("t", 0, "new")
		d, err := m.Consume("t", 0, 10*time.Second)
		require.NoError(t, err)
		require.Equal(t, "new", string(d.Payload))
	})
}

// A restored volume creates its missing directories, which must not pass for intact copies.
func TestReplicaWithoutItsTopicIsNoFounder(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		createReplicated(c, "t")
		m.Produce("t", 0, "a")
		c.Sleep(10 * time.Second)
		recoverFrom(c, c.Quorum.State(), func() {
			require.NoError(t, vfs.RemoveAll(dataDir(t, m), topicdir.Path("t")))
		})
		d, err := m.Consume("t", 0, 10*time.Second)
		require.NoError(t, err)
		require.Equal(t, "a", string(d.Payload))
	})
}

// Nothing in its own files shows that the copy with the longest Raft log has lost a message.
func TestShortReplicaWithoutItsBoundsIsNoFounder(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		short, intact := c.Members[0], c.Members[1]
		spec := engine.TopicSpec{Name: "t", Partitions: 1} // a ledger would give the loss away
		spec.Replicas = 3
		short.Create(spec)
		awaitGroups(c)
		dir, name := topicdir.PartitionPath(engine.Key{Topic: "t"}), segment.File{}.Name()
		short.Produce("t", 0, "a")
		c.Sleep(10 * time.Second)
		first, err := vfs.ReadFile(dataDir(t, short), dir+"/"+name, 1<<30)
		require.NoError(t, err)
		short.Produce("t", 0, "b")
		c.Sleep(10 * time.Second)
		intact.Kill()
		c.Sleep(10 * time.Second)
		short.Stop() // the next leader's first entry reaches only these two
		short.Start()
		c.Sleep(10 * time.Second)
		recoverFrom(c, c.Quorum.State(), func() {
			for _, m := range c.Others(intact) {
				files, err := dataDir(t, m).OpenDir(dir)
				require.NoError(t, err)
				require.NoError(t, files.Remove(segment.BoundsFile))
				require.NoError(t, vfs.ReplaceFile(files, name, first))
			}
		})
		for _, want := range []string{"a", "b"} {
			d, err := short.Consume("t", 0, 10*time.Second)
			require.NoError(t, err)
			require.Equal(t, want, string(d.Payload))
		}
	})
}

// Operators restart the next node once every group is complete.
func TestGroupsWithoutAReplicaAreIncomplete(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		createReplicated(c, "t")
		lost := aFollower(c)
		lost.Kill()
		c.Sleep(5 * time.Second)
		for _, m := range c.Others(lost) {
			m.Do(func(n *node.Node) {
				refounded, err := n.RefoundGroups()
				require.NoError(t, err)
				require.Empty(t, refounded, "the groups still work")
				for _, g := range n.Groups() {
					require.False(t, g.Complete)
					if g.Leader == m.ID {
						require.Equal(t, []string{lost.ID}, g.Missing)
					}
				}
			})
		}
	})
}

// A leaving replica is released only once its successor is a current voter.
func TestGroupDoesNotConvergeWithoutItsNewReplica(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		createReplicated(c, "t")
		leaving, leader, added := c.Members[1], c.Members[0], c.Members[3]
		added.Kill()
		leader.Do(func(n *node.Node) {
			require.NoError(t, n.Store().Propose(func(s *metastore.State) (metastore.Change, error) {
				return s.Group(1).Replace(leaving.ID, added.ID), nil
			}))
		})
		c.Sleep(5 * time.Second)
		require.Len(t, c.Quorum.State().Group(1).Leaving, 1)
	})
}

// After a recovery any replica may be the best one, so two of three are not enough to go on.
func TestStrandedGroupWaitsForEveryReplica(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		createReplicated(c, "t")
		for _, m := range c.Members {
			m.Kill()
			m.Machine.ReplaceDisk(m.Machine.Disk().Clone())
		}
		c.Quorum.Recover(c.Members[0].Machine, c.Quorum.State().Recovered(0).StrandGroups(0))
		c.Members[0].Start()
		c.Members[1].Start()
		c.Sleep(20 * time.Second)
		c.Members[0].Do(func(n *node.Node) {
			_, err := n.RefoundGroups()
			requireRefusal(t, "replica_unknown", err)
			require.Len(t, err, 1, "the member is named once")
		})
	})
}
