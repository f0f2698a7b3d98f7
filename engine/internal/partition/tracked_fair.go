package partition

import (
	"errors"

	"narad/engine/ledger"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/segment"
)

// In a fair topic, the ledger serves the keys in rotation, and applies the limits of each key
// (package ledger). The due messages of one key form a line. This file gives the ledger the topic's
// settings and the records' keys.

// fairnessOf returns the ledger's form of a topic's settings, or nil if it is not fair.
func fairnessOf(t *metastore.Topic) *ledger.Fairness {
	if !t.Fair {
		return nil
	}
	f := &ledger.Fairness{
		Concurrency: int(t.KeyConcurrency),
		Interval:    t.KeyRate.Interval(),
		Burst:       t.Burst(),
		Weights:     map[ledger.Key]int{},
	}
	for key, weight := range t.Weights.Map() { // order-free: the highest wins if two keys collide
		line := ledger.LineOf([]byte(key))
		f.Weights[line] = max(f.Weights[line], weight)
	}
	return f
}

// fairKey returns the key that decides a record's line. An SQS message that was sent before its
// queue became fair has no key, so its group attribute is used instead.
func (p *Partition) fairKey(rec *segment.Record) []byte {
	if len(rec.Key) > 0 || !p.topic.Settings().DurableLeases {
		return rec.Key
	}
	for _, a := range rec.Fields.Attributes().Typed {
		if a.Name == private.GroupAttribute {
			return []byte(a.Value)
		}
	}
	return nil
}

// lineOf returns the [ledger.Entry.Line] of a record, or 0 if the topic is not fair.
func (p *Partition) lineOf(rec *segment.Record) ledger.Key {
	if !p.topic.Settings().Fair {
		return 0
	}
	return ledger.LineOf(p.fairKey(rec))
}

// readKeys reads the keys of the due entries that lack them, and hands them to the ledger.
func (t *tracker) readKeys(log *segment.Log, r ledger.Refill) (err error) {
	var offsets []int64
	t.onLedger(func(l *ledger.Ledger) { offsets = l.Unkeyed(r) })
	keys := make(map[int64]ledger.Key, len(offsets))
	bytes, maxBytes := 0, t.p.shared.env.Limit(maxRefillBytes)
	for _, offset := range offsets {
		var rec segment.Record
		if rec, err = log.View(offset); isCorrupt(err) {
			rec, err = segment.Record{}, nil // the consume that reaches it reports and skips it
		}
		if err != nil {
			break
		}
		keys[offset] = ledger.LineOf(t.p.fairKey(&rec))
		if bytes += rec.Size(); bytes >= maxBytes {
			break
		}
	}
	t.onLedger(func(l *ledger.Ledger) { l.SetKeys(keys) })

	if below, ok := errors.AsType[*segment.FloorError](err); ok {
		t.p.jump(below.Oldest)
		return nil
	}
	if len(keys) > 0 {
		return nil // the next refill meets the error again
	}
	return err
}

// readAhead has the intake start on the backlog of a topic that may just have become fair.
func (p *Partition) readAhead() {
	if t := p.tracker(); t != nil {
		p.queue.rouse()
		t.refillJob.Request()
	} else if v := p.View(); v.Open || v.Lag() > 0 {
		p.shared.trackers.want(p)
	}
}

// keyLimits names the limits that a line can wait for.
var keyLimits = map[ledger.Wait]private.Limit{
	ledger.WaitPlace: private.LimitKeyConcurrency,
	ledger.WaitToken: private.LimitKeyRate,
}

// WaitingKeys returns the keys of a fair partition with the most due messages. It opens nothing.
func (p *Partition) WaitingKeys() (keys []private.WaitingKey) {
	var top []ledger.Line
	p.queue.mu.Lock()
	log := p.log
	if t := p.queue.tracker; t != nil && log != nil && p.queue.holder == p {
		top = t.ledger.LongestLines(maxBlockers)
	}
	p.queue.mu.Unlock()

	for _, line := range top {
		rec, err := log.View(line.First) // the counts are of use even without the key
		key := p.fairKey(&rec)
		keys = append(keys, private.WaitingKey{
			Key: displayKey(key), Keyless: err == nil && len(key) == 0,
			Waiting: line.Waiting, Leased: line.Leases, WaitingFor: keyLimits[line.Wait],
		})
	}
	return keys
}
