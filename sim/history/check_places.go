package history

import (
	"cmp"
	"slices"
	"time"
)

// This file has the rules about where copies are: an offset holds one message (REP-05), and a child
// gets no more than its parent was given while it was attached (REP-07).

// checkPlace checks that no other message has been delivered from k's offset.
func (c *checker) checkPlace(k *storedCopy) {
	d := k.first()
	earlier := k.topic.stored[place{d.Partition, d.Offset}][0]
	if earlier.message == k.message || !k.topic.hasOffsets {
		return
	}
	for _, one := range []*storedCopy{earlier, k} {
		for _, p := range []Promise{StoredOnce, InOrder} {
			claim := one.leases[0].claim(p, one.first())
			claim.from, claim.to = one.message.sent, one.message.sent
			if r := c.rule(claim); r.void <= d.End {
				return
			}
		}
	}
	c.report(k.leases[0].claim(StoredOnce, d), "REP-05", d.End, "was delivered from an offset that has held %s",
		earlier.message.name).involving(earlier.message)
}

// checkChildCopies checks the copies of a message in first's topic, if all its produces went to
// that topic's parent. It reports whether they did.
func (c *checker) checkChildCopies(first *storedCopy) bool {
	child, m := first.topic, first.message
	parent, asked, isOnlyLink := c.linkOf(child)
	if !isOnlyLink || len(parent.letters) > 1 && slices.Contains(parent.letters, child) {
		return false
	}
	produces, isOwed := 0, false
	for _, p := range m.produces {
		if p.Topic != parent.name {
			return false
		}
		if p.Outcome != Refused {
			produces, isOwed = produces+1, isOwed || p.latestEffect() >= asked
		}
	}
	copies, last := 0, first
	for _, k := range m.copies {
		if k.topic == child {
			copies, last = copies+1, k
		}
	}
	seen := last.first().End
	own := last.leases[0].claim(StoredOnce, last.first())
	own.partition, own.from, own.to = anyPartition, m.sent, m.sent
	inherited := *own
	inherited.topic, inherited.terms = parent, parent.termsDuring(m.sent, seen)
	inherited.clause, inherited.to, inherited.incarnation = OtherPartition, seen, m.incarnationIn(parent)
	r := c.rule(own)
	if other := c.rule(&inherited); other.void < r.void {
		r = other
	}
	// With one copy, damage to either topic may set the parent's cursor back.
	if r.void > seen && (!own.replicated || !inherited.replicated) && c.mayRestoreBy(seen) {
		r = ruling{m.sent, &Waiver{Row: rowCursor}}
	}
	// With one copy, a message may wait in the WAL of a dead node until after the attach.
	isEarly := produces > 0 && !isOwed && inherited.replicated
	c.count(own, r, seen+1, copies > produces || isEarly)
	switch {
	case r.void <= seen || produces == 0:
	case isEarly:
		c.report(own, "REP-07", seen, "was delivered, although %s had accepted it before the attach", parent.name)
	case copies > produces:
		c.report(own, "REP-07", seen, "was delivered from %d stored copies, although its produces to %s allow %d",
			copies, parent.name, produces)
	}
	return true
}

// linkOf returns child's parent and the earliest time of the attach. It reports false unless child
// was attached exactly once.
func (c *checker) linkOf(child *topic) (parent *topic, asked time.Duration, isOnly bool) {
	links, previous := 0, ""
	for i := range child.versions {
		v := &child.versions[i]
		if v.Parent != "" && v.Parent != previous {
			parent, asked, links = c.topics[v.Parent], cmp.Or(v.AttachStart, beginning), links+1
		}
		previous = v.Parent
	}
	return parent, asked, links == 1 && parent != nil
}
