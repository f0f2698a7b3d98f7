package cluster_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/group"
	"narad/cluster/node"
	"narad/engine"
	"narad/env/vfs"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

// These tests put replicated topics through routine work and single faults.

// createPlain creates a topic with three copies that is not tracked.
func createPlain(c *simcluster.Cluster, name string, partitions int) {
	spec := engine.TopicSpec{Name: name, Partitions: partitions}
	spec.Replicas = 3
	c.Members[0].Create(spec)
	awaitGroups(c)
}

// groupLeader waits until a running node leads the first partition of the topic t.
func groupLeader(c *simcluster.Cluster) (leader *simcluster.Member) {
	number := c.Quorum.State().Placement("t").Of(0).Group
	c.Await("a leader of the group", time.Minute, func() bool {
		for _, m := range c.Members {
			if runs(m) && m.Node.Groups()[number-1].Leader == m.ID {
				leader = m
			}
		}
		return leader != nil
	})
	return leader
}

func runs(m *simcluster.Member) bool {
	return m.Machine.Process() != nil && m.Machine.Process().Alive()
}

// tenures counts how often the members have begun to lead a group.
func tenures(members ...*simcluster.Member) (count int) {
	for _, m := range members {
		for _, e := range simcluster.EventsOf[group.Event](m) {
			if e.Kind == group.Leading {
				count++
			}
		}
	}
	return count
}

// leadOn stops the leader gracefully, so that m gets to lead the first partition of t.
func leadOn(c *simcluster.Cluster, m *simcluster.Member) {
	leader := groupLeader(c)
	if leader == m {
		return
	}
	other := c.Others(m, leader)[0]
	other.Stop()
	leader.Stop() // only m is left to hand over to
	other.Start()
	other.AwaitReady()
}

// drainAll acks the first partition of t, and returns the payloads.
func drainAll(c *simcluster.Cluster) (payloads []string) {
	for {
		m := groupLeader(c)
		d, err := m.Consume("t", 0, time.Second)
		if errors.Is(err, engine.ErrEmpty) {
			return payloads
		}
		require.NoError(c.T, err)
		require.NoError(c.T, m.Ack(d))
		payloads = append(payloads, string(d.Payload))
	}
}

// Without a probation, a flapping link or a crash loop would move the leadership every second. A
// restart can be shorter than the silence that counts as a failure, so a broken session counts too.
func TestLeadershipReturnsToANodeThatStaysWell(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it waits out many backoffs
	type fault func(c *simcluster.Cluster, m *simcluster.Member)
	cut := func(c *simcluster.Cluster, m *simcluster.Member) {
		c.World.Net().Isolate(m.ID)
		c.Sleep(3 * time.Second)
		c.World.Net().Heal()
	}
	crash := func(_ *simcluster.Cluster, m *simcluster.Member) {
		m.Kill()
		m.Start()
	}
	restart := func(c *simcluster.Cluster, m *simcluster.Member) {
		m.Stop()
		c.Sleep(time.Second)
		m.Start()
	}
	failWrites := func(c *simcluster.Cluster, m *simcluster.Member) {
		m.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: inGroupsLog})
		_ = c.Others(m)[0].Try(func(n *node.Node) error {
			return n.Produce(engine.Message{Topic: "t", Payload: []byte("a")})
		})
		c.Sleep(3 * time.Second)
		m.Machine.ClearFaults()
	}
	for _, test := range []struct {
		name string
		fail fault
		well time.Duration
	}{
		{"flapping link", cut, 7 * time.Second},
		{"crash loop", crash, 3 * time.Second},
		{"slow crash loop", crash, 20 * time.Second},
		{"restart loop", restart, 10 * time.Second},
		{"failing disk", failWrites, 10 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				createReplicated(c, "t")
				c.Sleep(2 * time.Second)
				m, retaken := groupLeader(c), 0
				for range 6 {
					test.fail(c, m)
					c.Sleep(test.well)
					if groupLeader(c) == m {
						retaken++
					}
				}
				require.LessOrEqual(t, retaken, 2)
				if test.well < 5*time.Second {
					require.Zero(t, retaken, "it has never been well for the shortest probation")
				}
				c.Await("it to lead again", 2*time.Minute, func() bool { return groupLeader(c) == m })
			})
		})
	}
}

