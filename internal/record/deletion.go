package record

import "encoding/binary"

// A deletion record frees the IDs of earlier messages in its log, which an operator has deleted. It
// is a tombstone from the start, so everything but deduplication passes over it, as does a release
// that does not know it. Its second field, fieldDeleted, has their offsets as uvarints.

// DeletionOf returns the fields of a deletion record.
func DeletionOf(offsets []int64) Fields {
	var value []byte
	for _, offset := range offsets {
		value = binary.AppendUvarint(value, uint64(offset))
	}
	return AppendField(AppendField(nil, fieldTombstone, nil), fieldDeleted, value)
}

// Deleted returns the offsets in a deletion record, or nil for any other record.
func (f Fields) Deleted() (offsets []int64) {
	if !f.IsTombstone() {
		return nil
	}
	value, _ := f.Get(fieldDeleted)
	for {
		offset, size := binary.Uvarint(value)
		if size <= 0 {
			return offsets
		}
		offsets, value = append(offsets, int64(offset)), value[size:]
	}
}
