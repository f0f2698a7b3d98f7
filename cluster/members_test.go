package cluster_test

import (
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/group"
	"narad/cluster/node"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

func memberRecord(c *simcluster.Cluster, m *simcluster.Member) metastore.Member {
	r, _ := c.Quorum.State().Member(m.ID)
	return r
}

func awaitDead(c *simcluster.Cluster, m *simcluster.Member) time.Duration {
	c.T.Helper()
	return c.Await("the dead mark", time.Minute, func() bool { return memberRecord(c, m).Dead })
}

func leaseValid(m *simcluster.Member) (sure bool) {
	m.Do(func(n *node.Node) { sure = n.MembershipValid() })
	return sure
}

func aFollower(c *simcluster.Cluster) *simcluster.Member { return c.Others(c.Leader())[0] }

// AVL-09, TOK-35
func TestDeadMark(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := aFollower(c)
		version := c.Quorum.State().Sequence()
		m.Machine.JumpWall(-time.Hour)
		c.Leader().Machine.JumpWall(time.Hour)
		c.Sleep(2 * time.Minute)
		require.Equal(t, version, c.Quorum.State().Sequence(), "heartbeats and wall clocks change nothing")
		require.Empty(t, simcluster.EventsOf[cluster.VerdictRefused](c.Leader()))

		c.World.Net().Isolate(m.ID)
		expired := c.Await("doubt", time.Minute, func() bool { return !leaseValid(m) })
		later := awaitDead(c, m)
		require.Greater(t, later, 4*time.Second, "the membership lease expires before the dead mark")
		require.InDelta(t, 28, (expired + later).Seconds(), 3.5)

		c.World.Net().Heal()
		m.AwaitReady()
		require.False(t, memberRecord(c, m).Dead)
	})
}

// A re-elected leader has stale heartbeats in memory, and must not act on them.
func TestNewLeaderWaitsInFull(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := aFollower(c)
		m.Kill()
		for range 4 {
			c.Sleep(20 * time.Second)
			require.False(t, memberRecord(c, m).Dead)
			require.NoError(t, c.Leader().Try(func(n *node.Node) error { return n.Store().TransferLeadership() }))
		}
		require.GreaterOrEqual(t, awaitDead(c, m), cluster.DeadAfter-time.Second)
	})
}

// The leader's RPCs fail while its Raft connections work.
func TestDeadMarksLeaveAMajority(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		leader := c.Leader()
		leader.Do(func(n *node.Node) { n.Calls().Close() })
		c.Sleep(2 * time.Minute)
		others := c.Others(leader)
		require.False(t, memberRecord(c, others[0]).Dead && memberRecord(c, others[1]).Dead)
		require.Len(t, simcluster.EventsOf[cluster.VerdictRefused](leader), 1)
		leader.Do(func(n *node.Node) {
			require.True(t, n.Status().VerdictRefused)
			require.NoError(t, n.Store().TransferLeadership())
			require.False(t, n.Status().VerdictRefused, "only a leader has a verdict")
		})
	})
}

// AVL-10, AVL-11, AVL-15, FAIL-21, FAIL-22
func TestOneAndTwoNodesDown(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 3})
		survivor := c.Owner("a", 0)
		others := c.Others(survivor)
		others[0].Kill()
		c.Sleep(3 * time.Second)
		require.Less(t, c.Took(func() { survivor.Create(engine.TopicSpec{Name: "b"}) }), time.Second)

		others[1].Kill()
		c.Sleep(10 * time.Second)
		require.Error(t, survivor.Try((*node.Node).Ready))
		require.ErrorIs(t, deleteAt(survivor, "b"), metastore.ErrNoLeader)
		require.ErrorIs(t, produceAt(survivor, "unknown"), engine.ErrUnavailable, "it may exist")
		survivor.Produce("a", 0, "x")
		d, err := survivor.Consume("a", 0, time.Second)
		require.NoError(t, err)
		require.NoError(t, survivor.Ack(d))

		others[0].Start()
		survivor.AwaitReady()
		require.Equal(t, []string{"a", "b"}, c.Quorum.State().TopicNames())
	})
}

