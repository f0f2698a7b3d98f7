package segment

import (
	"cmp"
	"fmt"
	"slices"

	"narad/internal/record"
)

// sourcesMost bounds the number of ingress logs whose ceilings a log keeps. Above it the log
// forgets the ingress log that has not committed for the longest time. If that one sends a record
// twice, the record is stored twice. Each of the 108 partitions of a parent topic counts as an
// ingress log of its child.
const sourcesMost = 128

// statementMost is more than the bytes of a frame of one record that describe origins.
const statementMost = 2 << 10

// statement encodes the origins of a frame, as fields of its first record. Its buffers are reused.
type statement struct {
	origins       []record.Origin
	value, fields []byte
}

// of returns the fields for a frame of these records, and raises sources by them. It returns nil if
// the log has never had a record with an origin.
func (s *statement) of(recs []Record, sources *[]record.Ceiling) record.Fields {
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
	s.value = record.AppendOrigins(s.value[:0], s.origins, *sources)
	s.fields = record.AppendField(s.fields[:0], record.FieldOrigins, s.value)
	return s.fields
}

// raiseSource notes that the log has the record of origin o.
func raiseSource(sources []record.Ceiling, o record.Origin) []record.Ceiling {
	last := len(sources) - 1
	i := last
	for i >= 0 && sources[i].Source != o.Source() {
		i--
	}
	c := record.Ceiling{Source: o.Source(), Next: o.Seq + 1}
	switch {
	case i >= 0:
		c.Next = max(c.Next, sources[i].Next)
		copy(sources[i:], sources[i+1:])
	case len(sources) == sourcesMost:
		copy(sources, sources[1:])
	default:
		return append(sources, c)
	}
	sources[last] = c
	return sources
}

// Stored is a record that a log has, with its origin.
type Stored struct {
	Origin record.Origin
	Offset int64
}

// compare orders by place, then by name of the ingress log.
func (s Stored) compare(o record.Origin) int {
	return cmp.Or(cmp.Compare(s.Origin.Seq, o.Seq), cmp.Compare(s.Origin.Log, o.Log))
}

// FindStored returns the offset of a record in the result of [Log.Stored].
func FindStored(all []Stored, o record.Origin) (offset int64, ok bool) {
	i, ok := slices.BinarySearchFunc(all, o, Stored.compare)
	if !ok {
		return 0, false
	}
	return all[i].Offset, true
}

// Stored returns the records that came from one ingress log, at the place of from or later, ordered
// by place. All names of that ingress log count. Stored reads the log backwards from its end, only
// as far as such records are possible. An unreadable record counts as missing, because storing it
// again loses nothing. Errors: ErrClosed, or one of the disk.
func (l *Log) Stored(from record.Origin) (all []Stored, err error) {
	l.mu.Lock()
	next, known := l.hw.Load(), record.CeilingOf(l.sources, from.Source())
	l.mu.Unlock()
	for known > from.Seq && next > l.oldest.Load() {
		b, err := l.blockAt(next - 1)
		if err != nil {
			return nil, fmt.Errorf("segment: look for records of an ingress log: %w", err)
		}
		if b == nil {
			break // retention was faster
		}
		var ended bool
		if all, ended = b.stored(all, next, from); ended {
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
		if _, gone := err.(*FloorError); gone {
			return nil, nil
		}
		return nil, err
	}
	defer l.leave()
	if b != nil {
		return b, nil
	}
	if b, err = l.load(s, offset); err != nil {
		err = l.verdict(offset, err)
		if _, gone := err.(*FloorError); gone {
			return nil, nil
		}
	}
	return b, err
}

// stored adds the records below offset next that come from that ingress log. ended means that
// earlier frames have none.
func (b *block) stored(all []Stored, next int64, from record.Origin) (_ []Stored, ended bool) {
	for i := len(b.frames) - 1; i >= 0; i-- {
		f := b.frames[i]
		if f.base >= next {
			continue
		}
		if len(f.origins) == 0 {
			return all, true // an older release wrote this frame and all before it
		}
		o, err := record.ParseOrigins(f.origins, len(f.records))
		if err != nil {
			continue
		}
		if record.CeilingOf(o.Ceilings, from.Source()) <= from.Seq {
			return all, true
		}
		for n := range f.records {
			if r := o.At(n); !r.IsZero() && r.Source() == from.Source() && r.Seq >= from.Seq {
				all = append(all, Stored{r, f.base + int64(n)})
			}
		}
	}
	return all, false
}
