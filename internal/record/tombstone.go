package record

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
)

// Compaction replaces a settled record with a tombstone: a record with the same offset, origin and
// commit time, but without a payload. Its first field is fieldTombstone, whose value is empty or a
// digest:
//
//	u32 BE  CRC-32C of the key and the payload
//	u32 BE  CRC-32C of the stable fields, if the record had any fields
//
// The tombstone of an idempotent message also keeps the key and the fields that deduplication
// reads, until no repeat can need them. In each frame that compaction writes, the first record has
// an empty fieldCompacted, after the origins and before its own fields.

// Tombstone returns what compaction keeps of r. Its fields are appended to dst. With digest set,
// [Fields.IsTombstoneOf] can recognize r.
func (r Record) Tombstone(dst Fields, digest bool) Record {
	var value []byte
	if digest {
		value = r.digest()
	}
	t := Record{CommittedMs: r.CommittedMs, Fields: AppendField(dst, fieldTombstone, value)}
	if _, idempotent := r.Fields.Hash(); !idempotent {
		return t
	}
	t.Key = r.Key
	for _, kind := range [...]uint64{fieldSent, fieldHash, fieldRedriven, fieldDedup, fieldVerdict} {
		if value, ok := r.Fields.Get(kind); ok {
			t.Fields = AppendField(t.Fields, kind, value)
		}
	}
	if id, ok := r.Fields.Get(fieldID); ok && r.Fields.IsHashOnly() {
		t.Fields = AppendField(t.Fields, fieldID, id) // the producer of a repeat is told it
	}
	return t
}

// standInValue is the value of fieldTombstone in a stand-in. It is too short for a digest.
var standInValue = []byte{0}

// StandIn returns the fields of a tombstone that takes the place of a record which is lost for
// good. Unlike other tombstones, it has neither the origin nor the commit time of that record.
func StandIn() Fields { return AppendField(nil, fieldTombstone, standInValue) }

// IsStandIn reports whether f, a result of [Fields.OfMessage], comes from [StandIn].
func (f Fields) IsStandIn() bool {
	if !f.IsTombstone() {
		return false
	}
	value, _ := f.Get(fieldTombstone)
	return bytes.Equal(value, standInValue)
}

// WithoutID returns the tombstone r without what it has kept for deduplication. It aliases r.
func (r Record) WithoutID() Record {
	_, _, rest, _ := r.Fields.cut()
	return Record{CommittedMs: r.CommittedMs, Fields: r.Fields[:len(r.Fields)-len(rest)]}
}

func (r Record) digest() []byte {
	content := crc32.Update(crc32.Checksum(r.Key, castagnoli), castagnoli, r.Payload)
	b := binary.BigEndian.AppendUint32(nil, content)
	if len(r.Fields) == 0 {
		return b
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(r.Fields.Stable(), castagnoli))
}

// Stable returns the fields that are equal in all of a parent's attempts to copy a record. It omits
// the deduplication fields, which may differ, and the delay, which shrinks with each attempt.
func (f Fields) Stable() Fields { return f.WithoutDedup().WithDelay(0) }

// IsTombstone reports whether f, a result of [Fields.OfMessage], belongs to a tombstone.
func (f Fields) IsTombstone() bool { return len(f) > 0 && f[0] == fieldTombstone }

// IsTombstoneOf reports whether f has the digest of r. Fields count only if both records had some.
func (f Fields) IsTombstoneOf(r Record) bool {
	kept, _ := f.Get(fieldTombstone)
	sent := r.digest()
	n := min(len(kept), len(sent))
	return n >= crc32.Size && bytes.Equal(kept[:n], sent[:n])
}

// IsTracked reports whether f has a field that only the messages of a tracked topic have.
func (f Fields) IsTracked() bool {
	if f.IsTombstone() {
		_, _, f, _ = f.cut()
	}
	return len(f) > 0
}

// AppendCompacted appends the field that [Frame.IsCompacted] looks for.
func AppendCompacted(dst Fields) Fields { return AppendField(dst, fieldCompacted, nil) }

// IsCompacted reports whether compaction wrote the frame.
func (f Frame) IsCompacted() bool {
	first, _ := f.Record(0)
	r, _ := ParseRecord(first) // a malformed record has no fields
	_, found := r.Fields.Get(fieldCompacted)
	return found
}
