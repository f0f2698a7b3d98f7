package check

import (
	"slices"

	"narad/cluster/move"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim/model"
)

// A partition has one shadow for each of its owners. The shadow of the next owner is made at the
// instant at which the metastore names it. So the checks of a node hold across moves (INV-30).

// home is the truth about one partition across its owners.
type home struct {
	metastore.Assignment
	heirs map[uint64]*partition // the shadows of the later owners, by Assignment.Since
	ever  map[int64][]*Copy     // by offset; an heir may use an offset again
}

// tenure is the part of a partition's shadow that only a cluster needs.
type tenure struct {
	records     []*Copy     // by offset
	since       uint64      // Assignment.Since of this owner
	hereIn      int         // the life in which it arrived last
	givenBackAt env.Instant // when a peer last gave a lease back
	moving      bool        // it had a target
	left        bool        // the metastore names a later owner
	ownState    bool        // this owner has primed the consumer state
	flipped     bool        // the owner has got everything
}

// shadow returns the shadow of a partition at its present owner.
func (c *Nodes) shadow(at incKey) *partition {
	h := c.homes[at]
	if h.Since > 0 {
		return h.heirs[h.Since]
	}
	if p := c.withVolume(h.Volume).cycle.all[at]; p != nil {
		return p
	}
	// the owner never knew it
	return newPart(at.Key, c.lives[topicKey{at.Topic, at.incarnation}].topic)
}

func (c *Nodes) followOwners() {
	for _, name := range c.state.TopicNames() {
		t, _ := c.state.Topic(name)
		for i, a := range c.state.Assignments(name) {
			at := incKey{engine.Key{Topic: name, Partition: int32(i)}, t.ID}
			if c.homes[at] == nil {
				c.homes[at] = &home{Assignment: a, heirs: map[uint64]*partition{}, ever: map[int64][]*Copy{}}
			}
			c.reassign(at, a)
		}
	}
}

func (c *Nodes) reassign(at incKey, a metastore.Assignment) {
	h := c.homes[at]
	if a != h.Assignment {
		c.Disturb(h.Owner, a.Owner)()
	}
	if a.Volume != h.Volume {
		place := metastore.Place{Topic: at.Topic, Incarnation: at.incarnation, Partition: at.Partition, Epoch: h.Epoch}
		h.heirs[a.Since] = c.bequeath(c.shadow(at), a, c.state.Common(place))
	}
	h.Assignment = a
	if a.Target != "" {
		c.shadow(at).moving = true
	}
}

// bequeath makes the shadow of the next owner, which has the records below end.
func (c *Nodes) bequeath(old *partition, a metastore.Assignment, end int64) *partition {
	old.left, old.flipped = true, end == metastore.NoEnd
	old.endHistory(int64(c.now()))
	end = min(end, int64(len(old.records)))
	heir := newPart(old.key, old.topic)
	heir.since, heir.records = a.Since, slices.Clone(old.records[:end])
	heir.model = old.model.Heir(end, old.flipped)
	for _, k := range heir.records {
		k.Node = c.withVolume(a.Volume)
	}
	for _, k := range old.records[end:] {
		k.Behind = !k.Node.destroyed
	}
	if a.Copied {
		c.Goal("a partition moved")
	}
	if old.flipped && old.model.Leases() > 0 {
		c.Goal("S-44 leases")
	}
	return heir
}

// arrived puts the shadow of an arriving partition in its place.
func (n *Node) arrived(v event.PartitionArrived) {
	at := incKey{v.Key, v.Incarnation}
	p := n.cycle.all[at]
	if heir := n.cluster.homes[at].heirs[v.Assignment.Since]; heir != nil && heir != p {
		heir.topic, p.gone, p.dropped = p.topic, true, true
		n.addPart(heir)
		p = heir
	}
	p.hereIn, p.movedAt = n.life, n.now()
}

// serves reports whether the node must give leases of the partition.
func (n *Node) serves(p *partition) bool {
	if n.cluster == nil {
		return !p.refused
	}
	// a source that does not hear the leader gives none
	return !p.refused && !p.left && p.hereIn == n.life && !p.moving
}

// seeOwner checks that only the owner gives leases. The owner before it takes no commit and no ack
// after a handover, because the new one would not have them.
func (c *Nodes) seeOwner(n *Node, v engine.Event) {
	switch v := v.(type) {
	case event.Leased:
		if p := n.parts[v.Key]; !c.owns(n, p) {
			n.failPart(p, model.Violate("INV-30", "offset %d was leased, and another volume owns the partition", v.Lease.Offset))
		}
	case event.Acked:
		p := n.parts[v.Key]
		if p.flipped {
			n.failPart(p, model.Violate("INV-30", "offset %d was acked after the handover", v.Offset))
		} else if v.Offset < int64(len(p.records)) {
			p.records[v.Offset].Acked = true
		}
	case event.Log:
		p := n.cycle.all[incKey{v.Key, v.Incarnation}]
		if _, is := v.Event.(segment.Committed); is && (p.flipped || !p.left && !c.owns(n, p)) {
			n.failPart(p, model.Violate("INV-30", "records were committed, and another volume owns the partition"))
		}
	}
}

func (c *Nodes) owns(n *Node, p *partition) bool {
	h := c.homes[incKey{p.key, p.topic.ID}]
	return h.Volume == n.volume && h.Since == p.since
}

// reproduces checks that a node produces a stored message again only if the present owner may lack
// it (FAIL-27, MOV-12).
func (n *Node) reproduces(v move.Reproducing) {
	n.Goal("an old copy was produced again")
	at := incKey{v.Place.Key(), v.Place.Incarnation}
	for i, m := range v.Messages {
		id, err := MessageID(m.Payload)
		for _, k := range n.cluster.homes[at].ever[v.Offsets[i]] {
			// it was handed over, and lost there
			k.Behind = k.Behind || k.Message == id && k.Node.destroyed
		}
		if err != nil || n.Messages.list[id].topic != v.Place.Topic {
			continue // an observer judges it
		}
		e := &n.Messages.list[id]
		e.again++
		owned := n.cluster.shadow(at).records
		if o := v.Offsets[i]; o < int64(len(owned)) && owned[o].since <= v.Place.Epoch && owned[o].Message == id {
			n.fail(model.Violate("INV-30", "offset %d of %v is produced again, and its owner has it", v.Offsets[i], v.Place.Key()))
		}
	}
}