// FAIL-17, FAIL-18
func TestWipedMemberTakesOverItsPartitions(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 3})
		m := c.Owner("a", 1)
		m.Produce("a", 1, "lost")
		m.Kill()
		m.Machine.Wipe()
		m.Start()
		m.AwaitReady()
		require.EqualValues(t, 2, c.Quorum.State().Placement("a").Of(1).Epoch)
		m.Produce("a", 1, "new")
		d, err := m.Consume("a", 1, time.Second)
		require.NoError(t, err)
		require.Equal(t, "new", string(d.Payload))
	})
}

// closeNoter is a network that notes whether it has been closed.
type closeNoter struct {
	env.Net
	closed bool
}

func (n *closeNoter) Close() error {
	n.closed = true
	return n.Net.Close()
}

// INV-37: a member may have accepted messages for others, so it needs its WAL even without topics.
func TestMemberWithoutItsWALIsRefused(t *testing.T) {
	var latest *closeNoter
	note := func(_ *simcluster.Member, o *node.Options) {
		latest = &closeNoter{Net: o.Net}
		o.Net = latest
	}
	simcluster.Run(t, simcluster.Config{Options: note}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		m.Kill()
		data, err := disk.FS(m.Machine.Disk()).OpenRoot("data", false)
		require.NoError(t, err)
		require.NoError(t, vfs.RemoveAll(data, "ingress"))
		require.ErrorContains(t, m.TryStart(), "all segments are missing")
		require.True(t, latest.closed)
	})
}

// INV-37: and so does a restored one, although no metastore knows its new volume.
func TestRestoredMemberWithoutItsWALIsRefused(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		m.Create(engine.TopicSpec{Name: "a", Partitions: 1})
		c.Sleep(time.Second)
		m.Kill()
		m.Machine.ReplaceDisk(m.Machine.Disk().Clone())
		data, err := disk.FS(m.Machine.Disk()).OpenRoot("data", false)
		require.NoError(t, err)
		require.NoError(t, vfs.RemoveAll(data, "ingress"))
		require.ErrorContains(t, m.TryStart(), "all segments are missing")
	})
}

func TestReportsForOperators(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 3})
		asked, down := c.Owner("a", 0), c.Owner("a", 2)
		c.Owner("a", 1).Produce("a", 1, "x")
		asked.Machine.JumpWall(time.Hour)
		down.Stop()
		c.Sleep(5 * time.Second)
		topicStats := func() (s cluster.TopicStats) {
			asked.Do(func(n *node.Node) { s, _ = n.TopicStats("a", engine.AnyPartition) })
			return s
		}
		parts := topicStats().Partitions
		require.EqualValues(t, 1, parts[1].Unsettled())
		require.InDelta(t, 5000, parts[1].OldestAgeMs, 2000)
		require.Equal(t, cluster.OwnerUnreachable, parts[2].Missing)
		require.True(t, topicStats().Silent)

		awaitDead(c, down)
		c.Sleep(time.Second)
		require.False(t, topicStats().Silent)
		require.Equal(t, cluster.OwnerDead, topicStats().Partitions[2].Missing)
		var views []cluster.MemberView
		asked.Do(func(n *node.Node) { views = n.AskMembers(true) })
		require.Len(t, views, 3)
		for _, v := range views {
			require.Equal(t, 1, v.Owned, "a dead member keeps its partitions")
			require.Equal(t, v.ID == down.ID, v.StatusErr != nil)
			require.Equal(t, v.ID == down.ID, v.Silence > cluster.DeadAfter)
		}
	})
}

func TestStatsOfAnUnreadablePartition(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 1}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		m.Create(engine.TopicSpec{Name: "a", Partitions: 1})
		m.Produce("a", 0, "stored")
		m.Stop()
		isLog := func(path string) bool { return strings.Contains(path, "a/p00000/0") }
		m.Start()
		m.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1_000_000, Only: isLog})
		m.AwaitReady()
		m.Produce("a", 0, "spilled")
		c.Sleep(10 * time.Second)
		m.Do(func(n *node.Node) {
			s, err := n.TopicStats("a", 0)
			require.NoError(t, err)
			require.Equal(t, cluster.OwnerUnknown, s.Partitions[0].Missing)
			require.EqualValues(t, 1, s.Partitions[0].SpilledMessages)
		})
	})
}

