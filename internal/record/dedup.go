package record

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// An idempotent message has three fields for deduplication. The node that accepts it adds the hash
// and the dedup field. The partition's owner adds the verdict when it commits the record.

// Hash is a digest of what makes two produces the same.
type Hash [16]byte

// HashID returns the first 128 bits of the SHA-256 of a user and a message ID. Including the user
// keeps one tenant from suppressing another's messages.
func HashID(user, id string) Hash {
	// The length keeps ("ab", "c") apart from ("a", "bc").
	b := binary.AppendUvarint(make([]byte, 0, 256), uint64(len(user)))
	b = append(b, user...)
	b = append(b, id...)
	sum := sha256.Sum256(b)
	return Hash(sum[:16])
}

// Within derives a hash that is specific to a scope, which consists of a name and some numbers. Two
// results are equal only if both the hashes and the scopes are.
func (h Hash) Within(name []byte, numbers ...int64) Hash {
	b := append(make([]byte, 0, 256), h[:]...)
	b = binary.AppendUvarint(b, uint64(len(name)))
	b = append(b, name...)
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	sum := sha256.Sum256(b)
	return Hash(sum[:16])
}

// Partition returns the partition, out of n, for a message that has neither key nor partition.
func (h Hash) Partition(n int32) int32 { return int32(binary.BigEndian.Uint64(h[:]) % uint64(n)) }

// Dedup holds what was true when an idempotent message was accepted.
type Dedup struct {
	WindowMs  int64 // the topic's dedup_window_ms
	Records   int64 // the topic's dedup_records
	Partition int64 // the partition that the producer asked for, or -1, HashOnly or OnlyWith
}

// HashOnly is the [Dedup.Partition] of a message whose hash is its whole identity, so that it can
// repeat a message with another key. Its hash is of a deduplication ID, not of its message ID.
const HashOnly = -2

// OnlyWith returns a [Dedup.Partition] that no produce has. A restored message with it keeps its
// producer's hash, and yet repeats only a message that has the same token.
func OnlyWith(token string) int64 {
	h := HashID("", token)
	return HashOnly - 1 - int64(binary.BigEndian.Uint64(h[:])>>12) // exact as a number in JSON
}

// IsHashOnly reports whether f has a [Dedup] with [HashOnly].
func (f Fields) IsHashOnly() bool {
	d, _ := f.Dedup()
	return d.Partition == HashOnly
}

func (d Dedup) append(dst Fields) Fields {
	if d == (Dedup{}) {
		return dst
	}
	value := make([]byte, 0, 3*binary.MaxVarintLen64)
	for _, n := range [...]int64{d.WindowMs, d.Records, d.Partition} {
		value = binary.AppendVarint(value, n)
	}
	return AppendField(dst, fieldDedup, value)
}

// parseDedup returns the zero Dedup if value is malformed.
func parseDedup(value []byte) Dedup {
	var numbers [3]int64
	for i := range numbers {
		n, size := binary.Varint(value)
		if size <= 0 {
			return Dedup{}
		}
		numbers[i] = n
		value = value[size:]
	}
	return Dedup{WindowMs: numbers[0], Records: numbers[1], Partition: numbers[2]}
}

// Dedup returns [Attributes.Dedup], and whether there is one. It does not allocate.
func (f Fields) Dedup() (d Dedup, ok bool) {
	value, _ := f.Get(fieldDedup)
	d = parseDedup(value)
	return d, d != Dedup{}
}

// Verdict returns how many offsets before this record its original is, or 0 if it is not a
// duplicate. ok is false if the record has no hash, or is not committed yet.
func (f Fields) Verdict() (distance int64, ok bool) {
	value, _ := f.Get(fieldVerdict)
	n, size := binary.Uvarint(value)
	return max(int64(n), 0), size > 0
}

// WithVerdict returns a copy of f with the given result of [Fields.Verdict].
func (f Fields) WithVerdict(distance int64) Fields {
	value := binary.AppendUvarint(make([]byte, 0, binary.MaxVarintLen64), uint64(distance))
	dst := f.appendExcept(make(Fields, 0, len(f)+2+len(value)), fieldVerdict)
	return AppendField(dst, fieldVerdict, value)
}

// WithDedup returns a copy of f with another hash and [Dedup], and without a verdict.
func (f Fields) WithDedup(h Hash, d Dedup) Fields {
	dst := AppendField(f.WithoutDedup(), fieldHash, h[:])
	return d.append(dst)
}

// WithoutDedup returns a copy of f without the three fields for deduplication.
func (f Fields) WithoutDedup() Fields {
	return f.appendExcept(make(Fields, 0, len(f)), fieldHash, fieldDedup, fieldVerdict)
}

// appendExcept appends the fields of f to dst, except for those of the given types.
func (f Fields) appendExcept(dst Fields, except ...uint64) Fields {
	for len(f) > 0 {
		kind, _, rest, err := f.cut()
		if err != nil {
			break
		}
		if !slices.Contains(except, kind) {
			dst = append(dst, f[:len(f)-len(rest)]...)
		}
		f = rest
	}
	return dst
}
