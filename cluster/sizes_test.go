package cluster_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/engine"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

const (
	floodedSize  = 4 << 20
	floodMessage = 16 << 10
)

// smallVolumes are several times floodedSize, because a node also keeps its WAL and its Raft logs.
var smallVolumes = simcluster.Config{Options: func(m *simcluster.Member, o *node.Options) {
	m.Machine.Disk().SetCapacity(40 << 20)
	o.Engine.WALSegmentBytes = 1 << 20
}}

func createFlooded(c *simcluster.Cluster, partitions, replicas int) {
	spec := engine.TopicSpec{Name: "t", Partitions: partitions, Tracked: true, DeleteAcked: true}
	spec.Replicas, spec.MaxSizeBytes = replicas, floodedSize
	c.Members[0].Create(spec)
	c.Members[0].Create(engine.TopicSpec{Name: "neighbour"})
	if replicas > 1 {
		awaitGroups(c)
	}
	c.Sleep(2 * time.Second)
}

func produceLarge(m *simcluster.Member) error {
	return m.Try(func(n *node.Node) error {
		return n.Produce(engine.Message{Topic: "t", Payload: make([]byte, floodMessage)})
	})
}

// floodFor has producers at each of the members ignore all refusals for a time. It returns the
// number of messages that were accepted.
func floodFor(c *simcluster.Cluster, d time.Duration, members ...*simcluster.Member) (accepted int) {
	until := c.World.Now().Add(d)
	var waits []func()
	for i := range 4 * len(members) {
		waits = append(waits, members[i%len(members)].Go(func(n *node.Node) {
			for c.World.Now() < until {
				// The ID keeps a message from being rerouted, so it is spilled if its owner is down.
				m := engine.Message{Topic: "t", ID: n.NewMessageID(), Payload: make([]byte, floodMessage)}
				if err := n.Produce(m); err == nil {
					accepted++
					continue
				}
				require.NoError(c.T, n.Produce(engine.Message{Topic: "neighbour", Payload: []byte("x")}))
				n.Env().Sleep(200 * time.Millisecond)
			}
		}))
	}
	for _, wait := range waits {
		wait()
	}
	return accepted
}

// LIM-09, LIM-10
func TestFloodStaysWithinItsTopic(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint(replicas, " copies"), func(t *testing.T) {
			simcluster.Run(t, smallVolumes, func(c *simcluster.Cluster) {
				createFlooded(c, 3, replicas)
				accepted := floodFor(c, 3*time.Second, c.Members...)
				require.InEpsilon(t, floodedSize, accepted*floodMessage, 0.2)

				victim := c.Members[1]
				victim.Kill()
				accepted += floodFor(c, 40*time.Second, c.Others(victim)...)
				victim.Start()
				victim.AwaitReady()
				accepted += floodFor(c, 3*time.Second, c.Members...)
				require.InEpsilon(t, floodedSize, accepted*floodMessage, 0.2)

				consumeAll(t, c, accepted)
				for _, m := range c.Members {
					c.Await("room in the topic", 30*time.Second, func() bool { return produceLarge(m) == nil })
				}
			})
		})
	}
}

// LIM-09: what waits for a dead owner counts, at whichever node it waits, and after its restart.
func TestSizeLimitCountsSpilledMessages(t *testing.T) {
	simcluster.Run(t, smallVolumes, func(c *simcluster.Cluster) {
		createFlooded(c, 1, 1)
		owner := c.Owner("t", 0)
		owner.Kill()
		others := c.Others(owner)
		accepted := floodFor(c, 10*time.Second, others...)
		require.InEpsilon(t, floodedSize, accepted*floodMessage, 0.15)

		others[0].Kill()
		others[0].Start()
		others[0].AwaitReady()
		accepted += floodFor(c, 10*time.Second, others...)
		require.InEpsilon(t, floodedSize, accepted*floodMessage, 0.3)
	})
}

// LIM-10: a silent node holds back the WAL's checkpoint, but not the messages of other partitions.
func TestSilentNodeFillsNoTopic(t *testing.T) {
	simcluster.Run(t, smallVolumes, func(c *simcluster.Cluster) {
		createFlooded(c, 1, 1)
		owner := c.Owner("t", 0)
		silent := c.Others(owner)[0]
		c.World.Net().Isolate(silent.ID)
		for p := range int32(3) {
			owner.Produce("neighbour", p, "x")
		}
		for range floodedSize / floodMessage * 3 / 4 {
			require.NoError(t, produceLarge(owner))
		}
	})
}

// LIM-09
func TestIdleNodeLearnsThatATopicIsFull(t *testing.T) {
	simcluster.Run(t, smallVolumes, func(c *simcluster.Cluster) {
		createFlooded(c, 3, 1)
		floodFor(c, 4*time.Second, c.Members[0])
		c.Sleep(2 * time.Second)
		require.ErrorIs(t, produceLarge(c.Members[1]), engine.ErrTopicFull)
	})
}
