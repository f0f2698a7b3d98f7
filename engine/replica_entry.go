package engine

import (
	"encoding/binary"
	"errors"
	"math"

	"narad/inflight"
	"narad/internal/base"
	"narad/internal/dispatch"
	"narad/segment"
)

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
type entryKind byte

const (
	entryRecords    entryKind = 1 + iota // id records from offset on
	entryAcks                            // all is settled below offset; body: gaps between later acks
	entryOldest                          // the leader has removed the records below offset
	entryCheckpoint                      // body: a ledger's new journal; if empty, the run id has it
	entryBatch                           // body: the bytes at offset of the journal whose checksum is id
	entryRun                             // body: the bytes at offset of the run id
	entryCursors                         // body: the fan-out cursors, in JSON

	// The kinds below occur only in a fill.
	askVersion    // for a replyVersion
	askState      // for a replyEnd, followed by the partition's state
	askRecords    // for the records from offset on, or from the oldest that is left
	askRun        // for the bytes from offset on of the run id
	replyVersion  // the source's metastore version; to another request: the incarnation has ended
	replyEnd      // offset is the high watermark
	replyRunSize  // the run id has offset bytes
	lastEntryKind = replyRunSize
)

const (
	entryHead = 17 // the fixed part
	// entryBytes ends an entry with the record that reaches this size. A longer journal travels as
	// a run.
	entryBytes = 1 << 20
	// minEntryRecord is the size of a record without contents.
	minEntryRecord = 6
	// maxEntryOffset keeps sums of offsets and counts from overflowing.
	maxEntryOffset = math.MaxInt64 / 2
)

// limit returns one of the sizes at which an entry or a chunk ends; see [env.Env.Limit].
func (r *replica) limit(n int) int { return r.p.topic.engine.env.Limit(n) }

var errBadEntry = errors.New("engine: malformed entry in a replicated log")

type entry struct {
	kind    entryKind
	offset  int64
	stampMs int64
	id      uint64
	version uint64 // the metastore had the partition by then
	at      dispatch.Address
	body    []byte
}

// encode returns the entry in a new buffer, with room for spare more bytes of body.
func (x entry) encode(spare int) []byte {
	size := entryHead + 5*binary.MaxVarintLen64 + len(x.at.Topic) + len(x.at.Incarnation)
	b := make([]byte, entryHead, size+len(x.body)+spare)
	b[0] = byte(x.kind)
	placeEntry(b, x.offset, x.stampMs)
	b = binary.AppendUvarint(b, x.id)
	b = binary.AppendUvarint(b, x.version)
	b = binary.AppendUvarint(b, uint64(x.at.Partition))
	b = appendSized(b, x.at.Topic)
	b = appendSized(b, x.at.Incarnation)
	return append(b, x.body...)
}

// placeEntry sets the offset and the time of an encoded entry.
func placeEntry(b []byte, offset, stampMs int64) {
	binary.LittleEndian.PutUint64(b[1:], uint64(offset))
	binary.LittleEndian.PutUint64(b[9:], uint64(stampMs))
}

func appendSized[T ~string | ~[]byte](dst []byte, v T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(v))), v...)
}

// parseEntry decodes all but the body, which refers to b.
func parseEntry(b []byte) (x entry, err error) {
	if len(b) < entryHead {
		return entry{}, errBadEntry
	}
	x.kind = entryKind(b[0])
	x.offset = int64(binary.LittleEndian.Uint64(b[1:]))
	x.stampMs = int64(binary.LittleEndian.Uint64(b[9:]))
	r := entryReader{rest: b[entryHead:]}
	x.id, x.version = r.uvarint(), r.uvarint()
	partition := r.uvarint()
	x.at.Partition = int32(partition)
	x.at.Topic = string(r.sized())
	x.at.Incarnation = base.Incarnation(r.sized())
	x.body = r.rest

	inRange := x.offset >= 0 && x.offset <= maxEntryOffset && partition <= math.MaxInt32
	fits := x.kind != entryRecords || x.id <= uint64(len(x.body)/minEntryRecord)
	if r.bad || x.kind < entryRecords || x.kind > lastEntryKind || !inRange || !fits {
		return entry{}, errBadEntry
	}
	return x, nil
}

// encodeRecords returns x as an entry of records. Their commit times are stored relative to x's.
func (x entry) encodeRecords(records []segment.Record) []byte {
	size := 0
	for i := range records {
		size += records[i].Size() + 4*binary.MaxVarintLen64
	}
	x.kind, x.id = entryRecords, uint64(len(records))
	b := x.encode(size)
	for i := range records {
		r := &records[i]
		b = binary.AppendVarint(b, r.CommittedMs-x.stampMs)
		b = binary.AppendUvarint(b, r.Origin.Log)
		b = binary.AppendUvarint(b, r.Origin.Seq)
		b = appendSized(b, r.Key)
		b = appendSized(b, r.Fields)
		b = appendSized(b, r.Payload)
	}
	return b
}

// appendRecords appends the records of an entry to dst. They refer to its body.
func (x entry) appendRecords(dst []segment.Record) ([]segment.Record, error) {
	r := entryReader{rest: x.body}
	for range x.id {
		rec := segment.Record{CommittedMs: x.stampMs + r.varint()}
		rec.Origin.Log, rec.Origin.Seq = r.uvarint(), r.uvarint()
		rec.Key, rec.Fields, rec.Payload = r.sized(), r.sized(), r.sized()
		dst = append(dst, rec)
	}
	if r.bad || len(r.rest) > 0 {
		return nil, errBadEntry
	}
	return dst, nil
}

// EntryRecords returns the records that an entry of a group's log appends to a partition, and the
// offset of the first. Other entries have none.
func (privateFuncs) EntryRecords(b []byte) (dispatch.Address, int64, []segment.Record, error) {
	x, err := parseEntry(b)
	if err != nil || x.kind != entryRecords {
		return x.at, 0, nil, err
	}
	records, err := x.appendRecords(nil)
	return x.at, x.offset, records, err
}

// withAcks returns x as an entry for a consumer state.
func (x entry) withAcks(s inflight.State) entry {
	x.kind, x.offset, x.body = entryAcks, s.Committed+1, nil
	previous := s.Committed
	for _, offset := range s.Ahead {
		x.body = binary.AppendUvarint(x.body, uint64(offset-previous-1))
		previous = offset
	}
	return x
}

// acks is the inverse of withAcks. It also returns the offset after the highest one it names.
func (x entry) acks() (s inflight.State, end int64, err error) {
	s.Committed, end = x.offset-1, x.offset
	for r := (entryReader{rest: x.body}); len(r.rest) > 0; {
		gap := r.uvarint()
		if r.bad || gap >= uint64(maxEntryOffset-end) {
			return inflight.State{}, 0, errBadEntry
		}
		s.Ahead = append(s.Ahead, end+int64(gap))
		end += int64(gap) + 1
	}
	return s, end, nil
}

// parseEntries decodes the response to a fill's request: one or more entries with their lengths.
func parseEntries(b []byte) (all []entry, err error) {
	for r := (entryReader{rest: b}); len(r.rest) > 0 || len(all) == 0; {
		x, err := parseEntry(r.sized())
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
