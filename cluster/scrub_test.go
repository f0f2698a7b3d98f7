package cluster_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/simcluster"
)

// withOldMessages runs a test on a topic t whose messages are in a frame each, on every disk.
func withOldMessages(t *testing.T, test func(c *simcluster.Cluster, payloads []string)) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		createPlain(c, "t", 1)
		payloads := []string{"<first>", "<second>", "<third>", "<fourth>"}
		for _, p := range payloads {
			c.Members[0].Produce("t", 0, p)
			c.Sleep(4 * time.Second)
		}
		test(c, payloads)
	})
}

func corruptMessage(t *testing.T, m *simcluster.Member, payload string) {
	corruptIn(t, m, 0, payload)
}

func corruptIn(t *testing.T, m *simcluster.Member, partition int32, payload string) {
	path := fmt.Sprintf("topics/t/p%05d/00000000000000000000.log", partition)
	root := dataDir(t, m)
	b, err := vfs.ReadFile(root, path, 1<<20)
	require.NoError(t, err)
	f, err := root.Open(path)
	require.NoError(t, err)
	defer f.Close()
	_, err = f.WriteAt([]byte("!"), int64(bytes.Index(b, []byte(payload))))
	require.NoError(t, err)
}

func findingsOf(members ...*simcluster.Member) string {
	var states []string
	for _, m := range members {
		for _, f := range m.Node.Engine.Scrubber().Status().Findings {
			states = append(states, string(f.State))
		}
	}
	return strings.Join(states, " ")
}

// scrubUntil starts a scrub, and requires that the group of t has two fit replicas from then on,
// until the members' findings have had the wanted states for three seconds.
func scrubUntil(c *simcluster.Cluster, members []*simcluster.Member, want ...private.ScrubState) {
	var states []string
	for _, state := range want {
		states = append(states, string(state))
	}
	number := c.Quorum.State().Placement("t").Of(0).Group
	members[0].Do(func(n *node.Node) { n.Scrub() })
	const poll = 10 * time.Millisecond
	for steady, waited := time.Duration(0), time.Duration(0); steady < 3*time.Second; waited += poll {
		isOut := func(m *simcluster.Member) bool { return !runs(m) || m.Node.Groups()[number-1].Error != "" }
		require.GreaterOrEqual(c.T, len(slices.DeleteFunc(slices.Clone(c.Members), isOut)), 2)
		require.Less(c.T, waited, time.Minute, findingsOf(members...))
		if steady += poll; findingsOf(members...) != strings.Join(states, " ") {
			steady = 0
		}
		c.Sleep(poll)
	}
}

func requireIntactCopies(c *simcluster.Cluster, payloads []string) {
	scrubUntil(c, c.Members)
	require.Equal(c.T, payloads, drainAll(c))
}

func TestTwoFindingsAreRepairedInTurn(t *testing.T) { // REP-09
	for intact := range testsize.Pick(1, 3, 3) {
		withOldMessages(t, func(c *simcluster.Cluster, payloads []string) {
			damaged := c.Others(c.Members[intact])
			for _, m := range damaged {
				corruptMessage(t, m, payloads[1])
			}
			scrubUntil(c, damaged, private.ScrubRepaired, private.ScrubRepaired)
			requireIntactCopies(c, payloads)
		})
	}
}

func TestThreeFindingsAreRepairedInTurn(t *testing.T) { // REP-09
	withOldMessages(t, func(c *simcluster.Cluster, payloads []string) {
		for i, m := range c.Members {
			corruptMessage(t, m, payloads[i])
		}
		scrubUntil(c, c.Members, slices.Repeat([]private.ScrubState{private.ScrubRepaired}, 3)...)
		requireIntactCopies(c, payloads)
	})
}

// Each member learns that the others can supply what it has lost, so only turns keep them apart.
func TestFindingsInOneGroupTakeTurns(t *testing.T) { // REP-09
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		createPlain(c, "t", 25)
		var partitions []int32
		for p, placement := int32(0), c.Quorum.State().Placement("t"); p < 25; p++ {
			if placement.Of(p).Group == placement.Of(0).Group {
				c.Members[0].Produce("t", p, "<old>")
				partitions = append(partitions, p)
			}
		}
		c.Sleep(5 * time.Second)
		slow := sim.DefaultLatency() // so that repairs without turns would overlap
		slow.Stalls, slow.Sync.Min, slow.Sync.Max = 0, 250*time.Millisecond, 300*time.Millisecond
		for i, m := range c.Members {
			corruptIn(t, m, partitions[i], "<old>")
			m.Machine.SetLatency(slow)
		}
		scrubUntil(c, c.Members, slices.Repeat([]private.ScrubState{private.ScrubRepaired}, 3)...)
	})
}

func TestFindingWaitsForANodeThatIsDown(t *testing.T) { // REP-09
	withOldMessages(t, func(c *simcluster.Cluster, payloads []string) {
		c.Members[2].Kill()
		corruptMessage(t, c.Members[0], payloads[1])
		scrubUntil(c, c.Members[:2], private.ScrubWaiting)
		c.Members[2].Start()
		c.Await("the repair", time.Minute, func() bool { return findingsOf(c.Members[0]) == "repaired" })
		awaitGroups(c)
		requireIntactCopies(c, payloads)
	})
}

func TestDamageToAllCopiesOfARecordStopsNothing(t *testing.T) { // REP-09
	withOldMessages(t, func(c *simcluster.Cluster, payloads []string) {
		for _, m := range c.Members {
			corruptMessage(t, m, payloads[1])
		}
		scrubUntil(c, c.Members, slices.Repeat([]private.ScrubState{private.ScrubNoIntactCopy}, 3)...)
		c.Members[0].Produce("t", 0, "more")
	})
}

// A recovery replaces the damaged copies too, but it has skipped what they had lost.
func TestRecoveryIsNoRepair(t *testing.T) {
	runAged(t, func(c aged) {
		for i := range c.Members {
			c.flip(i, first, jobs[1])
		}
		scrubUntil(c.Cluster, c.Members, slices.Repeat([]private.ScrubState{private.ScrubNoIntactCopy}, 3)...)
		for _, m := range c.Members { // as if each had needed the record
			m.Do(func(n *node.Node) {
				scrubber := n.Engine.Scrubber()
				scrubber.Repair(scrubber.Suspects()[0].At, env.Forever)
			})
		}
		require.Contains(t, c.recover(), "offsets 1 to 1 of "+first.String())
		require.Empty(t, findingsOf(c.Members...))
	})
}

func TestScrubReplacesAReplicaWithoutItsAcks(t *testing.T) {
	withOldMessages(t, func(c *simcluster.Cluster, payloads []string) {
		require.Equal(t, payloads, drainAll(c))
		c.Sleep(5 * time.Second)
		damaged := []*simcluster.Member{groupLeader(c), c.Others(groupLeader(c))[0]}
		for _, m := range damaged {
			require.NoError(t, dataDir(t, m).Remove("topics/t/p00000/consumer.ahead"))
		}
		scrubUntil(c, damaged, private.ScrubRepaired, private.ScrubRepaired)
		requireIntactCopies(c, nil)
	})
}
