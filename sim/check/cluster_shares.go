package check

import (
	"slices"

	"narad/internal/metastore"
)

// This file checks that the cluster rebalances. A member that is new, or can take partitions again,
// must get its share of them; the metastore calls that filling. There is no deadline of its own:
// the drain does not end while a member is still waiting (see Nodes.Pending).

// followShares tracks the members that have joined, have returned from being marked dead, or whose
// decommission was cancelled, until they have their share of the partitions.
func (c *Nodes) followShares(before *metastore.State) {
	for _, m := range c.state.Members() {
		if was, found := before.Member(m.ID); !found || !was.Receives() {
			c.owedShare[m.ID] = true
		}
		if c.hasShare(m.ID) || c.endsFill(before, m) {
			delete(c.owedShare, m.ID)
		}
	}
}

// endsFill reports whether an operator has just aborted a move to the member, which gives up its
// claim to a share. The planner also ends a fill, but only when no move is inbound, so an inbound
// move tells the two apart.
func (c *Nodes) endsFill(before *metastore.State, m metastore.Member) bool {
	was, _ := before.Member(m.ID)
	return was.Filling && !m.Filling && c.state.Load(m.ID).Inbound > 0
}

// hasShare reports whether the member has its share: no other member will have at least two more
// partitions than it, once the current moves finish. The other members' partitions of parents and
// children do not count. They must stay on different nodes (FAN-02), and so may be unable to move.
func (c *Nodes) hasShare(member string) bool {
	own := 0
	movable := map[string]int{}
	for _, topic := range c.state.TopicNames() {
		linked := c.state.Parent(topic) != "" || len(c.state.Children(topic)) > 0
		for _, a := range c.state.Placement(topic).All() {
			moving := a.Target != ""
			if a.Target == member || (!moving && a.Owner == member) {
				own++
			} else if !moving && !linked {
				movable[a.Owner]++
			}
		}
	}
	return !slices.ContainsFunc(c.state.Members(), func(m metastore.Member) bool {
		return m.Receives() && movable[m.ID] >= own+2
	})
}

// unfilled names a member that is still waiting for its share, or returns "".
func (c *Nodes) unfilled() string {
	for _, m := range c.state.Members() {
		if m.Receives() && c.owedShare[m.ID] {
			return m.ID + " has not received its share of the partitions"
		}
	}
	return ""
}
