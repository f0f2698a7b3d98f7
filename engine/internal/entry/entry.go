// Package entry defines what the engine stores in a replication group's log: entries, and the
// [Witness] at the log's base.
//
// An entry changes one replicated partition. The requests and responses of a fill have the same
// format. The log that carries an entry has the checksum.
//
//	kind (1 byte), offset (8, little-endian), time (8)   fixed, so the leader sets them in place
//	id, metastore version, partition                     uvarints
//	topic, incarnation                                   each a uvarint length and the bytes
//	body                                                 the rest
//
// The time of a checkpoint or a batch is the wall clock reading in it.
//
// A record in a body is its commit time minus the entry's (a varint), its origin (two uvarints),
// and its key, fields and payload, each with its length.
package entry

import (
	"encoding/binary"
	"errors"
	"math"

	"narad/engine/dispatch"
	"narad/inflight"
	"narad/internal/base"
	"narad/segment"
)

// Kind says what an entry does, and what its other fields mean.
type Kind byte

const (
	Records    Kind = 1 + iota // id records from offset on
	Acks                       // all is settled below offset; body: gaps between later acks
	Oldest                     // the leader has removed the records below offset
	Checkpoint                 // body: a ledger's new journal; if empty, the run id has it
	Batch                      // body: the bytes at offset of the journal whose checksum is id
	Run                        // body: the bytes at offset of the run id
	Cursors                    // body: the fan-out cursors, in JSON

	// The kinds below occur only in a fill or a mend.
	AskVersion   // for a ReplyVersion
	AskState     // for a ReplyEnd, followed by the partition's state
	AskRecords   // for the records from offset on, or from the oldest; at most id, unless that is 0
	AskRun       // for the bytes from offset on of the run id
	ReplyVersion // the source's metastore version; to another request: the incarnation has ended
	ReplyEnd     // offset is the high watermark
	ReplyRunSize // the run id has offset bytes
	AskReadable  // for the first run that the files have, of the id records from offset on
	ReplyLost    // follows that run if the source cannot read one of those records either

	// Endings changes a partition, like the first kinds. Its body is an ending.Set.
	Endings
	LastKind = Endings
)

const (
	entryHead = 17 // the fixed part
	// TargetBytes ends an entry with the record that reaches this size. A longer journal travels as
	// a run.
	TargetBytes = 1 << 20
	// MinRecordBytes is the size of a record without contents.
	MinRecordBytes = 6
	// MaxOffset keeps sums of offsets and counts from overflowing.
	MaxOffset = math.MaxInt64 / 2
)

// ErrMalformed reports an entry that cannot be decoded, or that is not the expected one.
var ErrMalformed = errors.New("engine: malformed entry in a replicated log")

// Entry is a decoded entry.
type Entry struct {
	Kind    Kind
	Offset  int64
	StampMs int64
	ID      uint64
	Version uint64 // the metastore had the partition by then
	At      dispatch.Address
	Body    []byte
}

// Encode returns the entry in a new buffer, with room for spare more bytes of body.
func (x Entry) Encode(spare int) []byte {
	size := entryHead + 5*binary.MaxVarintLen64 + len(x.At.Topic) + len(x.At.Incarnation)
	b := make([]byte, entryHead, size+len(x.Body)+spare)
	b[0] = byte(x.Kind)
	Place(b, x.Offset, x.StampMs)
	b = binary.AppendUvarint(b, x.ID)
	b = binary.AppendUvarint(b, x.Version)
	b = binary.AppendUvarint(b, uint64(x.At.Partition))
	b = AppendSized(b, x.At.Topic)
	b = AppendSized(b, x.At.Incarnation)
	return append(b, x.Body...)
}

// Place sets the offset and the time of an encoded entry.
func Place(b []byte, offset, stampMs int64) {
	binary.LittleEndian.PutUint64(b[1:], uint64(offset))
	binary.LittleEndian.PutUint64(b[9:], uint64(stampMs))
}

// AppendSized appends v with its length, as [ParseAll] expects each entry.
func AppendSized[T ~string | ~[]byte](dst []byte, v T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(v))), v...)
}

