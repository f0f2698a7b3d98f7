package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/engine"
	"narad/sim/simcluster"
)

// A group's log may end with entries for a topic that the recovered metadata lacks, at a version
// that it will not reach for a long time.
func TestGroupResumesAfterEntriesFromLostMetadata(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		m := c.Members[0]
		complete := func() bool {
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
		}
		spec := engine.TopicSpec{Name: "t"}
		spec.Replicas = 3
		m.Create(spec)
		c.Await("the groups", time.Minute, complete)
		backup := c.Quorum.State()
		for i := range 200 {
			require.NoError(t, m.Try(func(n *node.Node) error {
				_, err := n.SetDeliveryPaused("t", i%2 == 0)
				return err
			}))
		}
		spec.Name = "u"
		m.Create(spec)
		m.Produce("u", 0, "applied")
		m.Produce("u", 0, "applied, not synced")

		for _, m := range c.Members {
			m.Kill()
			m.Machine.ReplaceDisk(m.Machine.Disk().Clone())
		}
		c.Quorum.Recover(m.Machine, backup.Recovered(0).StrandGroups(0))
		for _, m := range c.Members {
			m.Start()
		}
		c.Await("the recovered groups", time.Minute, complete)
	})
}
