package engine

import (
	"narad/engine/internal/partition"
	"narad/env"
	"narad/internal/metastore"
)

// ProduceDeadLetters implements [partition.Topic].
func (t *topic) ProduceDeadLetters(
	target *metastore.Topic, letters []partition.Letter, offsets []int64,
) (stored []int64, err error) {
	e := t.engine
	to, err := e.topic(target.Name)
	if err != nil {
		return nil, err
	}
	messages := make([]Message, len(letters))
	for i, l := range letters {
		messages[i] = Message{Key: l.Key, Payload: l.Payload, Incarnation: target.ID}
		messages[i].Fields = l.Fields
	}
	// The call is not provisional, because the partition has checked the membership lease.
	call := produceCall{nowMs: e.env.Wall().UnixMilli(), apart: true, accepted: true}
	err = e.produceBatch(call, target.Name, messages)
	if err == nil && !to.IsDirect() {
		sent := &sentLetters{to: target.Name, end: to.acceptedEnd.Load(), at: e.env.Now()}
		t.letters.Store(sent)
		to.letters.Store(sent)
	}
	return storedOf(offsets, err), err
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
	return err == nil && (e.shared.Forwarding(t) || t.undispatchedLetters() != nil)
}

// flushLetters waits for the dead letters that Forwarding reports.
func (t *topic) flushLetters(deadline env.Instant) {
	e := t.engine
	e.shared.FlushForwards(t, deadline)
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
	if sent == nil || e.env.Now().Sub(sent.at) > partition.FlushWait || e.dispatcher.Passed(sent.end) {
		return nil
	}
	return sent
}
