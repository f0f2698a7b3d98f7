package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/node"
	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

func throttled(nodes int, rate int64) simcluster.Config {
	return simcluster.Config{Nodes: nodes, Options: func(_ *simcluster.Member, o *node.Options) {
		o.Move.Rate = rate
	}}
}

// load creates a topic with one message in each partition.
func load(c *simcluster.Cluster, name string, partitions, bytes int) metastore.Topic {
	topic := c.Leader().Create(engine.TopicSpec{Name: name, Partitions: partitions})
	for p := range int32(partitions) {
		c.Owner(name, p).Produce(name, p, strings.Repeat("x", bytes))
	}
	c.Sleep(time.Second)
	return topic
}

// blockers asks a follower why a member cannot leave.
func blockers(c *simcluster.Cluster, m *simcluster.Member) (codes []string) {
	c.Others(m, c.Leader())[0].Do(func(n *node.Node) {
		for _, r := range n.Blocked(n.AskMembers(false)[slices.Index(c.Members, m)]) {
			codes = append(codes, r.Code)
		}
	})
	return codes
}

// damage overwrites a byte of a file.
func damage(t *testing.T, m *simcluster.Member, dir, name string, at int64) {
	m.Do(func(n *node.Node) {
		root, err := n.Env().FS().OpenRoot("data/topics/"+dir, false)
		require.NoError(t, err)
		defer root.Close()
		f, err := root.Open(name)
		require.NoError(t, err)
		defer f.Close()
		_, err = f.WriteAt([]byte("?"), at)
		require.NoError(t, err)
	})
}

// With tightFloor, a disk of tightDisk bytes has enough space to run but not to receive a 1 MiB
// copy.
const tightFloor, tightDisk = 64 << 20, 72<<20 + 900<<10

func withFloor(nodes int) simcluster.Config {
	return simcluster.Config{Nodes: nodes, Options: func(m *simcluster.Member, o *node.Options) {
		m.Machine.Disk().SetCapacity(tightDisk)
		o.Engine.MinFreeBytes = tightFloor
	}}
}

func TestDecommissionFindsTheTargetWithRoom(t *testing.T) {
	simcluster.Run(t, withFloor(4), func(c *simcluster.Cluster) {
		load(c, "a", 1, 1<<20)
		source := c.Owner("a", 0)
		require.NoError(t, decommission(c, source.ID))
		for range 20 { // long enough for minutes of backoff
			c.Sleep(7 * time.Second)
			require.Equal(t, []string{cluster.TargetFull}, blockers(c, source))
		}
		require.NotEmpty(t, simcluster.EventsOf[cluster.StuckMove](c.Leader()))
		largeBuffer := c.Others(source, c.Member(c.Quorum.State().Placement("a").Of(0).Target))[0]
		largeBuffer.Machine.Disk().SetCapacity(1 << 30)
		c.Await("the move", 10*time.Second, func() bool { return c.Owner("a", 0) == largeBuffer })
		awaitServers(c, 3)
	})
}

// Space is freed while moves to the member are stuck and may be evicted before they retry.
func TestFreedSpaceEndsEveryBackoff(t *testing.T) {
	for wait := range testsize.Pick(1, 6) {
		simcluster.Run(t, withFloor(4), func(c *simcluster.Cluster) {
			load(c, "a", 48, 10)
			source := c.Others(c.Leader())[0]
			for _, m := range c.Others(source) {
				m.Machine.Disk().SetCapacity(tightFloor + 6<<20)
			}
			require.NoError(t, decommission(c, source.ID))
			c.Sleep(time.Duration(40+wait) * time.Second)
			c.Leader().Machine.Disk().SetCapacity(tightDisk)
			removed := func() bool { return memberRecord(c, source).Removed }
			c.Await("the removal", 20*time.Second, removed)
		})
	}
}

// The member is ready and above its free-space floor, but an incoming copy needs more headroom than
// that.
func TestNoMoveToANearlyFullMember(t *testing.T) {
	simcluster.Run(t, withFloor(4), func(c *simcluster.Cluster) {
		load(c, "a", 12, 10)
		pair := c.Others(c.Leader())
		pair[0].Machine.Disk().SetCapacity(tightFloor + 6<<20)
		c.Sleep(2 * time.Second)
		require.NoError(t, decommission(c, pair[1].ID))
		awaitServers(c, 3)
		require.Empty(t, simcluster.EventsOf[cluster.StuckMove](c.Leader()))
	})
}

func TestDecommissionAvoidsAnUnreachableTarget(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 5}, func(c *simcluster.Cluster) {
		load(c, "a", 20, 10)
		pair := c.Others(c.Leader())
		c.World.Net().Partition(pair[0].ID, pair[1].ID)
		require.NoError(t, decommission(c, pair[0].ID))
		awaitServers(c, 4)
		require.NotEmpty(t, simcluster.EventsOf[cluster.StuckMove](c.Leader()))
	})
}

func TestStuckMovesYieldTheirSlots(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		load(c, "bad", 100, 10)
		load(c, "good", 8, 10)
		m := c.Others(c.Leader())[0]
		damage(t, m, "bad", "incarnation", 0)
		m.Stop()
		m.Start()
		m.AwaitReady()
		require.NoError(t, decommission(c, m.ID))
		c.Await("the healthy partitions", 10*time.Second, func() bool {
			require.LessOrEqual(t, len(c.Quorum.State().Moves()), cluster.MaxMoves)
			return c.Quorum.State().Load(m.ID).Owned == 25
		})
		require.Equal(t, []string{cluster.SourceFailing}, blockers(c, m))
		require.NoError(t, c.Leader().Try(func(n *node.Node) error { return n.DeleteTopic("bad") }))
		awaitServers(c, 3)
	})
}

