package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/sim"
	"narad/sim/simcluster"
)

// failWrites fails every creation and rename at a path that contains one of parts.
func failWrites(m *simcluster.Member, parts ...string) {
	only := func(path string) bool {
		for _, part := range parts {
			if strings.Contains(path, part) {
				return true
			}
		}
		return false
	}
	m.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1_000_000, NoEffect: true, Only: only})
}

// rewindTo takes all metadata back to the given version, and leaves the nodes stopped.
func rewindTo(c *simcluster.Cluster, version uint64) {
	for _, m := range c.Members {
		m.Kill()
	}
	for c.Quorum.Rewind(version) {
	}
}

// AVL-16: a node accepts messages before it has recorded their topic in an ownership list.
func TestRollbackPastAnUnlistedTopic(t *testing.T) {
	cases := []struct {
		name     string
		failing  string
		later    []string // topics that are created before the node returns
		restarts bool     // again, after it has caught up but failed to tidy
	}{
		{name: "no list", failing: topicdir.ListDir},
		{name: "no directory", failing: topicdir.Name},
		{name: "name reused", failing: topicdir.ListDir, later: []string{"a"}},
		{name: "restart", failing: topicdir.ListDir, later: []string{"b", "c", "d"}, restarts: true},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				version := c.Quorum.State().Sequence()
				for _, m := range c.Members {
					failWrites(m, tc.failing)
				}
				m := c.Members[0]
				created := m.Create(engine.TopicSpec{Name: "a", Partitions: 1})
				m.Produce("a", 0, "x")

				rewindTo(c, version)
				for _, m := range c.Members {
					m.Machine.ClearFaults()
				}
				for _, other := range c.Others(m) {
					other.Start()
				}
				c.Members[1].AwaitReady()
				for _, name := range tc.later {
					c.Members[1].Create(engine.TopicSpec{Name: name, Partitions: 1})
				}
				if tc.restarts {
					failWrites(m, topicdir.Name+"/")
					m.Start()
					c.Sleep(5 * time.Second)
					m.Kill()
					m.Machine.ClearFaults()
				}
				m.Start()
				m.AwaitReady()
				c.Sleep(30 * time.Second)

				m.Do(func(n *node.Node) {
					held := n.Engine.SpillLogs()
					require.Len(t, held, 1)
					require.Equal(t, created.ID, held[0].Incarnation)
					require.ErrorContains(t, held[0].Err, "narad salvage")
					require.Zero(t, n.Engine.Backlog(), "it must not block a decommission")
				})
			})
		})
	}
}

// AVL-16: a quarantine ends when the topic returns, so a later deletion discards its messages.
func TestDeletionAfterAQuarantineDiscards(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		without := c.Quorum.State()
		c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 1})
		with := c.Quorum.State()
		m := c.Owner("a", 0)
		m.Produce("a", 0, "stored")
		c.Await("the commit", time.Minute, func() bool { return backlogOf(m) == 0 })

		recoverFrom(c, without, func() {})
		c.Await("the quarantine", time.Minute, func() bool {
			return len(simcluster.EventsOf[event.DirectoryKept](m)) > 0
		})
		recoverFrom(c, with, func() {})
		m.AwaitReady()
		m.Produce("a", 0, "stored too")
		c.Await("the topic's return", time.Minute, func() bool { return backlogOf(m) == 0 })

		isLog := func(path string) bool { return strings.HasSuffix(path, ".log") }
		m.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: isLog})
		m.Produce("a", 0, "undispatched")
		require.NoError(t, deleteAt(m, "a"))
		c.Await("the discard", time.Minute, func() bool {
			return len(simcluster.EventsOf[dispatch.RecordDiscarded](m)) > 0
		})
		m.Do(func(n *node.Node) { require.Empty(t, n.Degraded()) })
	})
}

func backlogOf(m *simcluster.Member) (count int64) {
	m.Do(func(n *node.Node) { count = n.Engine.Backlog() })
	return count
}

// INV-32: a read error must not make a purged directory look like one from a rollback.
func TestUnreadableListDelaysTheSuccessor(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		old := c.Members[0].Create(engine.TopicSpec{Name: "a", Partitions: 1})
		m := c.Owner("a", 0)
		m.Produce("a", 0, "x")
		c.Sleep(time.Second)
		m.Kill()
		c.Sleep(5 * time.Second)
		require.NoError(t, deleteAt(c.Others(m)[0], "a"))
		c.Others(m)[0].Create(engine.TopicSpec{Name: "a", Partitions: 1})

		list := topicdir.ListDir + "/" + string(old.ID)
		isList := func(path string) bool { return strings.HasSuffix(path, list) }
		m.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Only: isList})
		m.Start()
		c.Sleep(5 * time.Second)
		m.Machine.ClearFaults()
		c.Await("the removal", time.Minute, func() bool {
			return len(simcluster.EventsOf[event.StaleRemoved](m)) > 0
		})
		require.Empty(t, simcluster.EventsOf[event.DirectoryKept](m))
	})
}

// INV-32: nor must it quarantine the messages of a topic that is deleted in the meantime.
func TestUnreadableListIsNoRollback(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		spec := engine.TopicSpec{Name: "a", Partitions: 3}
		m, other := c.Members[0], c.Members[1]
		old := m.Create(spec)
		c.Sleep(time.Second)
		m.Kill()
		list := topicdir.ListDir + "/" + string(old.ID)
		isList := func(path string) bool { return strings.HasSuffix(path, list) }
		m.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Only: isList})
		require.NoError(t, deleteAt(other, "a"))
		m.Start()
		c.Sleep(5 * time.Second)

		other.Create(spec)
		c.Sleep(time.Second)
		for p := range int32(3) {
			m.Produce("a", p, "x") // m cannot store its own partition's
		}
		require.NoError(t, deleteAt(other, "a"))
		c.Sleep(5 * time.Second)
		m.Machine.ClearFaults()
		c.Await("the removal", time.Minute, func() bool {
			return len(simcluster.EventsOf[event.StaleRemoved](m)) > 0
		})
		c.Sleep(5 * time.Second)
		require.Empty(t, simcluster.EventsOf[event.DirectoryKept](m))
	})
}
