package check

import (
	"time"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim/model"
)

// Every error, reroute, lost lease and member marked dead must be explained by a fault. This file
// tracks the periods without faults.

// aftermath is how long a fault's effects may last after it ends, for reconnects, elections and
// probes.
const aftermath = 6 * time.Second

// disturbance summarizes one node's faults, other than restarts and pauses.
type disturbance struct {
	open  int
	ended env.Instant
}

// Disturb records a network, disk or replica fault on the given nodes, lasting until end is called.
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

// halfOpen is how long a peer may keep an idle session to a machine that lost power. It only
// notices at its next ping or call.
const halfOpen = 11 * time.Second

func (c *Nodes) lostPower(node string) {
	c.Disturb(node)()
	c.disturbed[node].ended = c.now().Add(halfOpen - aftermath)
}

// Runs reports whether the node has been serving without restarts or pauses since the given time.
// Its network links and disk may have failed.
func (n *Node) Runs(since env.Instant) bool {
	return n.cluster.Prompt && n.serving && !n.closing && max(n.booted, n.pausedUntil) <= since
}

// Healthy reports whether the node has been free of faults and their aftermath since the given
// time.
func (n *Node) Healthy(since env.Instant) bool {
	before := since.Add(-aftermath)
	d := n.cluster.disturbed[n.name]
	if d != nil && (d.open > 0 || d.ended > before) {
		return false
	}
	return n.Runs(before) || n.run == 1 && n.pausedUntil == never && n.Runs(since.Add(-time.Second))
}

// Calm reports whether all nodes have been healthy since the given time and no partition is moving.
func (c *Nodes) Calm(since env.Instant) bool {
	for _, n := range c.all {
		if !n.destroyed && !n.retired && !n.Healthy(since) {
			return false
		}
	}
	return len(c.state.Moves()) == 0
}

// Agreed reports whether the replicas of a calm cluster have been identical since the given time.
func (c *Nodes) Agreed(since env.Instant) bool { return c.changedAt.Add(time.Second) < since }

// followMembers checks that a member is only marked dead after a fault (AVL-09, TOK-35).
func (c *Nodes) followMembers(before *metastore.State) {
	for _, m := range c.state.Members() {
		was, _ := before.Member(m.ID)
		if m.Dead && !was.Dead {
			c.Goal("a member was marked dead")
			if c.withVolume(m.Volume).Healthy(c.now().Add(-30 * time.Second)) {
				c.World.Fail(model.Violate("AVL-09", "%s was marked dead although it had been healthy for 30 s", m.ID))
			}
		}
		if m != was && len(before.TopicNames()) > 0 {
			c.Disturb(m.ID)()
		}
	}
}
