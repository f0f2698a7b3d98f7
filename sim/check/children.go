package check

import (
	"bytes"
	"fmt"
	"slices"

	"narad/cluster/fanout"
	"narad/cluster/move"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim/model"
)

// Children checks INV-33 for the children of one topic. The disks say which records parent and
// child have. The events of fan-out are claims, which are compared with them.
type Children struct {
	nodes  *Nodes
	parent string
	links  []*link // also the ones that have ended
	kids   map[string]*kid
	last   map[stream]uint64
	born   map[*Copy]env.Instant // true time at which a record of the parent became visible
	// A promoted copy may repeat records. A dead node may deliver old messages after an attach.
	promoted, died bool
	moved          bool // a partition of the parent has
}

// link is the truth about one attach.
type link struct {
	metastore.Link
	asked env.Instant // no later than the request
	ended bool
	owed  []*Copy // of the parent, since the attach
	sent  map[*Copy]bool
}

// kid is the truth about one name of a child.
type kid struct {
	asked  env.Instant     // of the oldest attach that may still succeed; Forever: none
	closed bool            // all nodes know that it has no link
	copies map[int][]*Copy // by message
	again  map[int]bool    // messages that a former owner produces again
}

// stream is the way from one partition of the parent to one of a child.
type stream struct {
	source uint32
	to     incKey
}

// NewChildren returns the checker for a parent and the names that its children may have.
func NewChildren(nodes *Nodes, parent string, names []string) *Children {
	c := &Children{nodes: nodes, parent: parent, kids: map[string]*kid{}, last: map[stream]uint64{}}
	c.born = map[*Copy]env.Instant{}
	for _, name := range names {
		c.kids[name] = &kid{asked: env.Forever, copies: map[int][]*Copy{}, again: map[int]bool{}}
	}
	return c
}

// Observer returns the functions through which the checker follows the cluster.
func (c *Children) Observer() Observer {
	return Observer{Event: c.see, Committed: c.committed, Stored: c.stored}
}

// Attaching records the beginning of an attach. Call the result if its outcome is known.
func (c *Children) Attaching(child string) (answered func()) {
	k := c.kids[child]
	before := k.asked
	k.asked = min(before, c.nodes.now())
	return func() { k.asked = before }
}

// Detached records the answer to a detach.
func (c *Children) Detached(child string, asked env.Instant) {
	c.kids[child].closed = c.nodes.Calm(asked) && c.nodes.state.Parent(child) == ""
}

func (c *Children) fail(format string, args ...any) {
	c.nodes.World.Fail(model.Violate("INV-33", format, args...))
}

func (c *Children) link(epoch string) *link {
	if at := slices.IndexFunc(c.links, func(l *link) bool { return l.Epoch == epoch }); at >= 0 {
		return c.links[at]
	}
	return nil
}

func (c *Children) committed(_, state *metastore.State) {
	for _, l := range c.links {
		now, _ := state.Link(c.parent, l.Child)
		l.ended = now.Epoch != l.Epoch
	}
	for _, l := range state.Children(c.parent) {
		if k := c.kids[l.Child]; c.link(l.Epoch) == nil {
			c.links, k.closed = append(c.links, &link{Link: l, asked: k.asked, sent: map[*Copy]bool{}}), false
			if len(k.copies) > 0 {
				c.nodes.Goal("INV-33 attached again")
			}
		}
	}
	for _, a := range state.Assignments(c.parent) {
		c.moved = c.moved || a.Copied
		c.promoted = c.promoted || a.Copied && a.Lineage == a.Since
	}
	for _, m := range state.Members() {
		c.died = c.died || !m.Alive()
	}
}

func (c *Children) stored(k *Copy) {
	if child := c.kids[k.Key.Topic]; child != nil {
		c.storedInChild(child, k)
		child.copies[k.Message] = append(child.copies[k.Message], k)
	}
	for _, l := range c.links {
		if k.Key.Topic == c.parent && !l.ended {
			l.owed, c.born[k] = append(l.owed, k), c.nodes.now()
		}
	}
}

// isCopyOf reports whether a record of a child equals a record of the parent, and names its offset.
func (k *Copy) isCopyOf(of *Copy) bool {
	return k.Origin.Seq == uint64(of.Offset) && bytes.Equal(k.Record.Key, of.Record.Key) &&
		bytes.Equal(k.Record.Payload, of.Record.Payload)
}

