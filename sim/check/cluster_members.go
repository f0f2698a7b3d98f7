package check

import (
	"time"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim/model"
)

// cancelWithin is how long a healthy leader may take to cancel a move: two rounds of its planner,
// and the lag of its replica.
const cancelWithin = 3 * time.Second

// followTargets notes since when each move has had a live source and a target that is leaving.
func (c *Nodes) followTargets() {
	unwanted := map[metastore.PartitionEpoch]env.Instant{}
	for _, m := range c.moves {
		from, _ := c.state.Member(m.Assignment.Owner)
		to, _ := c.state.Member(m.Assignment.Target)
		if !from.Alive() || to.Receives() {
			continue
		}
		since, known := c.unwanted[m.PartitionEpoch]
		if !known {
			since = c.now()
		}
		unwanted[m.PartitionEpoch] = since
	}
	c.unwanted = unwanted
}

// UnwantedMoves checks that a move to a member that is leaving gets cancelled (MOV-16).
func (c *Nodes) UnwantedMoves() {
	for _, m := range c.moves {
		since, found := c.unwanted[m.PartitionEpoch]
		if !found || !c.Prompt || c.now().Sub(since) < cancelWithin {
			continue
		}
		cause := c.Cause(since)
		if (cause == Move || cause == Membership) && c.StableLeader(since.Add(-aftermath)) != "" {
			c.World.Fail(model.Violate("MOV-16", "%s/%d still moves to %s, which has been leaving for %v",
				m.PartitionEpoch.Topic, m.PartitionEpoch.Partition, m.Assignment.Target,
				c.now().Sub(since)))
		}
	}
}