// putBack replaces a directory of a stopped member with the one on an earlier image of its disk.
func putBack(t *testing.T, m *simcluster.Member, image *disk.Disk, path string) {
	from, err := disk.FS(image).OpenRoot("data", false)
	require.NoError(t, err)
	to := dataDir(t, m)
	require.NoError(t, vfs.RemoveAll(to, path))
	var copyDir func(path string)
	copyDir = func(path string) {
		require.NoError(t, to.Mkdir(path))
		source, err := from.OpenDir(path)
		require.NoError(t, err)
		target, err := to.OpenDir(path)
		require.NoError(t, err)
		files, err := source.List()
		require.NoError(t, err)
		for _, f := range files {
			if f.Dir {
				copyDir(path + "/" + f.Name)
				continue
			}
			b, err := vfs.ReadFile(source, f.Name, 1<<20)
			require.NoError(t, err)
			require.NoError(t, vfs.ReplaceFile(target, f.Name, b))
		}
	}
	copyDir(path)
	m.Machine.Disk().SyncAll()
}

// REP-02, REP-04: the files are consistent in themselves, and only the Raft log knows better.
func TestOlderFilesAreFilled(t *testing.T) {
	for _, test := range []struct {
		name, path    string
		before, after int  // messages produced before and after the image
		acks          bool // the former are acked after the image
		follower      bool
		filled        bool // it got the later ones in a fill
	}{
		{name: "topic", path: "topics/t", before: 2, after: 2},
		{name: "all topics, before the first record", path: "topics", after: 2},
		{name: "partition", path: "topics/t/p00000", before: 2, after: 2},
		{name: "follower", path: "topics/t", before: 2, after: 2, follower: true},
		{name: "after a fill", path: "topics/t", before: 2, after: 2, filled: true},
		{name: "only acks", path: "topics/t", before: 2, acks: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				createPlain(c, "t", 1) // a new leader's ledger would give the loss away
				c.Sleep(2 * time.Second)
				m := groupLeader(c)
				if test.follower {
					m = c.Others(m)[0]
				}
				var want []string
				produce := func(count int) {
					for range count {
						want = append(want, fmt.Sprint("message ", len(want)))
						c.Others(m)[0].Produce("t", 0, want[len(want)-1])
					}
					c.Sleep(8 * time.Second) // until the Raft log has dropped them
				}
				produce(test.before)
				image := m.Machine.Disk().Clone()
				if test.acks {
					require.Equal(t, want, drainAll(c))
					want = nil
				}
				produce(test.after)
				if test.filled {
					m.Kill()
					require.NoError(t, vfs.RemoveAll(dataDir(t, m), group.DirName))
					m.Start()
					c.Sleep(2 * time.Second)
					awaitGroups(c)
				}

				m.Kill()
				putBack(t, m, image, test.path)
				m.Start()
				c.Sleep(3 * time.Second)
				awaitGroups(c)
				leadOn(c, m)
				want = append(want, "new")
				m.Produce("t", 0, "new")
				require.Equal(t, want, drainAll(c))
			})
		})
	}
}

// REP-06: a delay ends on time under a new leader whose clock has stepped since it last noted the
// old leader's.
func TestClockStepChangesNoDelay(t *testing.T) {
	testsize.Require(t, testsize.Medium) // each case simulates minutes
	const delay, step = 100 * time.Second, 2 * time.Hour
	type members = []*simcluster.Member // the leader and then the followers
	for name, strike := range map[string]func(c *simcluster.Cluster, all members) (next *simcluster.Member){
		"forward": func(_ *simcluster.Cluster, all members) *simcluster.Member {
			all[1].Machine.JumpWall(step)
			return all[1]
		},
		"back": func(_ *simcluster.Cluster, all members) *simcluster.Member {
			all[1].Machine.JumpWall(-step)
			return all[1]
		},
		"all nodes": func(_ *simcluster.Cluster, all members) *simcluster.Member {
			for _, m := range all {
				m.Machine.JumpWall(step)
			}
			return all[1]
		},
		"all nodes, before a restart": func(c *simcluster.Cluster, all members) *simcluster.Member {
			for _, m := range all {
				m.Machine.JumpWall(step)
			}
			c.Sleep(time.Second)
			all[1].Kill()
			all[1].Start()
			return all[1]
		},
		"while it is down": func(_ *simcluster.Cluster, all members) *simcluster.Member {
			all[1].Kill()
			all[1].Machine.JumpWall(step)
			all[1].Start()
			return all[1]
		},
		"while all are down": func(_ *simcluster.Cluster, all members) *simcluster.Member {
			for _, m := range all {
				m.Kill()
			}
			all[0].Machine.JumpWall(step)
			for _, m := range all {
				m.Start()
			}
			return all[0]
		},
		"the leader, which returns": func(_ *simcluster.Cluster, all members) *simcluster.Member {
			all[0].Machine.JumpWall(step)
			all[0].Stop()
			all[0].Start()
			return all[0]
		},
		"the source of a fill": func(_ *simcluster.Cluster, all members) *simcluster.Member {
			all[0].Machine.JumpWall(step)
			all[1].Kill()
			all[1].Machine.Wipe()
			all[1].Start()
			return all[1]
		},
	} { // order-free: each on its own
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				for i, m := range c.Members {
					m.Machine.JumpWall(time.Duration(i) * 10 * time.Minute)
				}
				createReplicated(c, "t")
				c.Sleep(2 * time.Second)
				leader := groupLeader(c)
				due := c.World.Now().Add(delay)
				require.NoError(t, leader.Try(func(n *node.Node) error {
					return n.Produce(engine.Message{Topic: "t", Payload: []byte("a"), Delay: delay})
				}))
				c.Sleep(delay / 4)

				next := strike(c, slices.Concat(members{leader}, c.Others(leader)))
				c.Sleep(2 * time.Second)
				awaitGroups(c)
				leadOn(c, next)
				c.Await("the message", delay, func() bool {
					_, err := groupLeader(c).Consume("t", 0, time.Second)
					return err == nil
				})
				require.GreaterOrEqual(t, c.World.Now(), due)
				require.Less(t, c.World.Now(), due.Add(3*time.Second))
			})
		})
	}
}