func TestStatsOfATrackedTopic(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "a", Tracked: true, Visibility: time.Hour})
		owner := c.Owner("a", 0)
		stats := func(partition int32) (s cluster.TopicStats, err error) {
			c.Owner("a", 1).Do(func(n *node.Node) { s, err = n.TopicStats("a", partition) })
			return s, err
		}
		for _, partition := range []int32{-2, 3} {
			_, err := stats(partition)
			require.ErrorIs(t, err, engine.ErrInvalid)
		}
		for range 3 {
			owner.Produce("a", 0, "x")
		}
		c.Sleep(5 * time.Second)
		for i, wantAge := range []int64{5000, 5000, 0} {
			d, err := owner.Consume("a", 0, time.Second)
			require.NoError(t, err)
			if i > 0 {
				require.NoError(t, owner.Ack(d))
			}
			s, err := stats(0)
			require.NoError(t, err)
			require.EqualValues(t, 3-i, s.Partitions[0].Unsettled())
			require.InDelta(t, wantAge, s.Partitions[0].OldestAgeMs, 1000)
		}
	})
}

// C2: a change counts as applied only once the engine has applied it, which may need the disk.
func TestEngineThatLagsItsReplicaConfirmsNothing(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := aFollower(c)
		c.Leader().Create(engine.TopicSpec{Name: "t", Partitions: 3})
		c.Sleep(time.Second)
		hang := sim.Range{Min: time.Minute, Max: time.Minute}
		m.Machine.SetLatency(sim.Latency{Stalls: 1_000_000, Stall: hang})
		c.Leader().Create(engine.TopicSpec{Name: "u", Partitions: 3})
		m.Do(func(n *node.Node) {
			began := n.Env().Now()
			require.ErrorIs(t, n.CatchUp(), engine.ErrUnavailable)
			require.ErrorIs(t, n.AwaitMembers(n.State().Sequence()), metastore.ErrUncertain)
			confirmed, _ := n.Confirmed()
			require.Less(t, confirmed, began)
		})
		m.Kill()
	})
}

// transferCounter is a store that counts the attempts to transfer its leadership.
type transferCounter struct {
	metastore.Replicated
	count *int
}

func (s transferCounter) TransferLeadership() error {
	*s.count++
	return s.Replicated.TransferLeadership()
}

// The caller may have closed the store by the time of a second Close.
func TestSecondCloseLeavesTheStoreAlone(t *testing.T) {
	transfers := 0
	count := func(_ *simcluster.Member, o *node.Options) {
		o.Store = transferCounter{o.Store, &transfers}
	}
	simcluster.Run(t, simcluster.Config{Options: count}, func(c *simcluster.Cluster) {
		c.Leader().Do(func(n *node.Node) {
			require.NoError(t, n.Close())
			require.ErrorIs(t, n.Node.Close(), engine.ErrClosed)
			require.Equal(t, 1, transfers)
		})
	})
}

// callsDuring counts the calls that m makes while fn runs.
func callsDuring(m *simcluster.Member, fn func()) map[wire.Op]int {
	calls := map[wire.Op]int{}
	m.Node.Calls().Observe(func(op wire.Op, _ time.Duration, _ error) { calls[op]++ })
	fn()
	m.Node.Calls().Observe(func(wire.Op, time.Duration, error) {})
	return calls
}

// A leader calls each live peer once for each purpose, and nobody while it has nothing to do.
func TestCallsOfALeader(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		leader, away := c.Leader(), aFollower(c)
		calls := func(fn func(n *node.Node)) map[wire.Op]int {
			return callsDuring(leader, func() { leader.Do(fn) })
		}
		create := func(n *node.Node) { _, _ = n.CreateTopic(engine.TopicSpec{Name: "t"}) }
		require.Equal(t, 3, calls(create)[wire.OpFollow])
		require.Zero(t, calls(create)[wire.OpFollow], "a change that fails is not spread")
		require.Equal(t, 3, calls(func(n *node.Node) { n.AskMembers(true) })[wire.OpLinks])

		away.Kill()
		require.NoError(t, decommission(c, away.ID))
		awaitDead(c, away) // nothing can be planned for it
		c.Sleep(5 * time.Second)
		require.Zero(t, calls(func(n *node.Node) { n.Env().Sleep(5 * time.Second) })[wire.OpStatus])
		_, err := dataDir(t, leader).OpenDir(group.DirName)
		require.ErrorIs(t, err, fs.ErrNotExist, "no topic is replicated")
	})
}
