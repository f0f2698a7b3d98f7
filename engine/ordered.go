package engine

import (
	"fmt"

	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
)

// An ordered topic is a tracked topic with durable leases, and two rules. Its produces take the
// direct path, so that a key's offsets are in the order of acceptance (O1). And its intake gives
// each entry a key, so that the ledger lets the messages of one key take turns (O2, O3).

// checkOrdered refuses a message that would not take its turn in an ordered topic. A dead letter or
// a redriven message may lack a key, because nobody could correct it. It then waits for no other.
func checkOrdered(m *Message) error {
	switch {
	case m.Partition.Pinned():
		return fmt.Errorf("%w: the topic is ordered, so the key chooses the partition", ErrInvalid)
	case m.Restored != nil:
	case len(m.Key) == 0 && len(m.Fields) == 0:
		return fmt.Errorf("%w: the topic is ordered, so each message needs a key", ErrInvalid)
	case m.Delay != 0 && !m.TopicDelay:
		return fmt.Errorf("%w: the topic is ordered, so a message cannot have a delay", ErrInvalid)
	}
	return nil
}

// addSuccessors extends a batch with the messages that follow its last one in that key; see
// [private.ConsumeRequest.Successors]. Whatever it cannot take is left for a later request.
func (b *batch) addSuccessors() {
	if !b.request.Successors || !b.topic.info.Ordered || b.full() {
		return
	}
	p := b.topic.Partitions()[b.items[len(b.items)-1].Partition]
	log, err := p.Open()
	if err != nil || p.OpenFilled(false) != nil { // the intake may not have reached them yet
		return
	}
	for !b.full() {
		m, ok := p.TakeAfter(log, b.items[len(b.items)-1].lease())
		if !ok {
			return
		}
		d := b.topic.delivery(p.Index(), &m)
		if d.Isolated && !b.request.NoIsolation {
			b.topic.release(d, event.CauseCut)
			return
		}
		b.add(d)
	}
}

// Blockers returns the keys of a local partition that have the most messages waiting behind their
// first, longest first (O5). It reads their records, but opens nothing and does not count as a use.
func (e *core) Blockers(topic string, index int32) []private.Blocker {
	return describeKeys(e, topic, index, (*partition.Partition).Blockers)
}

// WaitingKeys is like Blockers, for the keys of a fair topic that have the most due messages.
func (e *core) WaitingKeys(topic string, index int32) []private.WaitingKey {
	return describeKeys(e, topic, index, (*partition.Partition).WaitingKeys)
}

// Startable is like Blockers, for the most waiting messages that their keys would let start. It
// returns nil unless the topic is ordered, or limits its keys.
func (e *core) Startable(topic string, index int32) *int64 {
	return describeKeys(e, topic, index, (*partition.Partition).Startable)
}

func describeKeys[T any](e *core, topic string, index int32, describe func(*partition.Partition) T) (none T) {
	if !e.gate.Enter() {
		return none
	}
	defer e.gate.Leave()
	t, err := e.topic(topic)
	if err != nil || index < 0 || int(index) >= len(t.Partitions()) {
		return none
	}
	return describe(t.Partitions()[index])
}