// On slow disks, the first messages of many partitions depose nobody, and hold up an older topic
// for no longer than a failover would.
func TestSlowDisksAreNotStalled(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it replicates hundreds of partitions
	for _, test := range []struct {
		sync   time.Duration
		topics int // of 108 partitions
		pause  time.Duration
	}{
		{30 * time.Millisecond, 5, 2 * time.Second},
		{400 * time.Millisecond, 2, time.Minute}, // a round of syncs takes longer than a stall
	} {
		t.Run(test.sync.String(), func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				createReplicated(c, "t")
				for i := range test.topics {
					createPlain(c, fmt.Sprint("wide", i), 108)
				}
				c.Sleep(5 * time.Second)
				before := tenures(c.Members...)
				for _, m := range c.Members {
					m.Machine.SetLatency(sim.Latency{Sync: sim.Range{Min: test.sync, Max: test.sync}})
				}

				var batch []engine.Message
				for p := range int32(108) {
					batch = append(batch, engine.Message{Partition: engine.Pin(p), Payload: []byte("a")})
				}
				m := c.Members[0]
				for i := range test.topics {
					m.Go(func(n *node.Node) { assert.NoError(t, n.ProduceBatch(fmt.Sprint("wide", i), batch)) })
				}
				for end := c.World.Now().Add(15 * time.Second); c.World.Now() < end; {
					took := c.Took(func() {
						m.Produce("t", 0, "b")
						d, err := groupLeader(c).Consume("t", 0, test.pause)
						require.NoError(t, err)
						require.NoError(t, m.Ack(d))
					})
					require.Less(t, took, test.pause)
					c.Sleep(200 * time.Millisecond)
				}
				require.Equal(t, before, tenures(c.Members...))
			})
		})
	}
}

func inGroupsLog(path string) bool { return strings.Contains(path, group.DirName+"/") }

// isReady is what /readyz reports.
func isReady(m *simcluster.Member) bool {
	return m.Try(func(n *node.Node) error { return errors.Join(n.Ready(), n.CopiesCurrent()) }) == nil
}

// outgrowTail gives the topic t more records than the Raft log keeps in memory, so that a replica
// which misses them needs a fill.
func outgrowTail(c *simcluster.Cluster) {
	for range 20 {
		groupLeader(c).Produce("t", 0, strings.Repeat("x", 600<<10))
	}
	c.Sleep(2 * time.Second)
}

// slowDown makes a fill of m take ten seconds and more.
func slowDown(c *simcluster.Cluster, m *simcluster.Member) {
	slow := c.World.Net().Config()
	slow.BytesPerSecond = 1 << 20
	for _, from := range c.Others(m) {
		c.World.Net().ConfigureLink(from.ID, m.ID, slow)
	}
}

// lacksCopy reports whether the leader of the topic t misses a member's copy.
func lacksCopy(c *simcluster.Cluster, m *simcluster.Member) bool {
	number := c.Quorum.State().Placement("t").Of(0).Group
	return slices.Contains(groupLeader(c).Node.Groups()[number-1].Missing, m.ID)
}

func TestNodeIsReadyOnlyWithItsCopies(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it copies a large backlog
	for name, missBacklog := range map[string]func(c *simcluster.Cluster, m *simcluster.Member){
		"wiped": func(c *simcluster.Cluster, m *simcluster.Member) {
			outgrowTail(c)
			m.Kill()
			m.Machine.Wipe()
			m.Start()
		},
		"restarted": func(c *simcluster.Cluster, m *simcluster.Member) {
			m.Stop()
			outgrowTail(c)
			m.Start()
		},
		"cut off": func(c *simcluster.Cluster, m *simcluster.Member) {
			c.World.Net().Isolate(m.ID)
			outgrowTail(c)
			c.Sleep(30 * time.Second)
			c.World.Net().Heal()
		},
	} { // order-free: each on its own
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				createPlain(c, "t", 1)
				c.Sleep(2 * time.Second)
				m := c.Others(groupLeader(c))[0]
				missBacklog(c, m)
				slowDown(c, m)

				c.Await("it to serve", 10*time.Second, func() bool {
					require.False(t, isReady(m))
					return m.Try(func(n *node.Node) error {
						return n.Produce(engine.Message{Topic: "t", Payload: []byte("meanwhile")})
					}) == nil
				})
				require.True(t, lacksCopy(c, m))
				c.Await("readiness", 2*time.Minute, func() bool {
					require.True(t, isReady(c.Others(m)[0]) && isReady(c.Others(m)[1]))
					return isReady(m)
				})
				require.False(t, lacksCopy(c, m))
			})
		})
	}
}

