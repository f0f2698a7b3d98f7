package partition

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/engine/ending"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
)

// A message is dying once it has failed for the last time and is waiting to be moved to the
// dead-letter topic. The partition's owner forwards it by producing a dead letter to that topic,
// through its own WAL unless the topic takes direct produces. It settles the message only once the
// dead letter is durable (RTY-03). After a crash between the two steps the message is forwarded
// again, which leaves two dead letters with the same ID (RTY-09).

const (
	// maxLetters is the size of a batch of dead letters.
	maxLetters = 1000
	// maxForwardBytes ends a batch of dead letters early if they are large.
	maxForwardBytes = 4 << 20
	// maxLetterBytes bounds the total size of the batches that wait for other nodes without
	// counting against the pool's size; see produceLetters.
	maxLetterBytes = 16 << 20
)

// Letter is a message for a dead-letter topic.
type Letter struct {
	Key, Payload []byte
	Fields       segment.Fields
}

// ErrUnconfirmedMember reports that no message may be moved to or from a dead-letter topic now.
var ErrUnconfirmedMember = fmt.Errorf("%w: this node's membership lease has expired, "+
	"so it may not know of a change to the dead-letter topic", private.ErrUnavailable)

// forward forwards one batch of dying messages, and reports whether there may be more.
func (t *tracker) forward() (more bool, err error) {
	p, sh := t.p, t.p.shared

	var dying []ledger.Entry
	texts := map[int64]string{}
	t.onLedger(func(l *ledger.Ledger) {
		if !p.halted() {
			dying = l.Dying(maxLetters)
		}
		// A withheld message is being deleted, and its ID is freed or about to be
		// (operator_ids.go), so it must not be forwarded. End the batch before it: later messages
		// may have the same key, and must not overtake it.
		isWithheld := func(e ledger.Entry) bool { return p.queue.isWithheld(e.Offset) }
		if i := slices.IndexFunc(dying, isWithheld); i >= 0 {
			dying = dying[:i]
		}
		for _, entry := range dying {
			texts[entry.Offset] = l.LastError(entry.Offset)
		}
	})
	if len(dying) == 0 {
		return false, nil
	}

	offsets, letters, err := t.readDying(dying, texts)
	if err == nil && len(offsets) > 0 {
		err = p.doubt(offsets)
	}
	// The read ran without the lock. Meanwhile a message may have stopped dying, and even been
	// acked.
	unchanged := false
	t.onLedger(func(l *ledger.Ledger) { unchanged = slices.Equal(l.Dying(len(dying)), dying) })
	if err != nil {
		return false, err
	}
	if len(letters) == 0 || !unchanged {
		return true, nil // start again with the messages that are dying now
	}
	if sh.host.IsProvisional() {
		return false, ErrUnconfirmedMember
	}

	// Look up both topics in one snapshot of the metastore. Otherwise the target's name could
	// resolve to a newer incarnation that is not this topic's dead-letter topic.
	state := sh.meta.State()
	source, _ := state.Topic(p.key.Topic)
	target, linked := state.Topic(source.DeadLetterTopic)
	if !linked || source.ID != p.info.ID {
		return false, nil // the engine is about to apply the change
	}
	if sh.detailed() {
		sh.emit(event.Forwarding{
			Key: p.key, Incarnation: source.ID, Offsets: slices.Clone(offsets),
			Target: target.Name, TargetIncarnation: target.ID,
		})
	}
	stored, err := t.produceLetters(&target, letters, offsets)
	if err != nil && target.Ordered {
		// Move the messages of this batch to the back. If one partition of the target is down, the
		// letters for it would otherwise come to fill every batch, and block all others.
		tried := slices.Sorted(slices.Values(offsets))
		defer t.onLedger(func(l *ledger.Ledger) { l.Postpone(tried) })
	}
	if len(stored) == 0 {
		return false, err
	}
	sh.env.Point("engine: dead letters durable, not settled")
	if current, _ := sh.meta.Get(target.Name); current.ID != target.ID {
		return true, nil // the dead letters were deleted with that incarnation; forward them again
	}

	p.conclude(ending.Dead, stored)
	slices.Sort(stored)
	t.settleDying(stored, func(entry ledger.Entry) event.Event {
		return event.DeadLettered{Key: p.key, Incarnation: source.ID, Entry: entry, Target: target.Name}
	})
	return err == nil, err
}

