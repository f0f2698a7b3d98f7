package check

import (
	"slices"
	"time"

	"narad/internal/metastore"
	"narad/sim/model"
)

// A move that stalls or never begins loses nothing, and no longer shows once the faults have healed.
// These checks therefore follow what docs/moves.md promises in the meantime.

// sealTimeout is how long a frozen source waits for a request from its target.
const sealTimeout = 5 * time.Second

// Freezes checks that a source aborts a move whose target has gone silent, provided that all other
// nodes are healthy. leader is the current leader, or "". Call it periodically.
func (c *Nodes) Freezes(leader string) {
	for _, m := range c.moves {
		a, p := m.Assignment, c.shadow(incKey{m.PartitionEpoch.Key(), m.PartitionEpoch.Incarnation})
		if leader == "" || leader == a.Target {
			p.frozenAt = c.now() // the source may be unable to propose the abort
		}
		source, since := c.withVolume(a.Volume), c.now().Add(-sealTimeout-aftermath)
		if !c.Prompt || p.frozenIn != m.PartitionEpoch.Epoch || max(p.frozenAt, source.askedAt[a.Target]) > since {
			continue
		}
		others := slices.DeleteFunc(c.present(), func(n *Node) bool { return n.name == a.Target })
		if len(others) > 1 && len(others)+1 == len(c.state.Members()) && c.Cause(since, others...) == Move {
			source.failPart(p, model.Violate("INV-30", "still frozen %v after the last request from its target %s (Q-155)",
				c.now().Sub(max(p.frozenAt, source.askedAt[a.Target])), a.Target))
		}
	}
}

// followShares tracks the members that have joined, come back to life or stopped draining, until
// they have their share of the partitions.
func (c *Nodes) followShares(before *metastore.State) {
	for _, m := range c.state.Members() {
		if was, found := before.Member(m.ID); !found || !was.Receives() {
			c.owedShare[m.ID] = true
		}
		if c.hasShare(m.ID) {
			delete(c.owedShare, m.ID)
		}
	}
}

// hasShare reports whether no other member has two more partitions, once the current moves finish.
// The other members' parents and children do not count, because they must stay apart (FAN-02).
func (c *Nodes) hasShare(member string) bool {
	own, movable := 0, map[string]int{}
	for _, topic := range c.state.TopicNames() {
		linked := c.state.Parent(topic) != "" || len(c.state.Children(topic)) > 0
		for _, a := range c.state.Assignments(topic) {
			if a.Target == member || a.Target == "" && a.Owner == member {
				own++
			} else if a.Target == "" && !linked {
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
