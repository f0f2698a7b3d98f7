package check

import (
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/sim/model"
)

// Served records that a consume of a whole topic was answered from this partition. Scans begin at
// one partition after the other, so a partition with a free message is never skipped many
// times in a row.
//
// A consume that is under way may have reached the partition and wait there, for example for a slow
// disk while the partition is opened. Each such consume excuses one more round of all partitions.
func (n *Node) Served(topic string, partition int32) error {
	parts := 0
	for _, p := range n.order {
		if p.key.Topic == topic && !p.gone && n.parts[p.key] == p {
			parts++
		}
	}
	for _, p := range n.order {
		switch {
		case p.key.Topic != topic || p.gone || n.parts[p.key] != p:
		case p.key.Partition == partition || p.passedLife != n.life || !p.offers():
			p.passed, p.passedLife = 0, n.life
		default:
			p.passed++
			if p.passed > (2+len(n.hands))*parts+30 { // a few scans run at the same time
				return model.Violate("INV-31", "%s %s/%d: the last %d answers to consumes of the whole topic came from other partitions, it had a free message all the time (Q-22)",
					n.name, topic, p.key.Partition, p.passed)
			}
		}
	}
	return nil
}

// offers reports whether a consume of this partition would get a message.
func (p *partition) offers() bool {
	if _, open := p.model.Committed(); open {
		_, ok := p.model.Reservable(int(p.topic.MaxInFlight), int(p.topic.MaxAckedAhead))
		return ok
	}
	newest := p.model.HW - 1
	_, rotten := p.rotten[newest]
	return newest >= 0 && newest >= p.kept.low && !p.model.WasAcked(newest) && !rotten && !p.garbage[newest]
}

// turn is the run of equal partitions that the engine chose for messages without a key.
type turn struct {
	partition int32
	inARow    int
	life      int
}

// inTurn checks, at the instant of a 202, the partition that the engine chose for a message: it
// must choose one after the other (WAL-24, Q-47). Answers may overtake each other, so only a long
// run of one partition is an error.
func (n *Node) inTurn(accepted []event.Accepted, ids []int) {
	for i, v := range accepted {
		a := n.Messages.list[ids[i]].address
		if a.Partition != engine.AnyPartition || len(a.Key) > 0 || a.Fewest < 2 {
			continue
		}
		key := topicKey{v.Key.Topic, v.Incarnation}
		t := n.turns[key]
		if t == nil || t.life != n.life || t.partition != v.Key.Partition {
			t = &turn{partition: v.Key.Partition, life: n.life}
			n.turns[key] = t
		}
		if t.inARow++; t.inARow > 16 {
			n.fail(model.Violate("INV-01", "the last %d messages to %s without a key all went to partition %d of at least %d (WAL-24)", t.inARow, v.Key.Topic, t.partition, a.Fewest))
		}
	}
}

// Stamped checks the commit time of a message against true time: it lies between the first produce
// and now. A wall clock that did not jump differs only a little.
func (n *Node) Stamped(id int, d *engine.Delivery) error {
	const off = 30 * time.Second
	if n.age.moved > 0 {
		return nil
	}
	at := d.TimestampMs*int64(time.Millisecond) - n.wallOffset()
	if first := n.Messages.list[id].first; at < first-int64(off) || at > n.now()+int64(off) {
		return model.Violate("INV-01", "%s: message %d of %s was first sent at %v and is stamped with %v", n.name, id, d.Topic, time.Duration(first), time.Duration(at))
	}
	return nil
}
