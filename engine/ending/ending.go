// Package ending records how the settled messages of a partition have ended, if that was not by an
// ack. Consumer state says only that a message is settled. A [Set] lists the exceptions, so an ack
// costs nothing here, and a settled message that the set does not list was acked.
//
// That conclusion holds because a partition saves a doubt about a message before it settles the
// message in any other way, and replaces the doubt with the ending afterwards. Whatever a crash
// interrupts is left as a doubt.
//
// This package is not a stable API.
package ending

import (
	"encoding/binary"
	"iter"
	"math"
	"slices"
)

// Kind says how a message has ended, if it is settled. The values are stored.
type Kind uint8

const (
	Acked    Kind = iota // the default, also for a message that is still open
	Unknown              // it may have ended in any way
	Deleting             // like Unknown, but the deletion withdraws it if it leaves the message alone
	Dead                 // its dead letter was stored
	Deleted              // by an operator, or cancelled by its producer
	Removed              // its record has left the log, so it may have expired

	kindBits = 3
)

// Is reports whether k is other. Its method value suits [Set.Where].
func (k Kind) Is(other Kind) bool { return k == other }

// End is beyond every offset.
const End = math.MaxInt64 >> (kindBits + 1)

// MaxRanges bounds a stored set. A range takes two to four bytes.
const MaxRanges = 16384

// Range gives the offsets [From, To) an ending.
type Range struct {
	From, To int64
	Kind     Kind
}

// At returns the ranges that give some offsets one ending. The offsets may be in any order.
func At(kind Kind, offsets ...int64) (ranges []Range) {
	for _, offset := range slices.Compact(slices.Sorted(slices.Values(offsets))) {
		ranges = append(ranges, Range{offset, offset + 1, kind})
	}
	return ranges
}

// Set maps each offset to its ending. The zero value has only acks. It is immutable, and holds its
// own encoding: for each range that is not Acked, in order, two uvarints. The first is the distance
// from the end of the previous range, and the second is the length shifted left by three bits, plus
// the kind.
type Set string

// Untold is the set of a partition that has not been recording endings.
var Untold = Set("").With(Range{0, End, Unknown})

// Parse returns the set that b encodes, if it is well formed.
func Parse(b []byte) (_ Set, ok bool) {
	var canonical builder
	for r := range Set(b).Ranges() {
		canonical.add(r)
	}
	s := canonical.finish()
	return s, s == Set(b)
}

// Ranges yields the ranges that are not Acked, in order. It stops at a malformed one.
func (s Set) Ranges() iter.Seq[Range] {
	return func(yield func(Range) bool) {
		var at uint64
		for b := []byte(s); len(b) > 0; {
			gap, n := binary.Uvarint(b)
			word, m := binary.Uvarint(b[max(n, 0):])
			length, kind := word>>kindBits, Kind(word&(1<<kindBits-1))
			if n <= 0 || m <= 0 || gap > End || at+gap+length > End || kind > Removed {
				return
			}
			b, at = b[n+m:], at+gap+length
			if !yield(Range{int64(at - length), int64(at), kind}) {
				return
			}
		}
	}
}

// Of returns the ending of an offset. It takes time in proportion to the size of s.
func (s Set) Of(offset int64) Kind {
	for r := range s.Ranges() {
		if r.From <= offset && offset < r.To {
			return r.Kind
		}
	}
	return Acked
}

// IsUntold reports whether s has no ending for the messages that are yet to come.
func (s Set) IsUntold() bool { return s.Of(End-1) != Acked }

// RemovedBelow returns the end of the Removed range at the start of s, or 0.
func (s Set) RemovedBelow() int64 {
	for r := range s.Ranges() {
		if r.From == 0 && r.Kind == Removed {
			return r.To
		}
		break
	}
	return 0
}

// With returns s with the endings of some ranges, which must ascend and not overlap.
func (s Set) With(ranges ...Range) Set { return s.Where(func(Kind) bool { return true }, ranges...) }

// Where is like [Set.With], but changes only the offsets whose ending satisfies replace.
func (s Set) Where(replace func(Kind) bool, ranges ...Range) Set {
	if len(ranges) == 0 {
		return s
	}
	b := builder{encoded: make([]byte, 0, len(s)+4*len(ranges))}
	var at int64
	// extend adds the offsets from at up to end, which have had one ending.
	extend := func(end int64, was Kind) {
		for at < end {
			for len(ranges) > 0 && ranges[0].To <= at {
				ranges = ranges[1:]
			}
			r := Range{at, end, was}
			switch {
			case len(ranges) == 0:
			case ranges[0].From > at:
				r.To = min(end, ranges[0].From)
			case replace(was):
				r.To, r.Kind = min(end, ranges[0].To), ranges[0].Kind
			}
			b.add(r)
			at = r.To
		}
	}
	for r := range s.Ranges() {
		extend(r.From, Acked)
		extend(r.To, r.Kind)
	}
	extend(End, Acked)
	return b.finish()
}

// Slice returns the part of s that covers the offsets [from, to).
func (s Set) Slice(from, to int64) Set {
	return s.With(Range{0, min(from, End), Acked}, Range{min(to, End), End, Acked})
}

// Cut returns s for a log that ends at an offset, and will give the later ones to new messages.
func (s Set) Cut(end int64) Set {
	if s.IsUntold() {
		return s
	}
	return s.Slice(0, end)
}

// Bounded returns s with at most limit ranges, which must be at least 4. If s has more, the oldest
// become one Unknown range, together with the acks between them.
func (s Set) Bounded(limit int) Set {
	excess := -limit
	for range s.Ranges() {
		excess++
	}
	if excess <= 0 {
		return s
	}
	var oldest []Range
	for r := range s.Ranges() {
		if len(oldest) <= excess && (r.From > 0 || r.Kind != Removed) {
			oldest = append(oldest, r)
		}
	}
	return s.With(Range{oldest[0].From, oldest[excess].To, Unknown})
}

// builder encodes ascending ranges, and joins the neighbours that have the same ending.
type builder struct {
	encoded []byte
	end     int64 // of the last range in encoded
	open    Range // not encoded yet
}

func (b *builder) add(r Range) {
	switch {
	case r.Kind == Acked || r.From == r.To:
	case r.Kind == b.open.Kind && r.From == b.open.To:
		b.open.To = r.To
	default:
		b.flush()
		b.open = r
	}
}

func (b *builder) flush() {
	if r := b.open; r.Kind != Acked {
		b.encoded = binary.AppendUvarint(b.encoded, uint64(r.From-b.end))
		b.encoded = binary.AppendUvarint(b.encoded, uint64(r.To-r.From)<<kindBits|uint64(r.Kind))
		b.end, b.open = r.To, Range{}
	}
}

func (b *builder) finish() Set {
	b.flush()
	return Set(b.encoded)
}
