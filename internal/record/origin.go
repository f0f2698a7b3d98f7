package record

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"narad/internal/base"
)

// Origin is the WAL position that a partition log record came from. No two accepted messages share
// an origin, so a partition can recognize one that is sent twice. The zero value means unknown.
type Origin struct {
	// Log identifies the WAL in its upper 32 bits, and the run that accepted the record in its
	// lower 32. A WAL restored from an older copy reuses sequence numbers, but under a different
	// name.
	Log uint64
	Seq base.Seq // sequence number in that log
}

// IsZero reports whether the origin is unknown.
func (o Origin) IsZero() bool { return o.Log == 0 }

// Source returns the part of the WAL's name that is stable across restarts.
func (o Origin) Source() uint32 { return uint32(o.Log >> 32) }

// Ceiling states that a partition log holds no record from Source with a sequence number of Next or
// higher.
type Ceiling struct {
	Source uint32 // Origin.Source
	Next   uint64
}

// The value of [FieldOrigins] encodes the origins of a frame's records:
//
//	uvarint   runs
//	run       consecutive records from one WAL
//	  uvarint   records, at least 1
//	  u64 BE    name of the WAL; if 0, the records have no origin and the run ends here
//	  uvarint   lowest sequence number
//	  u8        width: 0: the numbers are dense; otherwise 1, 2, 4 or 8
//	  width BE  for each record, the difference between its number and the lowest
//	then, to the end, the ceilings not implied by the frame's own records
//	  u32 BE    source
//	  uvarint   next
//
// Every frame thus carries the ceilings of all sources so far. A search by origin scans backwards
// from the end of the log, and the ceilings tell it when to stop.

// AppendOrigins encodes a frame's origins and the ceilings that hold after it, omitting ceilings
// that the origins imply.
func AppendOrigins(dst []byte, origins []Origin, ceilings []Ceiling) []byte {
	runs := 0
	for rest := origins; len(rest) > 0; runs++ {
		rest = rest[runOf(rest):]
	}
	dst = binary.AppendUvarint(dst, uint64(runs))
	for rest := origins; len(rest) > 0; {
		n := runOf(rest)
		dst = appendRun(dst, rest[:n])
		rest = rest[n:]
	}
	for _, c := range ceilings {
		if highest(origins, c.Source) != c.Next {
			dst = binary.BigEndian.AppendUint32(dst, c.Source)
			dst = binary.AppendUvarint(dst, c.Next)
		}
	}
	return dst
}

// runOf returns the number of leading origins that share a WAL name.
func runOf(origins []Origin) int {
	for i, o := range origins {
		if o.Log != origins[0].Log {
			return i
		}
	}
	return len(origins)
}

// highest returns one more than the highest sequence number of a source, or 0 if there is none.
func highest(origins []Origin, source uint32) (next uint64) {
	for _, o := range origins {
		if !o.IsZero() && o.Source() == source {
			next = max(next, o.Seq+1)
		}
	}
	return next
}

// appendRun encodes origins that share a WAL name.
func appendRun(dst []byte, run []Origin) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(run)))
	dst = binary.BigEndian.AppendUint64(dst, run[0].Log)
	if run[0].IsZero() {
		return dst
	}

	lowest, top := run[0].Seq, run[0].Seq
	dense := true
	for i, o := range run {
		lowest = min(lowest, o.Seq)
		top = max(top, o.Seq)
		if o.Seq != run[0].Seq+uint64(i) {
			dense = false
		}
	}

	dst = binary.AppendUvarint(dst, lowest)
	width := widthOf(top-lowest, dense)
	dst = append(dst, byte(width))
	for _, o := range run {
		var b [8]byte
		binary.BigEndian.PutUint64(b[:], o.Seq-lowest)
		dst = append(dst, b[8-width:]...)
	}
	return dst
}

// widthOf returns the bytes needed for each record of a run whose sequence numbers differ by at
// most span. Dense numbers follow from their position, and need none.
func widthOf(span uint64, dense bool) int {
	switch {
	case dense:
		return 0
	case span < 1<<8:
		return 1
	case span < 1<<16:
		return 2
	case span < 1<<32:
		return 4
	}
	return 8
}

// Origins is the decoded value of [FieldOrigins]. The zero value means that nothing is known.
type Origins struct {
	runs     []originRun
	Ceilings []Ceiling // for every source, as of this frame
}

// originRun is a decoded run: consecutive records that share a WAL name.
type originRun struct {
	records int
	log     uint64 // the name, or 0 if the records have no origin
	lowest  uint64 // sequence number
	width   int    // see widthOf
	above   []byte // each record's distance from lowest, in width bytes; aliases the input
}

