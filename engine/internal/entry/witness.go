package entry

import (
	"encoding/binary"
	"maps"
	"slices"
)

// A partition's files may be consistent in themselves, and yet older than the entries that its
// group's log has dropped, as when topics/ is put back from a copy. As a leader it would then give
// new records the offsets of those that it lacks. So the log stores a witness with its base, which
// says how far each partition had got (R8):
//
//	metastore version                      a uvarint; the metastore had all the partitions by then
//	for each partition: identity (8 bytes, little-endian), end, frontier (uvarints)

// Extent is how far a partition's files have durably got. Neither offset decreases.
type Extent struct {
	End      int64 // the high watermark
	Frontier int64 // all is settled below it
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
		b = binary.LittleEndian.AppendUint64(b, identity)
		b = binary.AppendUvarint(b, uint64(x.End))
		b = binary.AppendUvarint(b, uint64(x.Frontier))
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
		end, frontier := r.uvarint(), r.uvarint()
		if !r.bad && frontier <= end && end <= MaxOffset {
			w.Extents[identity] = Extent{int64(end), int64(frontier)}
		}
	}
	return w
}
