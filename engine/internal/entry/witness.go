package entry

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"
)

// A partition's files may be consistent in themselves, and yet older than the entries that its
// group's log has dropped, as when topics/ is put back from a copy. As a leader it would then give
// new records the offsets of those that it lacks. So the log stores a witness with its base, which
// says how far each partition had got (R8):
//
//	metastore version                      a uvarint; the metastore had all the partitions by then
//	for each partition: identity (8 bytes, little-endian), end, frontier (uvarints)
//	and if it has a ledger: identity, 0, the ledger's clock

// Extent is how far a partition's files have durably got. Neither offset decreases.
type Extent struct {
	End      int64 // the high watermark
	Frontier int64 // all is settled below it
	LedgerMs int64 // the ledger's clock in its journal, or 0
}

// Witness holds the extents of a group's partitions.
type Witness struct {
	Version uint64
	Extents map[uint64]Extent // by identity
}

func (w Witness) Encode() []byte {
	if len(w.Extents) == 0 {
		return nil
	}
	b := binary.AppendUvarint(nil, w.Version)
	for _, identity := range slices.Sorted(maps.Keys(w.Extents)) {
		x := w.Extents[identity]
		put := func(first, second int64) {
			b = binary.LittleEndian.AppendUint64(b, identity)
			b = binary.AppendUvarint(b, uint64(first))
			b = binary.AppendUvarint(b, uint64(second))
		}
		put(x.End, x.Frontier)
		if x.LedgerMs > 0 {
			put(0, x.LedgerMs)
		}
	}
	return b
}

// ParseWitness ignores whatever is malformed. The log that carries a witness has the checksum.
func ParseWitness(b []byte) Witness {
	r := entryReader{rest: b}
	w := Witness{Version: r.uvarint(), Extents: map[uint64]Extent{}}
	for len(r.rest) > 8 {
		identity := binary.LittleEndian.Uint64(r.rest)
		r.skip(8)
		first, second := r.uvarint(), r.uvarint()
		switch x, known := w.Extents[identity]; {
		case r.bad || first > MaxOffset || second > math.MaxInt64:
		case second <= first:
			w.Extents[identity] = Extent{End: int64(first), Frontier: int64(second)}
		case first == 0 && known:
			x.LedgerMs = int64(second)
			w.Extents[identity] = x
		}
	}
	return w
}
