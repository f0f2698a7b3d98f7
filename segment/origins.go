package segment

import (
	"cmp"
	"fmt"
	"slices"

	"narad/internal/invariant"
	"narad/internal/record"
)

// maxSources bounds the number of source WALs whose ceilings a log tracks. Beyond it the least
// recently used source is forgotten, and its resent records are stored twice. Each of a parent
// topic's up to 108 partitions counts as a source for its child.
const maxSources = 128

// maxOriginBytes is an upper bound on the origin metadata in a single-record frame.
const maxOriginBytes = 2 << 10

// originEncoder encodes a frame's origins as fields of its first record, reusing its buffers.
type originEncoder struct {
	origins       []Origin
	value, fields []byte
}

// encode returns the fields for a frame holding recs, and raises the ceilings in sources to cover
// them. It returns nil if the log has never held a record with an origin.
func (s *originEncoder) encode(recs []Record, sources *[]record.Ceiling) record.Fields {
	s.origins = s.origins[:0]
	for i := range recs {
		o := recs[i].Origin
		s.origins = append(s.origins, o)
		if !o.IsZero() {
			*sources = raiseSource(*sources, o)
		}
	}
	if len(*sources) == 0 {
		return nil
	}
	if invariant.Enabled() {
		verifyCeilings(*sources, s.origins)
	}
	s.value = record.AppendOrigins(s.value[:0], s.origins, *sources)
	s.fields = record.AppendField(s.fields[:0], record.FieldOrigins, s.value)
	return s.fields
}

// raiseSource raises the ceiling of o's source to cover o, and marks it most recently used.
func raiseSource(sources []record.Ceiling, o Origin) []record.Ceiling {
	last := len(sources) - 1
	i := last
	for i >= 0 && sources[i].Source != o.Source() {
		i--
	}
	c := record.Ceiling{Source: o.Source(), Next: o.Seq + 1}
	switch {
	case i >= 0: // a known source: move it to the end
		c.Next = max(c.Next, sources[i].Next)
		copy(sources[i:], sources[i+1:])
	case len(sources) >= maxSources: // forget the least recently used
		copy(sources, sources[1:])
	default:
		return append(sources, c)
	}
	sources[last] = c
	return sources
}

// Stored is the origin and offset of a record in the log.
type Stored struct {
	Origin Origin
	Offset int64
}

// compare orders by sequence number, then by WAL name.
func (s Stored) compare(o Origin) int {
	return cmp.Or(cmp.Compare(s.Origin.Seq, o.Seq), cmp.Compare(s.Origin.Log, o.Log))
}

// FindStored looks up an origin in all, which must be ordered as by [Log.Stored].
func FindStored(all []Stored, o Origin) (offset int64, ok bool) {
	i, ok := slices.BinarySearchFunc(all, o, Stored.compare)
	if !ok {
		return 0, false
	}
	return all[i].Offset, true
}

// Stored returns the log's records from the same WAL as from, under any of that WAL's names, with
// sequence numbers of at least from.Seq, in ascending order. It scans backwards only as far as such
// records can exist. Unreadable records count as absent, because storing them again is harmless. It
// returns [ErrClosed] or an I/O error.
func (l *Log) Stored(from Origin) (all []Stored, err error) {
	l.mu.Lock()
	if l.closed { // the buffer may be a successor's
		l.mu.Unlock()
		return nil, ErrClosed
	}
	all, next := l.buffer.stored(from), l.storedEnd()
	ceiling := record.CeilingOf(l.sources, from.Source())
	l.mu.Unlock()

	// The offsets from next onward have been searched. For new records the ceiling rules out a
	// match, and nothing is read.
	for ceiling > from.Seq && next > l.oldest.Load() {
		b, err := l.blockAt(next - 1)
		if err != nil {
			return nil, fmt.Errorf("segment: find records by origin: %w", err)
		}
		if b == nil {
			break // removed by retention
		}
		var ended bool
		all, ended = b.stored(all, next, from)
		if ended {
			break
		}
		next = min(b.from, next-1)
	}
	slices.SortFunc(all, func(a, b Stored) int { return a.compare(b.Origin) })
	return all, nil
}

// blockAt returns the decoded block that holds an offset, or nil if retention has removed it.
func (l *Log) blockAt(offset int64) (*block, error) {
	b, s, err := l.enter(offset)
	if err != nil {
		return nil, ignoreFloor(err)
	}
	defer l.leave()
	if b != nil {
		return b, nil
	}
	b, err = l.load(s, offset)
	if err != nil {
		return nil, ignoreFloor(l.readError(offset, err))
	}
	return b, nil
}

// ignoreFloor returns nil for a FloorError, and any other error unchanged.
func ignoreFloor(err error) error {
	if _, removed := err.(*FloorError); removed {
		return nil
	}
	return err
}

// stored appends the block's matching records below offset next to all. ended reports that earlier
// frames have none.
func (b *block) stored(all []Stored, next int64, from Origin) (_ []Stored, ended bool) {
	for i := len(b.frames) - 1; i >= 0; i-- {
		f := b.frames[i]
		if f.base >= next {
			continue
		}
		if len(f.origins) == 0 {
			return all, true // written by an older release, as were all earlier frames
		}
		o, err := record.ParseOrigins(f.origins, len(f.records))
		if err != nil {
			continue
		}
		if record.CeilingOf(o.Ceilings, from.Source()) <= from.Seq {
			return all, true
		}
		// A compaction since the last block may have merged frames across next.
		for n := range min(len(f.records), int(next-f.base)) {
			r := o.At(n)
			sameWAL := !r.IsZero() && r.Source() == from.Source()
			if sameWAL && r.Seq >= from.Seq {
				all = append(all, Stored{r, f.base + int64(n)})
			}
		}
	}
	return all, false
}
