package server

import (
	"narad/engine"
	"narad/engine/private"
	"narad/internal/frames"
	"narad/internal/record"
)

// restoreMessages is produceBatch for messages that return from a backup.
func (s *Server) restoreMessages(x *exchange) error {
	if err := x.call.AdmitRestore(x.topic, x.r.ContentLength); err != nil {
		return err
	}
	if err := x.onlyParams(); err != nil {
		return err
	}
	c, err := x.coding()
	if err != nil {
		return err
	}
	body, err := x.readBatch(c, maxBatchBody)
	if err != nil {
		return err
	}

	p := batchParser{restoring: true}
	parse := p.batch
	if frames.Named(x.r.Header.Get("Content-Type")) {
		parse = p.frames
	}
	x.batch = messageLists.Get().(*[]engine.Message)
	if *x.batch, err = parse(body, (*x.batch)[:0]); err != nil {
		return err
	}
	for i := range *x.batch {
		(*x.batch)[i].NoDedup = true // different open messages can have the same ID
	}
	if err := x.call.PrepareBatch(x.topic, *x.batch, len(body)); err != nil {
		return err
	}
	return x.finishBatch()
}

// restoredBody is the field "restored" of a message.
type restoredBody struct {
	DeadLetter *deadLetterBody    `json:"dead_letter"`
	NoCopies   bool               `json:"no_copies"`
	Token      string             `json:"token"`
	SentMs     int64              `json:"sent_at_ms"`
	Dedup      *dedupBody         `json:"dedup"`
	TopicID    engine.Incarnation `json:"topic_id"`
}

type dedupBody struct {
	Hash      []byte `json:"hash"`
	Partition int64  `json:"partition"`
}

type deadLetterBody struct {
	Topic    string `json:"topic"`
	Reason   string `json:"reason"`
	Failures int    `json:"failures"`
	Error    string `json:"error"`
}

// maxRestoredBytes has room for a valid restoredBody in which every character is escaped.
const maxRestoredBytes = 16 << 10

// decodeRestored decodes the field "restored" into m.
func decodeRestored(raw []byte, m *engine.Message) error {
	if len(raw) > maxRestoredBytes {
		return badf("restored must have at most %d bytes", maxRestoredBytes)
	}
	var b restoredBody
	if err := decodeStrict(raw, &b); err != nil {
		return err
	}
	if len(b.Token) > engine.MaxID {
		return badf("token must have at most %d bytes", engine.MaxID)
	}
	if b.SentMs < 0 {
		return badf("sent_at_ms must not be negative")
	}
	m.DedupID = b.Token
	m.Restored = &private.Restored{NoCopies: b.NoCopies, SentMs: b.SentMs, TopicID: b.TopicID}
	if d := b.Dedup; d != nil {
		if len(d.Hash) != len(record.Hash{}) {
			return badf("the hash of dedup must have %d bytes", len(record.Hash{}))
		}
		m.Restored.Hash, m.Restored.Partition = record.Hash(d.Hash), d.Partition
		if b.Token != "" {
			m.Restored.Partition = record.OnlyWith(b.Token)
		}
	}
	if d := b.DeadLetter; d != nil {
		letter, err := private.ParseDeadLetter(d.Topic, d.Reason, d.Failures, d.Error)
		if err != nil {
			return badf("%v", err)
		}
		m.Restored.DeadLetter = letter
	}
	return nil
}
