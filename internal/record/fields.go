package record

import (
	"encoding/binary"
	"fmt"
)

// Optional fields of an envelope, in layout 0x03, one after the other:
//
//	uvarint  type
//	uvarint  length
//	         value
//
// A reader skips a field of an unknown type, so new fields need no new layout.

// FieldOrigins, in the first record of a frame, holds the origins of all records of the frame: see
// [AppendOrigins].
const FieldOrigins = 1

// AppendField appends a field to those of an envelope.
func AppendField(dst []byte, kind uint64, value []byte) []byte {
	dst = binary.AppendUvarint(dst, kind)
	dst = binary.AppendUvarint(dst, uint64(len(value)))
	return append(dst, value...)
}

// Fields are the optional fields of an envelope as they are stored.
type Fields []byte

// Get returns the value of the first field of a type, or false if there is none. The value shares
// the memory of f.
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

// check returns an error if f is not a sequence of fields.
func (f Fields) check() (err error) {
	for len(f) > 0 && err == nil {
		_, _, f, err = f.cut()
	}
	return err
}

// cut splits f after its first field.
func (f Fields) cut() (kind uint64, value []byte, rest Fields, err error) {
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