// Neither the first replicated topic, nor the rebuilding of a dead node's copies, nor a group that
// has lost its majority takes a running node out of service.
func TestCopiesLeaveOtherNodesReady(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it copies a large backlog
	simcluster.Run(t, simcluster.Config{Nodes: 5}, func(c *simcluster.Cluster) {
		watched := c.Members
		c.World.Go("probe", func() {
			for {
				for _, m := range watched {
					assert.True(t, !runs(m) || m.Node.CopiesCurrent() == nil, "%s at %v", m.ID, c.World.Now())
				}
				c.Sleep(100 * time.Millisecond)
			}
		})
		createPlain(c, "t", 1)
		outgrowTail(c)
		groupLeader(c).Kill()
		c.Sleep(80 * time.Second)

		seats := c.Quorum.State().Group(c.Quorum.State().Placement("t").Of(0).Group).Seats
		a, b := c.Member(seats[0].Member), c.Member(seats[1].Member)
		watched = c.Others(a, b)
		for _, m := range []*simcluster.Member{a, b} {
			m.Kill()
			require.NoError(t, vfs.RemoveAll(dataDir(t, m), group.DirName))
		}
		a.Start()
		b.Start()
		c.Await("the emptied nodes", time.Minute, func() bool { return isReady(a) && isReady(b) })
		c.Sleep(10 * time.Second)
	})
}

func TestNodeLingersWhileItIsNeeded(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it copies a large backlog
	const limit = time.Minute
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		linger := func(m *simcluster.Member) (wait func()) {
			return m.Go(func(n *node.Node) { n.Linger(limit) })
		}
		restart := func(m *simcluster.Member) {
			m.Stop()
			m.Start()
			c.Await("readiness", time.Minute, func() bool { return isReady(m) })
		}
		createPlain(c, "t", 1)
		outgrowTail(c)
		a, b, third := c.Members[0], c.Members[1], c.Members[2]
		first, second := linger(a), linger(b)
		require.Less(t, c.Took(first), 3*time.Second, "all copies are current")
		restart(a)
		require.Len(t, simcluster.EventsOf[cluster.Lingering](b), 1, "they were told at once")
		require.Less(t, c.Took(second), 3*time.Second)
		restart(b)

		third.Kill()
		third.Machine.Wipe()
		require.GreaterOrEqual(t, c.Took(linger(a)), limit, "a node has just gone down")
		require.Len(t, simcluster.EventsOf[cluster.Lingering](a), 2)

		slowDown(c, third)
		third.Start()
		require.Less(t, c.Took(linger(a)), limit, "a node is being filled")
		require.False(t, lacksCopy(c, third))

		third.Kill()
		c.Sleep(2 * time.Second)
		require.Less(t, c.Took(linger(b)), 5*time.Second, "all that run are stopping")
	})
}

// Of two nodes that are told to stop, the one with the lower ID does not always go first.
func TestLingeringNodesTakeTurns(t *testing.T) {
	const limit = 20 * time.Second
	linger := func(m *simcluster.Member) (wait func()) {
		return m.Go(func(n *node.Node) { n.Linger(limit) })
	}
	t.Run("the other has begun its shutdown", func(t *testing.T) {
		simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
			createReplicated(c, "t")
			c.Members[1].Go(func(n *node.Node) { n.BeginShutdown() })()
			require.GreaterOrEqual(t, c.Took(linger(c.Members[0])), limit)
		})
	})
	t.Run("it waits for the other's copy", func(t *testing.T) {
		simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
			createReplicated(c, "t")
			a, third := c.Members[0], c.Members[2]
			third.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: inGroupsLog})
			c.Await("a stale copy", time.Minute, func() bool {
				_ = a.Try(func(n *node.Node) error {
					return n.Produce(engine.Message{Topic: "t", Payload: []byte("a")})
				})
				return lacksCopy(c, third)
			})
			first := linger(a)
			require.Less(t, c.Took(linger(third)), limit/2)
			third.Machine.ClearFaults()
			first()
		})
	})
}
