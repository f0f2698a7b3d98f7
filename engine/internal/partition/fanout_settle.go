package partition

import (
	"math"
	"time"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/segment"
)

// A fanout-only topic has no consumers. Fan-out settles its messages instead, once the children
// have them (FAN-17). They are then like acked ones in every way, and become durable as acks do.
// Whatever a crash undoes is settled again, because fan-out starts over at the frontier.
//
// A message that the children have passed without copying it is stranded: it stays open.

const (
	// settleBatch is how many messages are read, and then settled together.
	settleBatch = 1024
	// maxSettleTime is the time after which a call leaves the rest of a backlog to the next.
	maxSettleTime = 250 * time.Millisecond
)

// SettleCopied settles the open messages that c covers. It returns the offset below which it has
// left only stranded ones, also with an error. The caller must try again from there until that is
// c.Below. A message that is leased or dying is left to its worker or to the dead-letter topic for
// as long as it is so, and the later ones do not wait for it.
func (p *Partition) SettleCopied(c private.Copied) (next int64, err error) {
	next = c.From
	if err := p.RefusedNow(); err != nil {
		return next, err
	}
	err = p.LoadStats()
	if v := p.View(); v.LogKnown && v.ConsumerKnown && max(v.Committed+1, v.Oldest) >= c.Below {
		next = c.Below // the partition may stay closed
	}

	deadline := p.shared.env.Now().Add(maxSettleTime)
	for from := next; from < c.Below && err == nil && p.shared.env.Now() < deadline; {
		var busy, end int64
		if busy, end, err = p.settleBatch(c, from, deadline); err == nil && next == from {
			next = busy
		}
		from = end
	}
	if err != nil && err != errUnlinked && err != errTooDeep {
		err = p.NoteOutcome(err)
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.cached.passed = next
	return next, err
}

// settleBatch deals with the first open messages from an offset on, and returns the offset after
// them. busy is the first one that it must come back to, or else end.
func (p *Partition) settleBatch(
	c private.Copied, from int64, deadline env.Instant,
) (busy, end int64, err error) {
	log, t, err := p.openTracker()
	if err != nil {
		return 0, 0, err
	}
	if !p.topic.Settings().FanoutOnly || log.HighWatermark() < c.Below {
		return 0, 0, errUnlinked
	}
	t.prepareSearch(from)
	size := p.shared.env.Limit(settleBatch)
	open := lister{p: p, log: log, q: private.ListQuery{From: from, End: c.Below}, keep: size}
	if err := open.readCandidates(); err != nil {
		return 0, 0, err
	}
	open.trim()
	end = min(open.horizon, max(open.mark, open.q.From)+int64(size))
	open.horizon = end

	// Children skip a record that was redriven or restored. One that is gone or corrupt is passed
	// as by a consumer.
	var copied, corrupt []int64
	for m := range open.all {
		if !c.Has(m.offset) {
			continue
		}
		rec, readErr := log.View(m.offset)
		found, err := isDeliverable(&rec, readErr)
		if err != nil {
			return 0, 0, err
		}
		if isCorrupt(readErr) {
			corrupt = append(corrupt, m.offset)
		}
		if !found || !rec.Fields.Redriven() {
			copied = append(copied, m.offset)
		}
	}
	if len(corrupt) > 0 {
		if err := p.doubt(corrupt); err != nil {
			return 0, 0, err
		}
	}
	busy, err = t.settle(log, copied, deadline)
	return min(busy, end), end, err
}

// settle settles the messages at some ascending offsets, wherever their entries are. It returns the
// first offset that is still open, or math.MaxInt64.
func (t *tracker) settle(log *segment.Log, offsets []int64, deadline env.Instant) (int64, error) {
	p := t.p
	a := namedAction{p: p, log: log, tracker: t, deadline: deadline}
	p.queue.mu.Lock()
	a.table = p.queue.table
	p.queue.mu.Unlock()
	a.results, a.keys = make([]private.NamedResult, len(offsets)), make([]ledger.Key, len(offsets))
	a.staying = map[ledger.Key]refusedMessage{}
	for i, offset := range offsets {
		a.Names = append(a.Names, private.MessageName{Partition: p.index, Offset: offset})
		a.pending = append(a.pending, i)
	}

	a.forPending(func(offset int64, _ env.Instant) (inflight.Nonce, error) {
		switch {
		case t.ledger.IsDying(offset):
			return 0, errDying
		case !t.ledger.Seize(offset):
			return 0, ErrOutOfReach
		}
		t.ledger.Settle(offset)
		if p.shared.detailed() {
			p.shared.emit(event.HandedOn{Key: p.key, Incarnation: p.info.ID, Offset: offset})
		}
		return 0, nil
	})
	busy := int64(math.MaxInt64)
	for i, r := range a.results {
		switch r.Err {
		case nil, private.ErrNotOpen:
		case private.ErrLeased, errDying, errWithheld, private.ErrNotReached:
			busy = min(busy, offsets[i])
		default:
			return 0, r.Err
		}
	}
	return busy, nil
}

// fillStranded adds the ledger's count of stranded messages to a view. Without a child, all that
// wait are stranded.
func (p *Partition) fillStranded(v *private.PartitionView, stranded int64) {
	switch {
	case !p.topic.Settings().FanoutOnly:
	case len(p.shared.meta.State().Children(p.key.Topic)) == 0:
		v.Stranded = v.Waiting + v.Delayed
	default:
		v.Stranded = stranded
	}
}
