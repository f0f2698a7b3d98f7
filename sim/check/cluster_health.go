package check

import (
	"time"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim/model"
)

// An error, a detour, a lost lease and a dead mark each need a fault as their cause. This file
// knows when there was none.

// aftermath is how long a fault may show after its end: a new connection, an election, a probe.
const aftermath = 6 * time.Second

// disturbance sums up the faults of one node, apart from its restarts and pauses.
type disturbance struct {
	open  int
	ended env.Instant
}

// Disturb records a fault of the links, the disk or the replica of some nodes, until end is called.
func (c *Nodes) Disturb(nodes ...string) (end func()) {
	add := func(count int) {
		for _, name := range nodes {
			if c.disturbed[name] == nil {
				c.disturbed[name] = &disturbance{}
			}
			c.disturbed[name].open += count
			c.disturbed[name].ended = max(c.disturbed[name].ended, c.now())
		}
	}
	add(1)
	return func() { add(-1) }
}

// halfOpen is how long a peer may keep an idle session of a machine that has lost its power. Only
// its next ping, or its next call, shows that the session has ended.
const halfOpen = 11 * time.Second

func (c *Nodes) lostPower(node string) {
	c.Disturb(node)()
	c.disturbed[node].ended = c.now().Add(halfOpen - aftermath)
}

// Runs reports whether the node has served without a delay of its own from since until now. Its
// links and its disk may have failed.
func (n *Node) Runs(since env.Instant) bool {
	return n.cluster.Prompt && n.serving && !n.closing && max(n.booted, n.pausedUntil) <= since
}

// Healthy reports whether no fault, and no aftermath of one, touched the node from since until now.
func (n *Node) Healthy(since env.Instant) bool {
	before := since.Add(-aftermath)
	d := n.cluster.disturbed[n.name]
	if d != nil && (d.open > 0 || d.ended > before) {
		return false
	}
	return n.Runs(before) || n.life == 1 && n.pausedUntil == never && n.Runs(since.Add(-time.Second))
}

// Calm reports whether all nodes were healthy from since until now, and no partition moved.
func (c *Nodes) Calm(since env.Instant) bool {
	for _, n := range c.all {
		if !n.destroyed && !n.retired && !n.Healthy(since) {
			return false
		}
	}
	return len(c.state.Moves()) == 0
}

// Agreed reports whether the replicas of a calm cluster were equal from since until now.
func (c *Nodes) Agreed(since env.Instant) bool { return c.changedAt.Add(time.Second) < since }

// followMembers checks that a dead mark has a cause (AVL-09, TOK-35).
func (c *Nodes) followMembers(before *metastore.State) {
	for _, m := range c.state.Members() {
		was, _ := before.Member(m.ID)
		if m.Dead && !was.Dead {
			c.Goal("a member was marked dead")
			if c.withVolume(m.Volume).Healthy(c.now().Add(-30 * time.Second)) {
				c.World.Fail(model.Violate("AVL-09", "%s was marked dead, and had no fault for 30 s", m.ID))
			}
		}
		if m != was && len(before.TopicNames()) > 0 {
			c.Disturb(m.ID)()
		}
	}
}
