package engine

import (
	"errors"
	"fmt"
	"slices"

	"narad/engine/event"
	"narad/env"
	"narad/internal/ledger"
	"narad/internal/record"
	"narad/segment"
)

// A partition's owner forwards a dying message by producing it to the dead-letter topic, through
// its own WAL, and settles it only after that sync (RTY-03). A crash in between leaves two dead
// letters with one ID (RTY-09).

const (
	// maxForwardBytes ends a batch of dead letters early if they are large.
	maxForwardBytes = 4 << 20
	// maxLetterBytes bounds the batches that wait for other nodes without a place in the pool.
	maxLetterBytes = 16 << 20
)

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
	err = t.produceLetters(target.Name, letters)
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

// produceLetters stores dead letters in target. A direct produce waits for other nodes, so it gives
// up its place in the pool: one frozen node would otherwise delay the letters of every topic.
func (t *tracker) produceLetters(target string, letters []Message) error {
	e := t.p.topic.engine
	to, err := e.topic(target)
	if err != nil {
		return err
	}
	if to.isDirect() {
		var bytes int64
		for _, m := range letters {
			bytes += int64(len(m.Key) + len(m.Fields) + len(m.Payload))
		}
		defer e.trackers.letterBytes.Add(-bytes)
		if e.trackers.letterBytes.Add(bytes) <= maxLetterBytes {
			e.trackers.forwards.resize(1)
			defer e.trackers.forwards.resize(-1)
		}
	}
	call := produceCall{nowMs: e.env.Wall().UnixMilli(), apart: true} // forward has checked the lease
	err = e.produceBatch(call, target, letters)
	if err == nil && !to.isDirect() {
		sent := &sentLetters{to: target, end: to.acceptedEnd.Load(), at: e.env.Now()}
		t.p.topic.letters.Store(sent)
		to.letters.Store(sent)
	}
	return err
}

// forwardEarly forwards dying messages ahead of the timer if the topic may have SQS clients, which
// look for a dead letter at once. It requires p.queue.mu.
func (t *tracker) forwardEarly() {
	if t.p.topic.durable() && !t.forwardRetry.failing.Load() && len(t.ledger.Dying(1)) > 0 {
		t.forwardJob.request()
	}
}

// sentLetters is a batch of dead letters in the WAL.
type sentLetters struct {
	to  string // by name, so that a deleted topic does not stay in memory
	end uint64 // the sequence number after them
	at  env.Instant
}

// Forwarding reports whether this node has dead letters on their way from or to a topic, so that
// they are visible in neither. It leaves out those that are stuck, and does not block.
func (e *core) Forwarding(topic string) bool {
	t, err := e.topic(topic)
	return err == nil && (len(t.forwarders()) > 0 || t.undispatchedLetters() != nil)
}

// flushLetters waits for the dead letters that Forwarding reports.
func (t *topic) flushLetters(deadline env.Instant) {
	e := t.engine
	for _, tr := range t.forwarders() {
		tr.forwardJob.request()
	}
	for len(t.forwarders()) > 0 && e.env.Now() < deadline {
		e.env.Sleep(drainPoll)
	}
	if sent := t.undispatchedLetters(); sent != nil {
		if to, err := e.topic(sent.to); err == nil {
			to.want()
		}
		e.dispatcher.FlushTo(sent.end, deadline)
	}
}

// undispatchedLetters returns t.letters if they are recent and still in the WAL, or else nil.
func (t *topic) undispatchedLetters() *sentLetters {
	e, sent := t.engine, t.letters.Load()
	if sent == nil || e.env.Now().Sub(sent.at) > flushWait || e.dispatcher.Passed(sent.end) {
		return nil
	}
	return sent
}

// forwarders returns the trackers that have dying messages of t or for t. It leaves out those whose
// forwarding fails or hangs, which are not worth waiting for.
func (t *topic) forwarders() (found []*tracker) {
	for _, tr := range t.engine.trackers.inRounds() {
		target := tr.p.topic.settings.Load().DeadLetterTopic
		if target == "" || (tr.p.topic != t && target != t.info.Name) {
			continue
		}
		began := tr.forwardBegan.Load()
		hangs := began != nil && t.engine.env.Now().Sub(*began) > flushWait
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
