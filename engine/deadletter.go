package engine

import (
	"errors"
	"fmt"
	"slices"

	"narad/engine/event"
	"narad/internal/ledger"
	"narad/internal/record"
	"narad/segment"
)

// A partition's owner forwards a dying message by producing it to the dead-letter topic, through
// its own WAL, and settles it only after that sync (RTY-03). A crash in between leaves two dead
// letters with one ID (RTY-09).

// maxForwardBytes ends a batch of dead letters early if they are large.
const maxForwardBytes = 4 << 20

var errUnconfirmedMember = fmt.Errorf("%w: this node's membership lease has expired, "+
	"so it may not know of a change to the dead-letter topic", ErrUnavailable)

// forward forwards one batch of dying messages, and reports whether there may be more.
func (t *tracker) forward() (more bool, err error) {
	p, e := t.p, t.p.topic.engine

	var dying []ledger.Entry
	texts := map[int64]string{}
	t.onLedger(func(l *ledger.Ledger) {
		if !p.halted() {
			dying = l.Dying(MaxProduceBatch)
		}
		for _, entry := range dying {
			texts[entry.Offset] = l.LastError(entry.Offset)
		}
	})
	if len(dying) == 0 {
		return false, nil
	}

	offsets, letters, err := t.readDying(dying, texts)
	// During a slow read, a message can be revived and even acked.
	unchanged := false
	t.onLedger(func(l *ledger.Ledger) { unchanged = slices.Equal(l.Dying(len(dying)), dying) })
	if err != nil {
		return false, err
	}
	if len(letters) == 0 || !unchanged {
		return true, nil // start again with the messages that are dying now
	}
	if e.isProvisional() {
		return false, errUnconfirmedMember
	}

	// Both topics come from one state, so the name cannot mean a successor that is not linked.
	state := e.meta.State()
	source, _ := state.Topic(p.key.Topic)
	target, linked := state.Topic(source.DeadLetterTopic)
	if !linked || source.ID != p.topic.info.ID {
		return false, nil // the engine is about to apply the change
	}
	for i := range letters {
		letters[i].Incarnation = target.ID
	}

	if e.detailed() {
		e.emit(event.Forwarding{
			Key: p.key, Incarnation: source.ID, Offsets: slices.Clone(offsets),
			Target: target.Name, TargetIncarnation: target.ID,
		})
	}
	call := produceCall{nowMs: e.env.Wall().UnixMilli(), apart: true} // not provisional; see above
	err = e.produceBatch(call, target.Name, letters)
	if err != nil && target.Ordered {
		// The letters for a partition that is down would otherwise come to fill every batch.
		tried := slices.Sorted(slices.Values(offsets))
		defer t.onLedger(func(l *ledger.Ledger) { l.Postpone(tried) })
	}
	offsets = storedOf(offsets, err)
	if len(offsets) == 0 {
		return false, err
	}
	e.env.Point("engine: dead letters durable, not settled")
	if now, _ := e.meta.Get(target.Name); now.ID != target.ID {
		return true, nil // the dead letters were deleted with that incarnation; forward them again
	}

	slices.Sort(offsets)
	t.settleDying(offsets, func(entry ledger.Entry) Event {
		return event.DeadLettered{Key: p.key, Incarnation: source.ID, Entry: entry, Target: target.Name}
	})
	return err == nil, err
}

// forwardIfBlocking forwards the dying messages of an ordered topic ahead of the timer, because
// their keys wait for them. It requires p.queue.mu.
func (t *tracker) forwardIfBlocking() {
	if t.p.topic.info.Ordered && !t.forwardRetry.failing.Load() && len(t.ledger.Dying(1)) > 0 {
		t.forwardJob.request()
	}
}

// heldByDying returns the trackers of an ordered topic in which a key waits for a dying message to
// be forwarded. It leaves out those that cannot forward now, which are not worth waiting for.
func (t *topic) heldByDying() (held []*tracker) {
	if !t.info.Ordered {
		return nil
	}
	for _, p := range t.partitions() {
		tr := p.tracker()
		if tr == nil || tr.isResting() || tr.forwardRetry.failing.Load() {
			continue
		}
		tr.onLedger(func(l *ledger.Ledger) {
			if !p.halted() && len(l.Dying(1)) > 0 {
				held = append(held, tr)
			}
		})
	}
	return held
}

// readDying returns the dead letters for a prefix of entries, and their offsets. texts has their
// error texts by offset. It settles the entries whose records are gone.
func (t *tracker) readDying(
	entries []ledger.Entry, texts map[int64]string,
) (offsets []int64, letters []Message, err error) {
	p := t.p
	log, err := p.open()
	if err != nil {
		return nil, nil, err
	}
	bytes := 0
	for _, entry := range entries {
		if bytes >= p.topic.engine.env.Limit(maxForwardBytes) {
			break
		}
		rec, err := log.View(entry.Offset)
		if below, ok := errors.AsType[*segment.FloorError](err); ok {
			p.jump(below.Oldest)
			continue
		}
		if isCorrupt(err) {
			t.settleDying([]int64{entry.Offset}, func(ledger.Entry) Event {
				return event.CorruptSkipped{
					Key:       p.key,
					Offset:    entry.Offset,
					Committed: p.queue.table.Committed(),
					Err:       err,
				}
			})
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		if rec.IsTombstone() {
			t.settleDying([]int64{entry.Offset}, func(ledger.Entry) Event {
				return event.TombstoneSkipped{Key: p.key, Offset: entry.Offset}
			})
			continue
		}
		offsets = append(offsets, entry.Offset)
		letters = append(letters, p.deadLetter(&rec, entry, texts[entry.Offset]))
		bytes += rec.Size()
	}
	return offsets, letters, nil
}

// deadLetter returns the message that carries rec to the dead-letter topic. It omits the dedup
// hash, so that a message that was redriven and dies again is not taken for a duplicate.
func (p *partition) deadLetter(rec *segment.Record, entry ledger.Entry, lastError string) Message {
	original := rec.Attributes()
	attributes := segment.Attributes{
		ID:      original.ID,
		SentMs:  original.SentMs,
		Headers: original.Headers,
		Typed:   original.Typed,
		DeadLetter: &record.DeadLetter{
			Topic:    p.key.Topic,
			Reason:   entry.Dying,
			Failures: int(entry.Failures),
			Error:    lastError,
		},
	}
	letter := Message{Key: rec.Key, Payload: rec.Payload}
	letter.Fields = attributes.Append(nil)
	return letter
}

// settleDying settles those of the sorted offsets that are still dying, and emits an event for
// each. A sealed partition settles nothing, as for acks: its next owner forwards them again.
func (t *tracker) settleDying(offsets []int64, report func(ledger.Entry) Event) {
	t.onLedger(func(l *ledger.Ledger) {
		if phase := t.p.phase(); phase != event.Serving && phase != event.Frozen {
			return
		}
		for _, entry := range l.Forwarded(offsets) {
			t.p.topic.engine.emit(report(entry))
		}
	})
}