// Parse decodes all but the body, which refers to b.
func Parse(b []byte) (x Entry, err error) {
	if len(b) < entryHead {
		return Entry{}, ErrMalformed
	}
	x.Kind = Kind(b[0])
	x.Offset = int64(binary.LittleEndian.Uint64(b[1:]))
	x.StampMs = int64(binary.LittleEndian.Uint64(b[9:]))
	r := entryReader{rest: b[entryHead:]}
	x.ID, x.Version = r.uvarint(), r.uvarint()
	partition := r.uvarint()
	x.At.Partition = int32(partition)
	x.At.Topic = string(r.sized())
	x.At.Incarnation = base.Incarnation(r.sized())
	x.Body = r.rest

	inRange := x.Offset >= 0 && x.Offset <= MaxOffset && partition <= math.MaxInt32
	fits := x.Kind != Records || x.ID <= uint64(len(x.Body)/MinRecordBytes)
	if r.bad || x.Kind < Records || x.Kind > LastKind || !inRange || !fits {
		return Entry{}, ErrMalformed
	}
	return x, nil
}

// EncodeRecords returns x as an entry of records. Their commit times are stored relative to x's.
func (x Entry) EncodeRecords(records []segment.Record) []byte {
	size := 0
	for i := range records {
		size += records[i].Size() + 4*binary.MaxVarintLen64
	}
	x.Kind, x.ID = Records, uint64(len(records))
	b := x.Encode(size)
	for i := range records {
		r := &records[i]
		b = binary.AppendVarint(b, r.CommittedMs-x.StampMs)
		b = binary.AppendUvarint(b, r.Origin.Log)
		b = binary.AppendUvarint(b, r.Origin.Seq)
		b = AppendSized(b, r.Key)
		b = AppendSized(b, r.Fields)
		b = AppendSized(b, r.Payload)
	}
	return b
}

// AppendRecords appends the records of an entry to dst. They refer to its body.
func (x Entry) AppendRecords(dst []segment.Record) ([]segment.Record, error) {
	r := entryReader{rest: x.Body}
	for range x.ID {
		rec := segment.Record{CommittedMs: x.StampMs + r.varint()}
		rec.Origin.Log, rec.Origin.Seq = r.uvarint(), r.uvarint()
		rec.Key, rec.Fields, rec.Payload = r.sized(), r.sized(), r.sized()
		dst = append(dst, rec)
	}
	if r.bad || len(r.rest) > 0 {
		return nil, ErrMalformed
	}
	return dst, nil
}

// WithAcks returns x as an entry for a consumer state.
func (x Entry) WithAcks(s inflight.State) Entry {
	x.Kind, x.Offset, x.Body = Acks, s.Committed+1, nil
	previous := s.Committed
	for _, offset := range s.Ahead {
		x.Body = binary.AppendUvarint(x.Body, uint64(offset-previous-1))
		previous = offset
	}
	return x
}

// Acks is the inverse of WithAcks. It also returns the offset after the highest one it names.
func (x Entry) Acks() (s inflight.State, end int64, err error) {
	s.Committed, end = x.Offset-1, x.Offset
	for r := (entryReader{rest: x.Body}); len(r.rest) > 0; {
		gap := r.uvarint()
		if r.bad || gap >= uint64(MaxOffset-end) {
			return inflight.State{}, 0, ErrMalformed
		}
		s.Ahead = append(s.Ahead, end+int64(gap))
		end += int64(gap) + 1
	}
	return s, end, nil
}

// ParseAll decodes the response to a fill's request: one or more entries with their lengths.
func ParseAll(b []byte) (all []Entry, err error) {
	for r := (entryReader{rest: b}); len(r.rest) > 0 || len(all) == 0; {
		x, err := Parse(r.sized())
		if err != nil {
			return nil, err
		}
		all = append(all, x)
	}
	return all, nil
}

// entryReader consumes values. Once one is missing, bad is set and all are zero.
type entryReader struct {
	rest []byte
	bad  bool
}

func (r *entryReader) skip(n int) {
	if n <= 0 {
		r.rest, r.bad = nil, true
		return
	}
	r.rest = r.rest[n:]
}

func (r *entryReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	r.skip(n)
	return v
}

func (r *entryReader) varint() int64 {
	v, n := binary.Varint(r.rest)
	r.skip(n)
	return v
}

func (r *entryReader) sized() []byte {
	size := r.uvarint()
	if size > uint64(len(r.rest)) {
		r.skip(0)
		return nil
	}
	if size == 0 {
		return nil
	}
	b := r.rest[:size:size]
	r.rest = r.rest[size:]
	return b
}