// Moves from a dead source are not cancelled, because their copies may be the only ones left.
func TestDeadSourceHoldsNoSlots(t *testing.T) {
	simcluster.Run(t, throttled(6, 2000), func(c *simcluster.Cluster) {
		load(c, "a", 48, 5000)
		pair := c.Others(c.Leader())
		require.NoError(t, decommission(c, pair[0].ID))
		c.Sleep(3 * time.Second)
		pair[0].Kill()
		moves := c.Quorum.State().Moves()
		require.Len(t, moves, cluster.MaxMoves)
		fresh := c.Add()
		fresh.Start()
		c.Await("its share", 2*time.Minute, func() bool { return c.Quorum.State().Load(fresh.ID).Owned >= 7 })
		require.Subset(t, c.Quorum.State().Moves(), moves)

		leader := c.Leader()
		leader.Do(func(n *node.Node) { require.NoError(t, n.Store().TransferLeadership()) })
		require.NotEqual(t, leader.ID, c.Leader().ID)
		fresh = c.Add()
		fresh.Start()
		c.Await("a move under the new leader", 10*time.Second, func() bool {
			return c.Quorum.State().Load(fresh.ID).Inbound > 0
		})
	})
}

// A removal that required a report at the latest version would never get one.
func TestDecommissionUnderMetadataTraffic(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		load(c, "a", 4, 10)
		m := c.Others(c.Leader())[0]
		for _, other := range c.Others(m) {
			other.Go(func(n *node.Node) {
				for i := 0; ; i++ {
					_ = n.Store().CreateUser(metastore.User{Name: fmt.Sprint(n.ID(), i), PasswordHash: []byte("x")})
				}
			})
		}
		require.NoError(t, decommission(c, m.ID))
		c.Await("the removal", 5*time.Second, func() bool { return memberRecord(c, m).Removed })
	})
}

// During every report the decommission is briefly cancelled, so the member may have new messages.
func TestCancellationVoidsADrainedReport(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		m, flapping := c.Others(c.Leader())[0], true
		m.Node.ReportWork(func() cluster.Work {
			if flapping {
				require.NoError(t, m.Node.CancelDecommission(m.ID))
				require.NoError(t, m.Node.Decommission(m.ID))
			}
			return cluster.Work{}
		})
		require.NoError(t, decommission(c, m.ID))
		c.Sleep(10 * time.Second)
		require.False(t, memberRecord(c, m).Removed)
		flapping = false
		awaitServers(c, 3)
	})
}

func TestInterruptedCopyResumes(t *testing.T) {
	abort := func(c *simcluster.Cluster) {
		require.NoError(t, c.Leader().Try(func(n *node.Node) error { _, err := n.AbortMove("a", 0, ""); return err }))
	}
	for _, how := range []string{"abort", "source restart", "target restart", "different bytes"} {
		simcluster.Run(t, throttled(4, 1000), func(c *simcluster.Cluster) {
			load(c, "a", 1, 100_000)
			source := c.Owner("a", 0)
			require.NoError(t, decommission(c, source.ID))
			c.Sleep(80 * time.Second)
			target := c.Member(c.Quorum.State().Placement("a").Of(0).Target)
			restart := func(m *simcluster.Member) { m.Kill(); c.Sleep(10 * time.Second); m.Start() }
			switch how {
			case "abort":
				abort(c)
			case "source restart":
				restart(source)
			case "target restart":
				restart(target)
			case "different bytes":
				damage(t, target, "a/p00000.incoming-1", "00000000000000000000.log", 75_000)
				abort(c)
			}
			c.Await("the move after "+how, 45*time.Second, func() bool { return c.Owner("a", 0) == target })
			d, err := target.Consume("a", 0, time.Second)
			require.NoError(t, err)
			require.Equal(t, strings.Repeat("x", 100_000), string(d.Payload))
			require.Len(t, simcluster.EventsOf[cluster.MoveEnded](target), 1)
			c.Sleep(10 * time.Second)
			target.Do(func(n *node.Node) { require.Zero(t, n.Status().Work) })
		})
	}
}

// FAN-02
func TestReplicaAvoidsMovesInProgress(t *testing.T) {
	simcluster.Run(t, throttled(4, 1000), func(c *simcluster.Cluster) {
		parent := load(c, "a", 12, 5000)
		require.NoError(t, decommission(c, "n4"))
		c.Sleep(2 * time.Second)
		moves := c.Quorum.State().Moves()
		require.Len(t, moves, 3)
		require.NoError(t, c.Leader().Try(func(n *node.Node) error {
			_, err := n.Fanout.Create(parent, engine.TopicSpec{Name: "copy", Partitions: 12}, 0)
			return err
		}))
		c.Sleep(2 * time.Second)
		require.Equal(t, moves, c.Quorum.State().Moves(), "no copy is wasted")
		awaitServers(c, 3)
		for p := range int32(12) {
			require.NotEqual(t, c.Owner("a", p).ID, c.Owner("copy", p).ID)
		}
	})
}
