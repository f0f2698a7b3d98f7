package engine

import (
	"slices"
	"time"

	"narad/engine/event"
	"narad/engine/internal/partition"
)

// A ledger orders the messages of one partition by due time. A tracked topic merges its partitions:
// each take goes to the one whose next message has been due the longest (RTY-15).

// passByAge is like pass, but visit must take at most one message. It is called for the partition
// with the oldest message until it reports done, or no partition has another.
//
// passByAge does nothing for a plain topic or a pinned request, and reports no errors. A caller
// that has got no message goes on to make an ordinary pass, which does.
func (t *topic) passByAge(pinned int32, via event.Handout, visit visitor) {
	if pinned != AnyPartition || len(t.Partitions()) == 1 || !t.settings.Load().Tracked {
		return
	}
	var scratch [manyPartitions]partition.Head
	heads := t.appendHeads(scratch[:0], via)
	var refused refusals
	for len(heads) > 0 {
		i := partition.OldestOf(heads)
		h := heads[i]
		done, err := t.visitOne(h.Partition, h.Log, &refused, visit)
		if done && err == nil {
			return
		}
		if err == nil && h.Partition.RefusedNow() == nil {
			// A head that has stayed is withheld, as by the cap on leases.
			if next, found := h.Partition.Head(via); found && next.Offset() != h.Offset() {
				heads[i] = next
				continue
			}
		}
		heads = slices.Delete(heads, i, i+1)
	}
}

// appendHeads appends the head of each local partition that has one.
func (t *topic) appendHeads(heads []partition.Head, via event.Handout) []partition.Head {
	for _, p := range t.Partitions() {
		if !p.Here() || p.RefusedNow() != nil {
			continue
		}
		if h, found := p.Head(via); found {
			heads = append(heads, h)
		}
	}
	return heads
}

// HasWeights reports whether the topic exists and gives any key a weight.
func (e *core) HasWeights(topic string) bool {
	t, err := e.topic(topic)
	return err == nil && t.settings.Load().Weights != ""
}

// Overdue reports whether this node has a message of the topic for a consumer. For a tracked topic
// it also returns how long the oldest one has been due. It ignores permits, because a node asks
// for those only once a consumer has come to it.
func (e *core) Overdue(topic string) (waited time.Duration, available bool) {
	if !e.gate.Enter() {
		return 0, false
	}
	defer e.gate.Leave()
	t, err := e.topic(topic)
	if err != nil {
		return 0, false
	}
	if !t.settings.Load().Tracked {
		return 0, t.due() > 0
	}
	var scratch [manyPartitions]partition.Head
	for _, h := range t.appendHeads(scratch[:0], event.HandoutScan) {
		if h.Partition.Available() > 0 {
			waited, available = max(waited, e.env.Now().Sub(h.Since)), true
		}
	}
	return waited, available
}