// storedInChild checks that a record comes from the parent, once, in order, and during a link.
func (c *Children) storedInChild(child *kid, k *Copy) {
	if k.Message < 0 {
		c.fail("%v is no message of a client", k)
		return
	}
	twins, originals := child.copies[k.Message], c.nodes.Messages.list[k.Message].stored
	if k.Behind || child.again[k.Message] || slices.ContainsFunc(twins, func(t *Copy) bool { return t.Behind }) {
		return // its old owner produces it again (FAIL-27)
	}
	kept := slices.DeleteFunc(slices.Clone(twins), func(t *Copy) bool { return t.Node.destroyed })
	way := stream{k.Origin.Source(), k.home()}
	switch {
	case !slices.ContainsFunc(originals, k.isCopyOf):
		c.fail("%v equals no record of the parent; message %d is at %v", k, k.Message, originals)
	case child.closed:
		c.fail("%v came after the answer to the detach", k)
	case len(kept) >= len(originals) && !c.promoted:
		c.fail("message %d is at %v. The child has it at %v, and once more as %v", k.Message, originals, kept, k)
	case k.Origin.Seq < c.last[way] && len(twins) == 0:
		c.fail("%v is offset %d of the parent, and came after offset %d", k, k.Origin.Seq, c.last[way])
	}
	c.last[way] = k.Origin.Seq
}

func (c *Children) see(n *Node, event any) {
	switch v := event.(type) {
	case move.Reproducing:
		for _, m := range v.Messages {
			if id, _ := MessageID(m.Payload); c.kids[v.Place.Topic] != nil {
				c.kids[v.Place.Topic].again[id] = true
			}
		}
	case fanout.Sending:
		for _, k := range recordsAt(n, v.Cursor, v.From, v.Below) {
			c.sending(n, c.link(v.Epoch), k)
		}
	case fanout.Copied:
		for _, k := range recordsAt(n, v.Cursor, v.From, v.Below) {
			if l := c.link(v.Epoch); !l.ended && !c.has(l, k) { // FAN-14
				c.fail("the cursor of %s passed %v, which the child lacks", v.Child, k)
			}
		}
	case fanout.Dropped: // FAN-06: these worlds are too short for retention, and no bit rots
		c.fail("%s skipped offsets %d to %d of %v, which were not gone", v.Child, v.From, v.Below-1, v.Parent)
	}
}

// recordsAt returns a range of the parent's partition as a node has it.
func recordsAt(n *Node, c fanout.Cursor, from, below int64) []*Copy {
	p := n.cycle.all[homeAt(c.Parent)]
	if p == nil || below > int64(len(p.records)) {
		return nil // the partition has just left the node
	}
	return p.records[from:below]
}

// sending checks that a record is neither early (FAN-08, TIM-03) nor older than its link.
func (c *Children) sending(n *Node, l *link, k *Copy) {
	if l.sent[k] && c.has(l, k) {
		c.nodes.Goal("INV-33 sent again")
	}
	l.sent[k] = true
	if l.DelayMs > 0 {
		c.nodes.Goal("INV-33 delayed")
		// The commit time of a moved record is from another clock. Clocks also run a little fast.
		waited := c.moved && c.nodes.now().Sub(c.born[k]).Milliseconds() >= l.DelayMs*99/100
		if age := n.Machine.Wall().UnixMilli() - k.Record.CommittedMs; age <= l.DelayMs && !waited {
			c.fail("%v goes to %s after %d ms; the delay is %d ms", k, l.Child, age, l.DelayMs)
		}
	}
	e := &c.nodes.Messages.list[k.Message]
	plain := e.attempts == 1 && len(e.stored) == 1 && e.receipt != nil && e.receipt.sure &&
		!e.receipt.node.destroyed && !c.died
	if plain && e.open == 0 && e.answered < int64(l.asked) {
		c.fail("message %d was accepted before the attach of %s, and is sent to it", k.Message, l.Child)
	}
}

func (c *Children) has(l *link, of *Copy) bool {
	copies := c.kids[l.Child].copies[of.Message]
	return slices.ContainsFunc(copies, func(k *Copy) bool { return k.isCopyOf(of) })
}

// Pending describes a record that the parent still has and a child lacks, or returns "" (FAN-01).
func (c *Children) Pending() string {
	parent, _ := c.nodes.state.Topic(c.parent)
	for _, l := range c.links {
		l.owed = slices.DeleteFunc(l.owed, func(k *Copy) bool {
			return l.ended || k.Incarnation != parent.ID || k.Node.destroyed || k.Behind || c.has(l, k)
		})
		if len(l.owed) > 0 {
			return fmt.Sprintf("the child %s lacks %v (INV-33)", l.Child, l.owed[0])
		}
	}
	return ""
}
