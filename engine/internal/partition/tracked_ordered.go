package partition

import (
	"strings"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/inflight"
	"narad/segment"
)

// orderKey returns the key by which a record is ordered, or 0 if the topic is not ordered.
func (p *Partition) orderKey(rec *segment.Record) ledger.Key {
	if !p.info.Ordered {
		return 0
	}
	return ledger.KeyOf(rec.Key)
}

// promoted returns inflight.Freed if a message may have become available because of its key: the
// ledger has moved on to the key's next message, or the key has dropped below its concurrency
// limit. It requires q.mu.
func (q *queueState) promoted() inflight.Effect {
	if q.tracker != nil && q.tracker.ledger.TakePromoted() {
		return inflight.Freed
	}
	return 0
}

// skipUnordered settles a corrupt record that the intake of an ordered partition has reached, like
// Partition.skip. Other topics give such a record an entry, and skip it at delivery. Here that
// entry would lack the record's key, so if a later read succeeded, the message could overtake
// earlier ones of its key.
func (t *tracker) skipUnordered(offset int64, cause error) {
	p := t.p
	t.onLedger(func(l *ledger.Ledger) {
		if l.Mark() != offset || !p.Phase().HasFiles() {
			return
		}
		lost := !l.Inherited(offset)
		l.Intake(ledger.Refill{From: offset}, []ledger.Arrival{{Unread: true, Settled: true}})
		if lost {
			p.doubtLater(offset)
			p.shared.emit(event.CorruptSkipped{
				Key: p.key, Offset: offset, Committed: l.Frontier(), Err: cause,
			})
		}
	})
}

// TakeAfter leases the message that follows previous in the order of its key, if it can. It does
// not skip a record that it cannot read: Take does that, once the record is the first of its key.
func (p *Partition) TakeAfter(log *segment.Log, previous inflight.Lease) (_ Message, ok bool) {
	sh := p.shared
	var lease inflight.Lease
	outcome := inflight.Empty
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		now := sh.env.Now()
		expired := p.sweepLocked(now)
		if p.halted() || p.queue.deliveryStopped() || !p.isLeased(previous, now) {
			return expired
		}
		l := p.queue.tracker.ledger
		lease, outcome = p.queue.leaseWithinLimits(func() (inflight.Lease, inflight.Outcome) {
			return table.ReserveWith(now, func() (int64, bool) { return l.TakeAfter(previous.Offset) })
		})
		if outcome == inflight.Reserved && p.queue.isWithheld(lease.Offset) {
			outcome = inflight.Empty
		}
		if outcome == inflight.Reserved {
			l.SetVisibility(lease.Offset, lease.Expiry.Sub(now))
			p.emitReserve(lease, outcome, now, log.HighWatermark(), log.Oldest(), event.HandoutScan)
		}
		return expired
	})
	p.act(effect)
	if outcome != inflight.Reserved {
		return Message{}, false
	}

	rec, err := p.read(log, lease, event.HandoutScan)
	if err != nil || rec.IsTombstone() || !p.StillLeased(lease) {
		p.Release(lease, event.CauseReadFail)
		return Message{}, false
	}
	return p.message(lease, rec), true
}

// Limits of the results of Blockers and WaitingKeys.
const (
	maxBlockers   = 3
	maxBlockerKey = 128 // bytes
)

// Blockers returns the keys with the most messages waiting behind their first. It opens nothing.
func (p *Partition) Blockers() (blockers []private.Blocker) {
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
		blockers = append(blockers, private.Blocker{
			Key: displayKey(rec.Key), Offset: b.Offset,
			Behind: b.Behind, Failures: b.Failures, BlocksOthers: full,
		})
	}
	return blockers
}

func displayKey(key []byte) string {
	return strings.ToValidUTF8(string(key[:min(len(key), maxBlockerKey)]), "\uFFFD")
}
