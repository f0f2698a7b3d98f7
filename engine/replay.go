package engine

import (
	"errors"
	"fmt"

	"narad/engine/event"
	"narad/segment"
)

// Replay reads one stored message of a partition, settled or not. It takes no lease, moves no
// frontier, counts towards no cap and does not count as a consume (CON-09, CON-10). The handle of
// the answer is zero.
//
// It returns ErrInvalid for a negative offset or a partition that does not exist, ErrEmpty for an
// offset at or above the high watermark, and ErrOffsetGone for a message that retention has deleted
// or that can no longer be read.
func (e *Engine) Replay(topic string, partition int32, offset int64) (*Delivery, error) {
	if !e.gate.Enter() {
		return nil, ErrClosed
	}
	defer e.gate.Leave()
	for {
		t, err := e.topic(topic)
		if err != nil {
			return nil, err
		}
		if partition == AnyPartition {
			return nil, fmt.Errorf("%w: a replay names its partition", ErrInvalid)
		}
		if err := t.checkPartition(partition); err != nil {
			return nil, err
		}
		if offset < 0 {
			return nil, fmt.Errorf("%w: offset %d", ErrInvalid, offset)
		}
		p := t.partitions()[partition]
		d, err := p.replay(offset)
		err = p.judged(err)
		if !errors.Is(err, errRetired) {
			return d, err
		}
	}
}

func (p *partition) replay(offset int64) (*Delivery, error) {
	for attempt := 1; ; attempt++ {
		log, err := p.openLog() // only the log: a replay does not need the consumer state
		if err != nil {
			return nil, err
		}
		rec, err := log.Read(offset)
		if transient(err) && attempt < takeAttempts {
			continue // the log was closed meanwhile; open it again
		}
		if err != nil {
			return nil, replayError(err)
		}
		if e := p.topic.engine; e.detailed() {
			e.emit(event.Replayed{Key: p.key, Offset: offset})
		}
		return &Delivery{
			Topic: p.key.Topic, Partition: p.index, Offset: offset, Key: rec.Key, Payload: rec.Payload, TimestampMs: rec.CommittedMs,
		}, nil
	}
}

func replayError(err error) error {
	var below *segment.FloorError
	var corrupt *segment.CorruptError
	switch {
	case errors.Is(err, segment.ErrAboveHW):
		return ErrEmpty
	case errors.As(err, &below), errors.As(err, &corrupt):
		return fmt.Errorf("%w: %w", ErrOffsetGone, err)
	}
	return err
}
