package cluster_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

const floor = 4 << 20

// smallDisks gives every node a 16 MiB disk.
var smallDisks = simcluster.Config{Options: func(m *simcluster.Member, o *node.Options) {
	m.Machine.Disk().SetCapacity(4 * floor)
	o.Engine.MinFreeBytes, o.Engine.WALSegmentBytes = floor, 1<<20
}}

func freeBytes(t *testing.T, m *simcluster.Member) int64 {
	root, err := disk.FS(m.Machine.Disk()).OpenRoot("data", false)
	require.NoError(t, err)
	defer root.Close()
	space, err := vfs.SpaceOf(root)
	require.NoError(t, err)
	return space.Free
}

// An owner whose peers could fill its disk would have no room left to save its acks.
func TestPeerCommitsRespectTheFloor(t *testing.T) {
	simcluster.Run(t, smallDisks, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: 3})
		owner, sender := c.Owner("t", 0), c.Owner("t", 2)
		for range 64 {
			sender.Produce("t", 0, strings.Repeat("x", 1<<18))
			c.Sleep(time.Second)
		}
		require.Greater(t, freeBytes(t, owner), int64(floor*3/4))
		for range 64 {
			d, err := owner.Consume("t", engine.AnyPartition, 5*time.Second)
			require.NoError(t, err)
			require.NoError(t, owner.Ack(d))
		}
		owner.Stop()
	})
}

func TestFullNodeIsReadyOnlyAsLastResort(t *testing.T) {
	simcluster.Run(t, smallDisks, func(c *simcluster.Cluster) {
		first := c.Members[0]
		for i, m := range c.Members {
			m.Machine.Disk().SetCapacity(floor)
			if c.Sleep(3 * time.Second); i < 2 {
				require.ErrorIs(t, first.Try((*node.Node).Ready), engine.ErrDiskFull)
				first.Do(func(n *node.Node) { require.False(t, n.Status().Faulty) })
			}
		}
		first.Do(func(n *node.Node) {
			for _, v := range n.AskMembers(true) {
				require.Empty(t, v.Status.NotReady)
				require.Equal(t, []string{"disk_full"}, v.Status.Degraded)
			}
		})

		for _, m := range c.Others(first) {
			m.Kill()
		}
		c.Sleep(10 * time.Second)
		err := first.Try((*node.Node).Ready)
		require.ErrorIs(t, err, metastore.ErrNoLeader, "a full disk hides no fault")
	})
}

// A peer that has room but is unready cannot take a full node's traffic.
func TestFullNodeStaysReadyBesideFailedWALs(t *testing.T) {
	simcluster.Run(t, smallDisks, func(c *simcluster.Cluster) {
		full := c.Leader()
		full.Create(engine.TopicSpec{Name: "t"})
		inWAL := func(path string) bool { return strings.Contains(path, "ingress") }
		for _, m := range c.Others(full) {
			m.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, Only: inWAL})
			require.Error(t, produceAt(m, "t"))
			require.ErrorContains(t, m.Try((*node.Node).Ready), "the ingress WAL has failed")
		}
		full.Machine.Disk().SetCapacity(floor)
		c.Sleep(3 * time.Second)
		require.NoError(t, full.Try((*node.Node).Ready))
	})
}

func TestFailedDirSyncNamesTheRestart(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Leader()
		m.Machine.ArmFault(sim.FailEIO, sim.OpSyncDir, "", 1)
		c.Others(m)[0].Create(engine.TopicSpec{Name: "t", Partitions: 3})
		c.Sleep(3 * time.Second)
		require.ErrorContains(t, m.Try((*node.Node).Ready), "until this process is restarted")
	})
}

func TestReadErrorsDegradeANodeWhileTheyLast(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: 1})
		m := c.Owner("t", 0)
		m.Produce("t", 0, "x")
		c.Sleep(time.Second)
		m.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000})
		m.Do(func(n *node.Node) {
			_, err := vfs.ReadFile(n.Engine.Root(), "topics/t/incarnation", 1<<10)
			require.Error(t, err)
		})
		c.Sleep(time.Minute)
		m.Do(func(n *node.Node) { require.Equal(t, []string{"reads_failing"}, n.Degraded()) })
		m.Machine.ClearFaults()
		c.Sleep(2 * time.Second)
		m.Do(func(n *node.Node) { require.Empty(t, n.Degraded()) })
	})
}

func TestSpilledMessagesDegradeANode(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: 1})
		owner, sender := c.Owner("t", 0), c.Members[0]
		if sender == owner {
			sender = c.Members[1]
		}
		owner.Stop()
		sender.Produce("t", 0, "x")
		c.Sleep(10 * time.Second)
		sender.Do(func(n *node.Node) { require.Equal(t, []string{"messages_parked"}, n.Degraded()) })
		sender.Do(func(n *node.Node) { require.Empty(t, n.Status().Awaits, "none has an ID") })
		owner.Start()
		c.Sleep(30 * time.Second)
		sender.Do(func(n *node.Node) { require.Empty(t, n.Degraded()) })
	})
}

