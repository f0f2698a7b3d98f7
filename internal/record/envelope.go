package record

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// The record envelope wraps one record in the body of a partition log frame. The format is frozen.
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
// The envelope is covered by the frame's checksum. A record without fields uses layout 0x02. Layout
// 0x01 is retired and must never decode again; like any other first byte, it yields [ErrFormat].
const (
	recordPlain  = 0x02
	recordFields = 0x03
)

// Record is the decoded envelope of one message.
type Record struct {
	Key         []byte // empty when the message has none
	CommittedMs int64  // Unix milliseconds
	Fields      Fields // empty when there are none
	Payload     []byte
}

// RecordSize returns the size of an envelope without fields, given its key and payload lengths.
func RecordSize(key, payload int) int {
	return 1 + uvarintSize(key) + key + 8 + payload
}

// FieldsSize returns how much an envelope grows when it holds the given number of bytes of fields.
func FieldsSize(fields int) int {
	if fields == 0 {
		return 0
	}
	return uvarintSize(fields) + fields
}

// uvarintSize returns the encoded size of n: seven bits to a byte, and at least one byte.
func uvarintSize(n int) int { return (bits.Len64(uint64(n)|1) + 6) / 7 }

// AppendRecord appends an envelope without fields to dst.
func AppendRecord(dst, key []byte, committedMs int64, payload []byte) []byte {
	return AppendRecordFields(dst, key, committedMs, nil, payload)
}

// AppendRecordFields appends an envelope to dst. Build its fields with [AppendField].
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

// ParseRecord decodes an envelope that occupies all of b. The result aliases b. It returns
// ErrShort, ErrFormat (including for a non-minimal uvarint), or ErrLength if the key or fields
// overflow b.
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
		return Record{}, fmt.Errorf("record truncated in its key length: %w", ErrShort)
	case n < 0 || isPadded(b[1:], n):
		return Record{}, fmt.Errorf("non-minimal key length: %w", ErrFormat)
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

// cutFields splits what follows the commit time in layout 0x03 into fields and payload.
func cutFields(b []byte) (fields Fields, payload []byte, err error) {
	size, b, err := cutUvarint(b)
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("fields length: %w", err)
	case size == 0:
		return nil, nil, fmt.Errorf("zero-length fields: %w", ErrFormat)
	case size > uint64(len(b)):
		return nil, nil, fmt.Errorf("fields of %d bytes in %d: %w", size, len(b), ErrLength)
	}
	fields = Fields(b[:size:size])
	return fields, b[size:], fields.check()
}

// In layout 0x03, an envelope has a sequence of optional fields:
//
//	uvarint  type
//	uvarint  length
//	         value
//
// Readers skip unknown types, so adding a field does not require a new layout.

// FieldOrigins, in the first record of a frame, holds the origins of all its records. See
// [AppendOrigins].
const FieldOrigins = 1

// AppendField appends an encoded field to dst.
func AppendField(dst []byte, kind uint64, value []byte) []byte {
	dst = binary.AppendUvarint(dst, kind)
	dst = binary.AppendUvarint(dst, uint64(len(value)))
	return append(dst, value...)
}

// Fields is an envelope's encoded optional fields.
type Fields []byte

// Get returns the value of the first field of the given type. The value aliases f.
func (f Fields) Get(kind uint64) (value []byte, ok bool) {
	for len(f) > 0 {
		got, value, rest, err := f.cut()
		if err != nil {
			return nil, false
		}
		if got == kind {
			return value, true
		}
		f = rest
	}
	return nil, false
}

// check returns an error if f is malformed.
func (f Fields) check() (err error) {
	for len(f) > 0 && err == nil {
		_, _, f, err = f.cut()
	}
	return err
}

// cut splits f after its first field.
func (f Fields) cut() (kind uint64, value []byte, rest Fields, err error) {
	// Usually the type and the length take one byte each: neither has the continuation bit set.
	if len(f) >= 2 && (f[0]|f[1]) < 0x80 && int(f[1]) <= len(f)-2 {
		end := 2 + int(f[1])
		return uint64(f[0]), f[2:end:end], f[end:], nil
	}

	kind, b, err := cutUvarint(f)
	if err != nil {
		return 0, nil, nil, err
	}
	size, b, err := cutUvarint(b)
	if err != nil {
		return 0, nil, nil, err
	}
	if size > uint64(len(b)) {
		return 0, nil, nil, fmt.Errorf("field of %d bytes in %d: %w", size, len(b), ErrLength)
	}
	return kind, b[:size:size], b[size:], nil
}
