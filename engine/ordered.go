package engine

import (
	"fmt"
	"slices"
	"strings"

	"narad/engine/event"
	"narad/inflight"
	"narad/internal/ledger"
	"narad/internal/private"
	"narad/segment"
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
	case len(m.Key) == 0 && len(m.Fields) == 0:
		return fmt.Errorf("%w: the topic is ordered, so each message needs a key", ErrInvalid)
	case m.Delay != 0 && !m.TopicDelay:
		return fmt.Errorf("%w: the topic is ordered, so a message cannot have a delay", ErrInvalid)
	}
	return nil
}

// orderKey returns the key under which a record takes turns, or 0 if the topic is not ordered.
func (p *partition) orderKey(rec *segment.Record) ledger.Key {
	if !p.topic.info.Ordered {
		return 0
	}
	return ledger.KeyOf(rec.Key)
}

// promoted returns Freed if the ledger has moved on to the next message of a key. It requires q.mu.
func (q *queueState) promoted() inflight.Effect {
	if q.tracker != nil && q.tracker.ledger.TakePromoted() {
		return inflight.Freed
	}
	return 0
}

// skipUnordered passes a corrupt record at the mark of an ordered partition, like partition.skip.
// An entry for it would have no key, and so could overtake if a later read succeeded.
func (t *tracker) skipUnordered(offset int64, cause error) {
	p := t.p
	t.onLedger(func(l *ledger.Ledger) {
		if l.Mark() != offset || !p.phase().HasFiles() {
			return
		}
		lost := !l.Inherited(offset)
		l.Intake(ledger.Refill{From: offset}, []ledger.Arrival{{Unread: true, Settled: true}})
		if lost {
			p.topic.engine.emit(event.CorruptSkipped{
				Key: p.key, Offset: offset, Committed: l.Frontier(), Err: cause,
			})
		}
	})
}

// addFollowers extends a batch with the messages that follow its last one in that key; see
// [private.ConsumeRequest.Followers]. Whatever it cannot take is left for a later request.
func (b *batch) addFollowers() {
	if !b.request.Followers || !b.topic.info.Ordered || b.full() {
		return
	}
	p := b.topic.partitions()[b.items[len(b.items)-1].Partition]
	log, err := p.open()
	if err != nil || p.openFilled(false) != nil { // the intake may not have reached them yet
		return
	}
	for !b.full() {
		d := p.takeAfter(log, b.items[len(b.items)-1])
		if d == nil {
			return
		}
		if d.Isolated && !b.request.NoIsolation {
			b.topic.release(d, event.CauseCut)
			return
		}
		b.add(d)
	}
}

// takeAfter leases the next message of a leased message's key, or returns nil. A record that cannot
// be read is dealt with when it is the first of its key.
func (p *partition) takeAfter(log *segment.Log, previous *Delivery) *Delivery {
	e := p.topic.engine
	var lease inflight.Lease
	outcome := inflight.Empty
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		now := e.env.Now()
		expired := p.sweepLocked(now)
		if p.halted() || p.queue.deliveryPaused() || !p.isLeased(previous.lease(), now) {
			return expired
		}
		l := p.queue.tracker.ledger
		lease, outcome = table.ReserveWith(now, func() (int64, bool) {
			return l.TakeAfter(previous.Offset)
		})
		if outcome == inflight.Reserved {
			l.SetVisibility(lease.Offset, lease.Expiry.Sub(now))
			p.emitReserve(lease, outcome, now, log.HighWatermark(), log.Oldest(), event.HandoutScan)
		}
		return expired
	})
	p.act(effect)
	if outcome != inflight.Reserved {
		return nil
	}

	rec, err := p.read(log, lease, event.HandoutScan)
	if err != nil || rec.IsTombstone() || !p.stillLeased(lease) {
		p.release(lease, event.CauseReadFail)
		return nil
	}
	return p.delivery(lease, rec)
}

// overtakes reports whether d has the key of one of the messages before it that a batch has lost.
func overtakes(d *Delivery, lost []*Delivery) bool {
	return len(d.Key) > 0 && slices.ContainsFunc(lost, func(earlier *Delivery) bool {
		return ledger.KeyOf(earlier.Key) == ledger.KeyOf(d.Key)
	})
}

// Limits of the result of Blockers.
const (
	maxBlockers   = 3
	maxBlockerKey = 128 // bytes
)

// Blockers returns the keys of a local partition that have the most messages waiting behind their
// first, longest first (O5). It reads their records, but opens nothing and does not count as a use.
func (e *core) Blockers(topic string, partition int32) (blockers []private.Blocker) {
	if !e.gate.enter() {
		return nil
	}
	defer e.gate.leave()
	t, err := e.topic(topic)
	if err != nil || !t.info.Ordered || partition < 0 || int(partition) >= len(t.partitions()) {
		return nil
	}

	p := t.partitions()[partition]
	var top []ledger.Blocker
	var full bool
	p.queue.mu.Lock()
	log := p.log
	if tr := p.queue.tracker; tr != nil && log != nil && p.queue.holder == p {
		top = tr.ledger.Blockers(maxBlockers)
		full = tr.ledger.IsFull() && tr.ledger.Mark() < log.HighWatermark()
	}
	p.queue.mu.Unlock()

	for _, b := range top {
		rec, _ := log.View(b.Offset) // the offset is of use even without the key
		key := string(rec.Key[:min(len(rec.Key), maxBlockerKey)])
		blockers = append(blockers, private.Blocker{
			Key: strings.ToValidUTF8(key, "\uFFFD"), Offset: b.Offset,
			Behind: b.Behind, Failures: b.Failures, BlocksOthers: full,
		})
	}
	return blockers
}
