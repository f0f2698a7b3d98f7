package check

import (
	"strings"

	"narad/env"
	"narad/internal/metastore"
)

// This file tracks the incarnations of a cluster's topics, for the checks in other files. It also
// checks that no node keeps the directory of a deleted topic or a moved partition (INV-32).

// topicIncarnation is one incarnation of a topic, as the metastore has committed it. The nodes'
// replicas may lag behind it.
type topicIncarnation struct {
	topic      metastore.Topic // latest settings
	gone       bool
	beganPlain bool
}

// nameShadow is the history of one topic name.
type nameShadow struct {
	taken env.Instant // when the name came into use; Forever while it is free
	child bool        // it has had a parent
}

func (c *Nodes) name(name string) *nameShadow {
	if c.names[name] == nil {
		c.names[name] = &nameShadow{taken: env.Forever}
	}
	return c.names[name]
}

// followTopics records the incarnations that a metastore change has ended or begun.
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
		key := topicKey{name, t.ID}
		s := c.name(name)
		if c.incarnations[key] == nil {
			c.incarnations[key] = &topicIncarnation{beganPlain: !t.Tracked}
			s.taken = min(s.taken, c.now())
		}
		c.incarnations[key].topic = t
		s.child = s.child || c.state.Parent(name) != ""
		c.Messages.noteTopic(t, int64(c.now()))
	}
}

func (c *Nodes) end(key topicKey) {
	c.incarnations[key].gone = true
	for _, n := range c.all {
		for _, p := range n.order {
			if p.is(key) {
				p.ended = true
			}
		}
	}
}

// hasLeft reports whether the node was removed from its cluster. Such a node owns no partitions and
// keeps newer metastore states only in memory, so it may see older topics after a restart.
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
		l := n.cluster.incarnations[key]
		return l != nil && l.gone
	}
	s := n.cycle.known[key]
	return s != nil && s.gone
}

// Residue names a leftover directory of a deleted topic or moved partition, or returns "" (INV-32,
// MOV-09). A directory that a node has set aside for the operator, after another node took its
// partition over, is meant to stay.
func (c *Nodes) Residue() string {
	for _, n := range c.all {
		if n.destroyed || n.retired {
			continue
		}
		for _, topic := range n.list(topicsPath) {
			all := c.state.Placement(topic)
			if all.Len() == 0 {
				return n.name + " has topics/" + topic
			}
			for _, name := range n.list(topicsPath + "/" + topic) {
				key, plain := partitionAt(topicsPath + "/" + topic + "/" + name)
				owned := plain && int(key.Partition) < all.Len() &&
					all.Of(key.Partition).Volume == n.volume
				if strings.HasPrefix(name, "p0") && !owned && !strings.Contains(name, ".aside-") {
					return n.name + " has topics/" + topic + "/" + name
				}
			}
		}
	}
	return ""
}

// list returns the names in a directory of the node's disk, or nil if it does not exist.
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
