package check

import (
	"slices"

	"narad/internal/metastore"
)

// followShares tracks the members that have joined, come back to life or stopped draining, until
// they have their share of the partitions.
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

// endsFill reports whether an operator is aborting a move to the member, which ends its fill. The
// planner only ends a fill when no move is inbound.
func (c *Nodes) endsFill(before *metastore.State, m metastore.Member) bool {
	was, _ := before.Member(m.ID)
	return was.Filling && !m.Filling && c.state.Load(m.ID).Inbound > 0
}

// hasShare reports whether no other member has two more partitions, once the current moves finish.
// The other members' parents and children do not count, because they must stay apart (FAN-02).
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