// ParseOrigins decodes the origins of a frame with the given number of records. It returns
// ErrShort, ErrFormat or ErrCount.
func ParseOrigins(b []byte, records int) (o Origins, err error) {
	n, b, err := cutUvarint(b)
	if err != nil {
		return Origins{}, err
	}
	if n > uint64(records) {
		return Origins{}, fmt.Errorf("origins in %d runs of %d records: %w", n, records, ErrCount)
	}

	o.runs = make([]originRun, n)
	left := records
	for i := range o.runs {
		if o.runs[i], b, err = parseRun(b, left); err != nil {
			return Origins{}, err
		}
		left -= o.runs[i].records
	}
	if left != 0 {
		return Origins{}, fmt.Errorf("origins of %d records, the frame has %d: %w",
			records-left, records, ErrCount)
	}

	for len(b) > 0 {
		var c Ceiling
		if len(b) < 4 {
			return Origins{}, fmt.Errorf("origins end inside a ceiling: %w", ErrShort)
		}
		c.Source = binary.BigEndian.Uint32(b)
		if c.Next, b, err = cutUvarint(b[4:]); err != nil {
			return Origins{}, err
		}
		o.Ceilings = append(o.Ceilings, c)
	}
	o.addCeilings()
	return o, nil
}

// OriginAt returns the origin of record i from b, a [FieldOrigins] value, without decoding all of
// it.
func OriginAt(b []byte, i int) Origin {
	if len(b) == 0 {
		return Origin{}
	}
	n, b, err := cutUvarint(b)
	if err != nil {
		return Origin{}
	}
	for range n {
		var r originRun
		r, b, err = parseRun(b, math.MaxInt32)
		if err != nil {
			break
		}
		if i < r.records {
			return r.at(i)
		}
		i -= r.records
	}
	return Origin{}
}

// parseRun decodes the run at the start of b, which may have at most limit records.
func parseRun(b []byte, limit int) (r originRun, rest []byte, err error) {
	n, b, err := cutUvarint(b)
	if err != nil {
		return r, nil, err
	}
	if n == 0 || n > uint64(limit) {
		return r, nil, fmt.Errorf("origins of %d records, %d are left: %w", n, limit, ErrCount)
	}
	if len(b) < 8 {
		return r, nil, fmt.Errorf("origins end inside a run: %w", ErrShort)
	}
	r.records = int(n)
	r.log = binary.BigEndian.Uint64(b)
	b = b[8:]
	if r.log == 0 {
		return r, b, nil
	}

	if r.lowest, b, err = cutUvarint(b); err != nil {
		return r, nil, err
	}
	if len(b) == 0 {
		return r, nil, fmt.Errorf("origins end inside a run: %w", ErrShort)
	}
	r.width = int(b[0])
	b = b[1:]
	if !slices.Contains([]int{0, 1, 2, 4, 8}, r.width) {
		return r, nil, fmt.Errorf("origins of %d bytes each: %w", r.width, ErrFormat)
	}
	size := r.width * r.records
	if len(b) < size {
		return r, nil, fmt.Errorf("origins end inside a run: %w", ErrShort)
	}
	r.above = b[:size:size]
	return r, b[size:], nil
}

// cutUvarint decodes the minimal uvarint at the start of b and returns the rest.
func cutUvarint(b []byte) (v uint64, rest []byte, err error) {
	v, n := binary.Uvarint(b)
	switch {
	case n == 0:
		return 0, nil, fmt.Errorf("truncated uvarint: %w", ErrShort)
	case n < 0 || isPadded(b, n):
		return 0, nil, fmt.Errorf("non-minimal uvarint: %w", ErrFormat)
	}
	return v, b[n:], nil
}

// isPadded reports whether the n-byte uvarint at the start of b is longer than it needs to be.
// Rejecting those gives each value exactly one encoding.
func isPadded(b []byte, n int) bool { return n > 1 && b[n-1] == 0 }

// at returns the origin of the run's record i.
func (r originRun) at(i int) Origin {
	if r.log == 0 {
		return Origin{}
	}
	if r.width == 0 {
		return Origin{r.log, r.lowest + uint64(i)}
	}
	above := uint64(0)
	for _, c := range r.above[i*r.width : (i+1)*r.width] {
		above = above<<8 | uint64(c)
	}
	return Origin{r.log, r.lowest + above}
}

// At returns the origin of record i, in time linear in the number of runs.
func (o Origins) At(i int) Origin {
	for _, r := range o.runs {
		if i < r.records {
			return r.at(i)
		}
		i -= r.records
	}
	return Origin{}
}

// addCeilings adds the ceilings implied by the frame's own records.
func (o *Origins) addCeilings() {
	for _, r := range o.runs {
		if r.log == 0 {
			continue
		}
		next := uint64(0)
		for i := range r.records {
			next = max(next, r.at(i).Seq+1)
		}
		o.Ceilings = RaiseCeiling(o.Ceilings, uint32(r.log>>32), next)
	}
}

// RaiseCeiling raises a source's ceiling to at least next. It does nothing if next is 0.
func RaiseCeiling(ceilings []Ceiling, source uint32, next uint64) []Ceiling {
	if next == 0 {
		return ceilings
	}
	for i := range ceilings {
		if ceilings[i].Source == source {
			ceilings[i].Next = max(ceilings[i].Next, next)
			return ceilings
		}
	}
	return append(ceilings, Ceiling{source, next})
}

// CeilingOf returns the ceiling of a source, or 0 if there is none.
func CeilingOf(ceilings []Ceiling, source uint32) uint64 {
	for _, c := range ceilings {
		if c.Source == source {
			return c.Next
		}
	}
	return 0
}
