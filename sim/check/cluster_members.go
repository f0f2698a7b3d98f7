package check

import (
	"cmp"
	"time"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim/model"
)

// This file checks two rules about moves whose members change. A move to a member that is leaving
// the cluster must be cancelled promptly (MOV-16). And if a move's source dies, the target's
// incomplete copy may be promoted to be the partition only after two minutes (MOV-10).

// cancelWithin is how long a healthy leader may take to cancel a move: two rounds of its planner,
// and the lag of its replica.
const cancelWithin = 3 * time.Second

// promoteAfter is how long a move's source must have been marked dead before a promotion.
const promoteAfter = 2 * time.Minute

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
		if !found || c.now().Sub(since) < cancelWithin {
			continue
		}
		cause := c.Cause(since)
		if cause == Move || cause == Membership { // the move itself, and the member that is leaving
			noLeader := c.StableLeader(since.Add(-aftermath)) == ""
			cause = cmp.Or(Election.If(noLeader), Delays.If(!c.Prompt))
		}
		if !c.Waive(UnwantedMove, cause) {
			c.World.Fail(model.Violate("MOV-16", "%v still moves to %s, which has been leaving for %v",
				m.PartitionEpoch.Key(), m.Assignment.Target, c.now().Sub(since)))
		}
	}
}

// followPromotions checks that a copy is promoted only when two minutes have passed since the move
// first had a source that was marked dead (MOV-10, TIM-08).
func (c *Nodes) followPromotions(before *metastore.State) {
	for _, m := range before.Moves() {
		a, _ := c.state.Assignment(m.PartitionEpoch)
		if !a.CopiedIn(m.PartitionEpoch.Epoch) || a.TruncatedIn != a.Since {
			continue
		}
		since, dead := c.orphaned[m.PartitionEpoch]
		if !dead || !lasted(c.now().Sub(since), promoteAfter) {
			c.World.Fail(model.Violate("MOV-10", "%v was promoted before %s had been dead for %v",
				m.PartitionEpoch.Key(), m.Assignment.Owner, promoteAfter))
		}
	}
	for _, m := range c.moves {
		_, known := c.orphaned[m.PartitionEpoch]
		if from, _ := c.state.Member(m.Assignment.Owner); from.Dead && !known {
			c.orphaned[m.PartitionEpoch] = c.now()
		}
	}
}
