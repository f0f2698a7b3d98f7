package check

import (
	"maps"
	"slices"
	"syscall"

	"narad/engine"
	"narad/engine/event"
	"narad/sim/model"
)

// endGone drops, at the end of a life, the partitions of removed incarnations.
func (n *Node) endGone() {
	for _, p := range n.order {
		if p.gone {
			n.dropPart(p)
		}
	}
}

// dropPart drops a partition of a removed incarnation. Its key then refers to the successor.
func (n *Node) dropPart(p *partition) {
	if p.dropped {
		return
	}
	p.dropped = true
	// until now, a produce that had found the old topic may have been accepted for it
	n.Messages.topicGone(n.name, p.key.Topic, n.now())
	p.model.Drop()
	clear(p.unanswered)
	if next := n.cycle.next[p.key]; next != nil && n.parts[p.key] == p {
		n.parts[p.key] = next
		delete(n.cycle.next, p.key)
	}
}

// forgotten handles the committer's report that it holds no more state of a partition. For a
// removed incarnation this is the end of the partition.
func (n *Node) forgotten(key engine.Key) {
	p := n.parts[key]
	if p == nil {
		return
	}
	p.slots.primed, p.slots.anchor, p.slots.window, p.slots.levelled = false, -1, -1, false
	idling := p.idling
	p.idling = false
	if p.left && !p.gone {
		return
	}
	if !p.gone {
		// a lease table was opened meanwhile: later acks might never be written
		if _, open := p.model.Committed(); open {
			n.failPart(p, model.Violate("INV-25", "the committer forgot a partition whose lease table is open (COM-51)"))
		}
		return
	}
	// COM-38: the directory must lose its name first, so that a new topic cannot inherit the state
	if _, open := p.model.Committed(); open && !n.aside(p) {
		n.failPart(p, model.Violate("INV-25", "the consumer state was dropped before the directory was set aside"))
	}
	if idling || !n.aside(p) {
		// the partition was closed as unused while its topic was being removed; the drop is still
		// to come
		return
	}
	if p.stranded {
		n.Goal("S-17")
	}
	n.dropPart(p)
}

// tableDropped checks the reason for which a lease table was dropped.
func (n *Node) tableDropped(v event.LeaseTableDropped) {
	p := n.parts[v.Key]
	switch {
	case p == nil || p.topic.ID != v.Incarnation:
		n.fail(model.Violate("INV-25", "the lease table of %s/%d, incarnation %s, was dropped, but another one was open", v.Key.Topic, v.Key.Partition, v.Incarnation))
	case v.Why == event.DropIdle:
		n.Goal("an idle partition was closed")
		n.Idled, n.idled = n.Idled+1, v.Key
		p.idling = true
		n.failPart(p, p.model.Idle())
		n.crashCopiesOf(p)
	case v.Why == event.DropLeft && p.left:
		p.model.Drop()
		clear(p.unanswered)
	case !p.gone:
		n.failPart(p, model.Violate("INV-25", "the lease table was dropped although the topic exists"))
	// COM-38: the directory must lose its name first, so that a new topic cannot inherit the state
	case !n.aside(p):
		n.failPart(p, model.Violate("INV-25", "the lease table was dropped before the directory was set aside"))
	default:
		p.model.Drop()
	}
}

// aside reports whether the directory of a partition's incarnation has lost its name. On a failing
// disk it may keep the name.
func (n *Node) aside(p *partition) bool {
	if n.cluster != nil && p.hereIn != n.life {
		return true // this life has not used the directory
	}
	return n.cycle.known[topicKey{p.key.Topic, p.topic.ID}].aside || p.gone && n.excused(syscall.EIO)
}

func (n *Node) crashCopiesOf(p *partition) { p.crashCopies(n.now()) }

// seeded returns the partition of a new lease table, after checking that the table may exist
// (COM-50, COM-51).
func (n *Node) seeded(v event.LeaseTableOpened) *partition {
	p := n.cycle.all[incKey{v.Key, v.Incarnation}]
	switch {
	case p == nil:
		n.fail(model.Violate("INV-25", "a lease table of %s/%d was opened for the unknown incarnation %s", v.Key.Topic, v.Key.Partition, v.Incarnation))
	case p.dropped:
		n.failPart(p, model.Violate("INV-25", "a lease table was opened from the directory of incarnation %s after its drop", v.Incarnation))
	case n.parts[v.Key] != p:
		n.failPart(p, model.Violate("INV-25", "a lease table was opened from the directory of incarnation %s, the live one is %s", v.Incarnation, n.parts[v.Key].topic.ID))
	case p.gone:
		n.Goal("S-20 create first") // a lease table was opened before the drop that raced with it
	}
	return p
}

// foreign handles a lease by a consume that holds the closed log of a removed incarnation, and
// takes the lease from the table of its successor (LOG-19). The lease must have no effect.
func (n *Node) foreign(p *partition, v event.Leased) {
	n.Goal("a closed log met its successor's lease table")
	if v.Lease.Offset < v.Oldest {
		n.Goal("S-24")
	}
	p.foreign[int64(v.Lease.Nonce)] = true
}

// withNonce returns the partition that used a nonce, whatever its incarnation.
func (n *Node) withNonce(key engine.Key, nonce int64) *partition {
	if p := n.parts[key]; p != nil && p.model.KnowsNonce(nonce) {
		return p
	}
	for _, p := range slices.Backward(n.order) {
		if p.key == key && p.model.KnowsNonce(nonce) {
			return p
		}
	}
	return nil
}

// Belongs checks the incarnation behind a delivery. It must not have been created after the last
// attempt to produce the message was answered (INV-01, LOG-20).
func (n *Node) Belongs(id int, d *engine.Delivery) error {
	p := n.withNonce(engine.Key{Topic: d.Topic, Partition: d.Partition}, int64(d.Handle.Nonce))
	if p == nil {
		return model.Violate("INV-01", "message %d was delivered under the nonce %d, which no lease table of %s/%d ever used", id, d.Handle.Nonce, d.Topic, d.Partition)
	}
	n.Messages.list[id].storedAt(location{p, d.Offset})
	born := n.cycle.known[topicKey{d.Topic, p.topic.ID}].born
	if end, known := n.Messages.answeredBy(id); known && born >= 0 && end < born {
		return model.Violate("INV-01", "message %d was accepted at %d and delivered from incarnation %s of %s, which was made at %d", id, end, p.topic.ID, d.Topic, born)
	}
	return n.holds(p, d.Offset, id)
}

// Residue checks the directories that deleted topics left: names are those in topics/ (INV-32,
// PUMP-13).
func (n *Node) Residue(names []string) error {
	living, excused := map[string]bool{}, map[string]bool{}
	for _, s := range n.cycle.order {
		if !s.gone {
			living[s.key.name] = true
		}
		if s.silent {
			excused[s.key.name+".kept-"+string(s.key.incarnation)] = true
		}
	}
	for _, name := range names {
		if excused[name] {
			continue
		}
		if !living[name] {
			return model.Violate("INV-32", "%s: topics/%s belongs to no topic", n.name, name)
		}
		delete(living, name)
	}
	for _, name := range slices.Sorted(maps.Keys(living)) {
		return model.Violate("INV-02", "%s: topic %s has no directory", n.name, name)
	}
	return nil
}
