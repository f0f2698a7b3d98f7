package record

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// Record envelope: one record inside the body of a partition-log frame. Frozen.
//
//	offset  size  field
//	     0     1  layout: 0x02, or 0x03 with optional fields
//	     1  1–10  key length, uvarint in its shortest form
//	     …     k  key
//	   …+k     8  commit time, i64 big-endian, unix milliseconds on the owner's wall clock
//	     …  1–10  layout 0x03 only: length of the fields, uvarint in its shortest form, at least 1
//	     …     f  and the fields: type, length, value
//	     …     —  payload, to the end
//
// The frame's checksum covers it; it has none of its own. A record without fields has layout 0x02.
// Layout 0x01 is retired and must never decode again: it is [ErrFormat], as is every other first
// byte.
const (
	recordPlain  = 0x02
	recordFields = 0x03
)

// Record is the decoded envelope of one message.
type Record struct {
	Key         []byte // empty when the message has none
	CommittedMs int64  // unix milliseconds
	Fields      Fields // empty when there are none
	Payload     []byte
}

// RecordSize returns the length of an envelope without fields, for a key and a payload of these
// lengths.
func RecordSize(key, payload int) int {
	return 1 + uvarintSize(key) + key + 8 + payload
}

// FieldsSize returns the bytes that fields add to an envelope. fields is their total length.
func FieldsSize(fields int) int {
	if fields == 0 {
		return 0
	}
	return uvarintSize(fields) + fields
}

func uvarintSize(n int) int { return (bits.Len64(uint64(n)|1) + 6) / 7 }

// AppendRecord appends the envelope of a message without fields and returns the grown slice.
func AppendRecord(dst, key []byte, committedMs int64, payload []byte) []byte {
	return AppendRecordFields(dst, key, committedMs, nil, payload)
}

// AppendRecordFields appends the envelope of a message with optional fields and returns the grown
// slice. [AppendField] makes the fields.
func AppendRecordFields(dst, key []byte, committedMs int64, fields Fields, payload []byte) []byte {
	if len(fields) == 0 {
		dst = append(dst, recordPlain)
	} else {
		dst = append(dst, recordFields)
	}
	dst = binary.AppendUvarint(dst, uint64(len(key)))
	dst = append(dst, key...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(committedMs))
	if len(fields) > 0 {
		dst = binary.AppendUvarint(dst, uint64(len(fields)))
		dst = append(dst, fields...)
	}
	return append(dst, payload...)
}

// ParseRecord decodes an envelope that fills b. Key and payload share the memory of b. Errors:
// ErrShort, ErrFormat (also for a length that is not in its shortest form), ErrLength (the key or
// the fields do not fit).
func ParseRecord(b []byte) (Record, error) {
	if len(b) == 0 {
		return Record{}, fmt.Errorf("empty record: %w", ErrShort)
	}
	if b[0] != recordPlain && b[0] != recordFields {
		return Record{}, fmt.Errorf("record format %#02x: %w", b[0], ErrFormat)
	}
	size, n := binary.Uvarint(b[1:])
	switch {
	case n == 0:
		return Record{}, fmt.Errorf("record ends in its key length: %w", ErrShort)
	case n < 0 || n > 1 && b[n] == 0:
		return Record{}, fmt.Errorf("key length not in its shortest form: %w", ErrFormat)
	}
	rest := b[1+n:]
	if len(rest) < 8 {
		return Record{}, fmt.Errorf("record of %d bytes: %w", len(b), ErrShort)
	}
	if size > uint64(len(rest)-8) {
		return Record{}, fmt.Errorf("key of %d bytes in a record of %d: %w", size, len(b), ErrLength)
	}
	r := Record{Key: rest[:size:size], CommittedMs: int64(binary.BigEndian.Uint64(rest[size:]))}
	rest = rest[size+8:]
	if b[0] == recordFields {
		var err error
		if r.Fields, rest, err = cutFields(rest); err != nil {
			return Record{}, err
		}
	}
	r.Payload = rest[:len(rest):len(rest)]
	return r, nil
}

// cutFields splits the rest of a record of layout 0x03, behind the commit time, into fields and
// payload.
func cutFields(b []byte) (fields Fields, payload []byte, err error) {
	size, b, err := cutUvarint(b)
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("length of the fields: %w", err)
	case size == 0:
		return nil, nil, fmt.Errorf("fields of no length: %w", ErrFormat)
	case size > uint64(len(b)):
		return nil, nil, fmt.Errorf("fields of %d bytes in %d: %w", size, len(b), ErrLength)
	}
	fields = Fields(b[:size:size])
	return fields, b[size:], fields.check()
}
