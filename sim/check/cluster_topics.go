package check

import (
	"strings"

	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim/model"
)

// life is the truth about one incarnation of a topic. Replicas may lag behind it.
type life struct {
	topic    engine.Topic // its newest settings
	born     uint64       // version of the metastore
	gone     bool
	outdated env.Instant // when a client first learned that it is gone; Forever until then
}

// nameShadow is the truth about one name of a topic.
type nameShadow struct {
	lives []*life
	taken env.Instant // since when the name has a topic; Forever while it is free
	// the newest incarnation with which a create or purge was answered
	announced *life
}

func (c *Nodes) name(name string) *nameShadow {
	if c.names[name] == nil {
		c.names[name] = &nameShadow{taken: env.Forever}
	}
	return c.names[name]
}

func (c *Nodes) followTopics(before *metastore.State) {
	for _, name := range before.TopicNames() {
		was, _ := before.Topic(name)
		is, exists := c.state.Topic(name)
		if is.ID != was.ID {
			c.end(topicKey{name, was.ID})
		}
		if !exists {
			c.name(name).taken = env.Forever
		}
	}
	for _, name := range c.state.TopicNames() {
		t, _ := c.state.Topic(name)
		key, s := topicKey{name, t.ID}, c.name(name)
		if c.lives[key] == nil {
			c.lives[key] = &life{born: c.state.Sequence(), outdated: env.Forever}
			s.lives, s.taken = append(s.lives, c.lives[key]), min(s.taken, c.now())
		}
		c.lives[key].topic = t
	}
}

func (c *Nodes) end(key topicKey) {
	c.lives[key].gone = true
	for _, n := range c.all {
		for _, p := range n.order {
			if p.is(key) {
				p.endHistory(n.now())
			}
		}
	}
}

// hasLeft reports whether the node was removed from its cluster. It owns no partition then, and
// keeps newer states of the metastore in memory only. So a start may show older topics.
func (n *Node) hasLeft() bool {
	if n.cluster == nil {
		return false
	}
	m, _ := n.cluster.state.Member(n.name)
	return m.Removed && m.Volume == n.volume
}

// isGone reports whether an incarnation is durably removed.
func (n *Node) isGone(key topicKey) bool {
	if n.cluster != nil {
		l := n.cluster.lives[key]
		return l != nil && l.gone
	}
	s := n.cycle.known[key]
	return s != nil && s.gone
}

// Announced records that a create or purge was answered with this incarnation. A message that is
// sent from now on must reach it.
func (c *Nodes) Announced(t engine.Topic) {
	s, l := c.name(t.Name), c.lives[topicKey{t.Name, t.ID}]
	if l == nil {
		c.World.Fail(model.Violate("AVL-01", "a change of %s was answered with %s, which no quorum has", t.Name, t.ID))
		return
	}
	if s.announced == nil || s.announced.born < l.born {
		s.announced = l
	}
	c.Outdated(t.Name, l.born-1)
}

// Outdated records an answer that shows the end of all incarnations up to a version.
func (c *Nodes) Outdated(name string, version uint64) {
	for _, l := range c.name(name).lives {
		if l.born <= version {
			l.outdated = min(l.outdated, c.now())
		}
	}
}

// Residue names a directory of a deleted topic, or of a partition that is elsewhere, or returns ""
// (INV-32, MOV-09). A copy that a takeover has set aside stays for the operator.
func (c *Nodes) Residue() string {
	for _, n := range c.all {
		if n.destroyed || n.retired {
			continue
		}
		for _, topic := range n.list(topicsPath) {
			all := c.state.Assignments(topic)
			if all == nil {
				return n.name + " has topics/" + topic
			}
			for _, name := range n.list(topicsPath + "/" + topic) {
				key, plain := partitionAt(topicsPath + "/" + topic + "/" + name)
				owned := plain && int(key.Partition) < len(all) && all[key.Partition].Volume == n.volume
				if strings.HasPrefix(name, "p0") && !owned && !strings.Contains(name, ".aside-") {
					return n.name + " has topics/" + topic + "/" + name
				}
			}
		}
	}
	return ""
}

func (n *Node) list(dir string) (names []string) {
	d := n.Machine.Disk()
	if _, ino, err := d.Lookup(d.Root(), dir); err == nil {
		entries, _ := d.List(ino)
		for _, e := range entries {
			names = append(names, e.Name)
		}
	}
	return names
}