// produceLetters stores dead letters in target. A direct produce waits for other nodes, so the pool
// gets an extra worker for as long as it runs. One unresponsive node could otherwise occupy all
// workers, and delay the dead letters of every topic.
func (t *tracker) produceLetters(
	target *metastore.Topic, letters []Letter, offsets []int64,
) (stored []int64, err error) {
	sh := t.p.shared
	to, err := sh.host.Topic(target.Name)
	if err != nil {
		return nil, err
	}
	if to.IsDirect() {
		var bytes int64
		for _, m := range letters {
			bytes += int64(len(m.Key) + len(m.Fields) + len(m.Payload))
		}
		defer sh.trackers.letterBytes.Add(-bytes)
		if sh.trackers.letterBytes.Add(bytes) <= maxLetterBytes {
			sh.trackers.forwards.Resize(1)
			defer sh.trackers.forwards.Resize(-1)
		}
	}
	return t.p.topic.ProduceDeadLetters(target, letters, offsets)
}

// forwardEarly forwards dying messages ahead of the timer if the topic may have SQS clients, which
// look for a dead letter at once. It requires p.queue.mu.
func (t *tracker) forwardEarly() {
	if t.p.topic.Settings().DurableLeases && !t.forwardRetry.failing.Load() && len(t.ledger.Dying(1)) > 0 {
		t.forwardJob.Request()
	}
}

// Forwarding reports whether dying messages are about to be forwarded from or to t.
func (sh *Shared) Forwarding(t Topic) bool { return len(sh.forwarders(t)) > 0 }

// FlushForwards hurries the messages that Forwarding reports, and waits for them until deadline.
func (sh *Shared) FlushForwards(t Topic, deadline env.Instant) {
	for _, tr := range sh.forwarders(t) {
		tr.forwardJob.Request()
	}
	for sh.Forwarding(t) && sh.env.Now() < deadline {
		sh.env.Sleep(drainPoll)
	}
}

// forwarders returns the trackers that have dying messages of t or for t. It leaves out those whose
// forwarding fails or hangs, which are not worth waiting for.
func (sh *Shared) forwarders(t Topic) (found []*tracker) {
	for _, tr := range sh.trackers.inRounds() {
		target := tr.p.topic.Settings().DeadLetterTopic
		if target == "" || (tr.p.topic != t && target != t.Settings().Name) {
			continue
		}
		began := tr.forwardBegan.Load()
		hangs := began != nil && sh.env.Now().Sub(*began) > FlushWait
		if hangs || tr.isResting() || tr.forwardRetry.failing.Load() {
			continue
		}
		tr.onLedger(func(l *ledger.Ledger) {
			if !tr.p.halted() && len(l.Dying(1)) > 0 {
				found = append(found, tr)
			}
		})
	}
	return found
}

// readDying returns the dead letters for a prefix of entries, and their offsets. texts has their
// error texts by offset. It settles the entries whose records are gone.
func (t *tracker) readDying(
	entries []ledger.Entry, texts map[int64]string,
) (offsets []int64, letters []Letter, err error) {
	p := t.p
	log, err := p.Open()
	if err != nil {
		return nil, nil, err
	}
	bytes := 0
	for _, entry := range entries {
		if bytes >= p.shared.env.Limit(maxForwardBytes) {
			break
		}
		rec, err := log.View(entry.Offset)
		if below, ok := errors.AsType[*segment.FloorError](err); ok {
			p.jump(below.Oldest)
			continue
		}
		if isCorrupt(err) {
			t.settleDying([]int64{entry.Offset}, func(ledger.Entry) event.Event {
				p.doubtLater(entry.Offset)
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
			t.settleDying([]int64{entry.Offset}, func(ledger.Entry) event.Event {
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
func (p *Partition) deadLetter(rec *segment.Record, entry ledger.Entry, lastError string) Letter {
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
	letter := Letter{Key: rec.Key, Payload: rec.Payload}
	letter.Fields = attributes.Append(nil)
	return letter
}

// settleDying settles those of the sorted offsets that are still dying, and emits an event for
// each. A sealed partition settles nothing, as for acks: its next owner forwards them again.
func (t *tracker) settleDying(offsets []int64, report func(ledger.Entry) event.Event) {
	t.onLedger(func(l *ledger.Ledger) {
		if phase := t.p.Phase(); phase != event.Serving && phase != event.Frozen {
			return
		}
		for _, entry := range l.Forwarded(offsets) {
			t.p.shared.emit(report(entry))
		}
	})
}

// FlushWait bounds how long a receive or a count waits for messages that are on their way.
const FlushWait = 100 * time.Millisecond

// forwardInBackground is one turn of forwarding dying messages.
func (t *tracker) forwardInBackground() {
	if !t.forwardRetry.due(t) {
		return
	}
	t.forwardBegan.Store(new(t.p.shared.env.Now()))
	defer t.forwardBegan.Store(nil)
	more, err := t.forward()
	t.forwardRetry.note(t, event.OpForward, err)
	if t.forwardRetry.failing.Load() {
		t.forwardRetry.postpone(t, ledgerBackoff)
	}
	if more {
		t.forwardJob.Request()
	}
}
