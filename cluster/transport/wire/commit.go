package wire

import (
	"slices"

	"narad/internal/base"
	"narad/internal/record"
	"narad/segment"
)

// OpCommit stores accepted messages at their partition's owner: [Commit] → [Committed].
var OpCommit = newOp(20, "commit")

// OpSenders asks what a node may still send to partitions: nothing → [Report].
var OpSenders = newOp(27, "senders")

// OpClock reads a node's wall clock: nothing → [Report] of Unix milliseconds.
var OpClock = newOp(28, "clock")

// MaxCommitRecords bounds the records of one commit.
const MaxCommitRecords = 1 << 16

// Commit carries records from one WAL to one partition. An empty commit is a probe.
type Commit struct {
	Topic       string
	Incarnation base.Incarnation
	Partition   int32
	Epoch       uint64
	Version     uint64 // the sender's metastore version; a lagging owner waits for it
	Find        bool   // store nothing; only the records' origins are sent
	Records     []segment.Record
}

// Fields implements [Message].
func (m *Commit) Fields(c *Codec) {
	String(c, &m.Topic)
	String(c, &m.Incarnation)
	Int(c, &m.Partition)
	Int(c, &m.Epoch)
	Int(c, &m.Version)
	Bool(c, &m.Find)
	var last record.Origin
	List(c, &m.Records, MaxCommitRecords, func(c *Codec, r *segment.Record) {
		originAfter(c, &last, &r.Origin)
		if !m.Find {
			Bytes(c, &r.Key)
			Bytes(c, &r.Payload)
		}
	})
	if !m.Find {
		recordFields(c, m.Records, false)
	}
}

// recordFields adds the fields of each record. Records without fields, as in a plain topic, add no
// bytes unless more of the message follows.
func recordFields(c *Codec, records []segment.Record, moreFollows bool) {
	hasFields := func(r segment.Record) bool { return len(r.Fields) > 0 }
	if !c.More(moreFollows || slices.ContainsFunc(records, hasFields)) {
		return
	}
	for i := range records {
		Bytes(c, &records[i].Fields)
		c.Check(!c.Decoding() || records[i].Fields.CheckMessage() == nil)
	}
}

// Committed holds the offsets of a [Commit]'s records.
type Committed struct {
	segment.CommitResult
	Awaited bool // consumers or tokens were waiting for the topic
}

// Fields implements [Message].
func (m *Committed) Fields(c *Codec) {
	Int(c, &m.Base)
	Bool(c, &m.Awaited)
	var last record.Origin
	List(c, &m.Had, MaxCommitRecords, func(c *Codec, s *segment.Stored) {
		originAfter(c, &last, &s.Origin)
		Int(c, &s.Offset)
	})
}

// originAfter delta-encodes an origin against the previous one, which usually takes two bytes.
func originAfter(c *Codec, last, o *record.Origin) {
	// When decoding, Int overwrites these differences with those on the wire.
	log, seq := o.Log-last.Log, o.Seq-last.Seq
	Int(c, &log)
	Int(c, &seq)
	*last = record.Origin{Log: last.Log + log, Seq: last.Seq + seq}
	if c.Decoding() {
		*o = *last
	}
}