// The owner's disk hangs while its process keeps responding to probes. An empty probe needs no
// disk, so its success must not end the reroute.
func TestRerouteLastsWhileACommitHangs(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: 3})
		sender := c.Owner("t", 1)
		c.Owner("t", 0).Do(func(n *node.Node) {
			class, serve := n.Calls().Handler(wire.OpCommit)
			n.Calls().Handle(wire.OpCommit, class, func(r *rpc.Request) (wire.Message, error) {
				if m := new(wire.Commit); r.Decode(m) == nil && len(m.Records) > 0 {
					n.Env().Sleep(time.Hour)
				}
				return serve(r)
			})
		})
		sender.Produce("t", 0, "stuck")
		c.Sleep(4 * time.Second)
		for range 20 {
			sender.Produce("t", 0, "later")
			_, err := sender.Consume("t", 1, time.Second)
			require.NoError(t, err)
			c.Sleep(time.Second)
		}
	})
}

func TestStatusReportsBrokenFollowerLink(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		followers := c.Others(c.Leader())
		c.World.Net().Partition(followers[0].ID, followers[1].ID)
		c.Leader().Do(func(n *node.Node) {
			for _, v := range n.AskMembers(true) {
				require.Equal(t, v.Leader, len(v.BrokenLinks) == 0, v.ID)
				require.False(t, v.Status.VerdictRefused)
			}
		})
		followers[0].Do(func(n *node.Node) {
			for _, v := range n.AskMembers(true) {
				require.Equal(t, v.ID == n.ID(), len(v.BrokenLinks) > 0, v.ID)
				require.False(t, v.Draining)
			}
		})
		c.Leader().Kill()
		followers[0].Do(func(n *node.Node) {
			for _, v := range n.AskMembers(true) {
				require.Equal(t, v.ID == n.ID(), v.Status != nil, v.ID)
			}
		})
	})
}

func TestDrainingNodeRefusesProducesAtOnce(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: 8})
		c.Members[3].Do(func(n *node.Node) {
			require.NoError(t, n.Decommission(n.ID()))
			require.True(t, n.State().Involves(n.ID()))
			require.ErrorIs(t, n.Ready(), engine.ErrUnavailable)
			require.False(t, n.Status().Faulty)
			require.ErrorIs(t, n.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x")}), engine.ErrUnavailable)
			require.ErrorIs(t, produceEach(n, "t")[0], engine.ErrUnavailable)
		})
	})
}

// A leader that has run out of file descriptors keeps its connections but accepts no new ones.
func TestFaultyLeaderHandsOver(t *testing.T) {
	faulty := map[string]bool{}
	config := simcluster.Config{Options: func(m *simcluster.Member, o *node.Options) {
		o.Check = func() error {
			if faulty[m.ID] {
				return errors.New("too many open files")
			}
			return nil
		}
	}}
	simcluster.Run(t, config, func(c *simcluster.Cluster) {
		first, term := c.Leader(), c.Quorum.Term()
		for _, m := range c.Members {
			faulty[m.ID] = true
		}
		fake(aFollower(c), wire.OpStatus, nil, wire.Errorf(wire.Unavailable, "not now"))
		c.Sleep(5 * time.Second)
		require.Equal(t, term, c.Quorum.Term(), "no peer would do better")
		faulty = map[string]bool{first.ID: true}
		c.Sleep(3 * time.Second)
		require.NotEqual(t, first.ID, c.Leader().ID)
	})
}

// On four nodes, two full disks leave some groups without room and others with it.
func TestRetriedBatchWithAFullGroupStoresNothing(t *testing.T) {
	simcluster.Run(t, smallDisks, func(c *simcluster.Cluster) {
		spec := engine.TopicSpec{Name: "t", Partitions: 12}
		spec.Replicas = 3
		c.Members[0].Create(spec)
		c.Add().Start()
		c.Sleep(30 * time.Second) // until it has its share of the seats
		for _, m := range c.Members[1:3] {
			m.Machine.Disk().SetCapacity(floor)
		}
		c.Sleep(10 * time.Second)

		var batch []engine.Message
		for i := range spec.Partitions {
			batch = append(batch, engine.Message{Partition: engine.Pin(int32(i)), Payload: []byte("x")})
		}
		produce := func(n *node.Node) error { return n.ProduceBatch("t", batch) }
		require.ErrorIs(t, c.Members[0].Try(produce), engine.ErrOutcomeUnknown)
		for range 3 {
			require.ErrorContains(t, c.Members[0].Try(produce), "nearly full")
		}
		for stored := 1; ; stored++ {
			if _, err := c.Members[0].Consume("t", engine.AnyPartition, time.Second); err != nil {
				break
			}
			require.Less(t, stored, len(batch))
		}

		for _, m := range c.Members[1:3] {
			m.Machine.Disk().SetCapacity(4 * floor)
		}
		c.Sleep(10 * time.Second)
		require.NoError(t, c.Members[0].Try(produce))
	})
}
