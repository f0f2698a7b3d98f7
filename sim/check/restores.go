package check

import (
	"fmt"

	"narad/engine"
	"narad/env"
)

// This file extends [Replicas] to volumes and metadata that are restored from backups (AVL-16).
//
// A restore may lose or repeat messages, and the workload reports here which ones. But restoring
// older metadata must not destroy data. If that metadata lacks a topic, the topic's unacked
// messages must be in a quarantined directory, unless they were lost with a volume.

// Claim is a message that a topic owes its consumers: the topic that it was sent to, or a child.
type Claim struct {
	Topic   string
	Message int
}

// sightingsOf returns what is known of a claim, or nil if the message has no place in that topic.
func (c *Replicas) sightingsOf(claim Claim) *sightings {
	if claim.Message >= len(c.sent) {
		return nil
	}
	m := c.sent[claim.Message]
	mayBeDead := claim.Topic == c.DeadLetters && m.own.delivered
	if claim.Topic == m.Topic || mayBeDead {
		return &m.own
	}
	if i := c.child(claim.Topic); i >= 0 && c.Children[i].Parent == m.Topic {
		return &m.copies[i]
	}
	return nil
}

// Lose notes a claim that was on a discarded volume and is on no remaining one.
func (c *Replicas) Lose(claim Claim) {
	if s := c.sightingsOf(claim); s != nil && c.isSingle(claim.Topic) {
		s.lost = true
	}
}

// LoseSince marks as lost, and returns, the messages of a replicated topic that were not accepted
// before the given time. Their offsets may be used again.
func (c *Replicas) LoseSince(topic string, since env.Instant) (lost []Claim) {
	if c.isSingle(topic) || since == env.Forever {
		return nil
	}
	for id, m := range c.sent {
		if s := c.sightingsOf(Claim{topic, id}); s != nil && m.acceptedAt >= since {
			s.lost, lost = true, append(lost, Claim{topic, id})
		}
	}
	c.forgetRecords()
	return lost
}

func (c *Replicas) forgetRecords() { c.records, c.order = nil, nil }

// IsAccepted reports whether the claim is to a message's own topic, and has had a 202.
func (c *Replicas) IsAccepted(claim Claim) bool {
	if c.sightingsOf(claim) == nil {
		return false
	}
	m := c.sent[claim.Message]
	return m.Topic == claim.Topic && m.acceptedAt != env.Forever
}

// Ended records that an incarnation was deleted or purged.
func (c *Replicas) Ended(id engine.Incarnation) {
	if c.ended == nil {
		c.ended = map[engine.Incarnation]bool{}
	}
	c.ended[id] = true
}

// Recovered records that the metadata was replaced by an older one. That may bring back an
// incarnation that had ended, but not its messages.
func (c *Replicas) Recovered() {
	revived := false
	for _, m := range c.sent {
		revived = revived || c.ended[c.Current(m.Topic)]
		m.own.lost = m.own.lost || c.ended[m.Incarnation]
	}
	if revived {
		c.forgetRecords()
	}
	clear(c.ended)
}

// Unkept describes the first message that must be in quarantine and is not, or returns "". Those
// are the unacked messages of incarnations that the metadata lacks although nobody ended them.
// count is the number of such messages before it.
func (c *Replicas) Unkept(kept map[Claim]bool) (why string, count int) {
	for id, m := range c.sent {
		orphaned := m.Incarnation != c.Current(m.Topic) && !c.ended[m.Incarnation]
		unacked := m.acceptedAt != env.Forever && !m.own.settled && !m.own.lost
		// A quarantined replica may lack its last second of messages.
		if !orphaned || !unacked || !c.isSingle(m.Topic) {
			continue
		}
		if !kept[Claim{m.Topic, id}] {
			return fmt.Sprintf("message %d was sent to incarnation %s of %s", id, m.Incarnation, m.Topic), count
		}
		count++
	}
	return "", count
}
