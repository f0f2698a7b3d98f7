package segment

import (
	"cmp"
	"io"
	"slices"

	"narad/internal/record"
)

// Damage is a range of bytes with no intact frame. It stays in its file, and reads skip it.
type Damage struct {
	At, Size int64 // in bytes; Size is 0 if a sealed segment ends too early
	From, To int64 // the offsets [From, To) that are lost with it, which may be none
	Cause    error
}

func (d Damage) covers(offset int64) bool { return d.From <= offset && offset < d.To }

// Plan is the verdict on a segment file: what the log keeps of it, skips and truncates. [Open]
// applies the plan of the newest segment, and reads follow those of the sealed ones.
type Plan struct {
	// End and Next are the byte position and the offset after the last frame that is kept. Open
	// truncates the newest segment at End.
	End, Next int64
	// Damage is in the order of the bytes.
	Damage []Damage
	// Torn is the size of the torn write at End in the newest segment, without its padding.
	Torn int64
	// TornCause says why that write is no frame. Only [PlanFile] sets it.
	TornCause error

	size   int64    // of the file
	last   *scanned // the last intact frame, or nil
	bounds boundary
}

// lost returns the damage that has cost offsets.
func (p *Plan) lost() []Damage {
	return slices.DeleteFunc(slices.Clone(p.Damage), func(d Damage) bool { return d.From >= d.To })
}

// endsInGap reports whether the last offset has been lost.
func (p *Plan) endsInGap() bool {
	return slices.ContainsFunc(p.Damage, func(d Damage) bool { return d.covers(p.Next - 1) })
}

// OtherFrame returns the position and a description of an intact frame that contradicts the log's
// bounds. If the newest segment has one, Open fails with [ErrOtherFrame].
func (p *Plan) OtherFrame() (at int64, detail string, found bool) { return p.bounds.otherFrame() }

// PlanOptions describe the file that [PlanFile] reads.
type PlanOptions struct {
	Name string // for errors
	Size int64  // in bytes
	Base int64  // the offset of its first record
	// Limit is the base of the next segment, or math.MaxInt64 if this is the newest.
	Limit int64
	// Bounds are those of the log, if it has any.
	Bounds Bounds
	// HeadersOnly verifies checksums only where the chain of headers breaks.
	HeadersOnly bool
}

// PlanFile scans a segment file as the log does, and calls visit with the position and the header
// of each frame that it accepts. It modifies nothing, and buffers 128 KiB of the file.
//
// The error is an I/O error, or a *[DamageError] for a newest segment that Open refuses. Its cause
// is then record.ErrSequence for an intact frame with the wrong offset; otherwise the search for a
// frame has given up. After an error, the plan covers the bytes before it.
func PlanFile(
	file io.ReaderAt, o PlanOptions, visit func(at int64, h record.FrameHeader),
) (Plan, error) {
	s := scanner{file: file, name: o.Name, size: o.Size, limit: o.Limit, sums: !o.HeadersOnly}
	start := IndexEntry{Offset: o.Base}
	p, err := s.plan(start, o.Bounds, func(f scanned) { visit(f.at, f.FrameHeader) })
	if err == nil && p.Torn > 0 {
		var cause error
		_, cause, err = s.header(p.End)
		p.TornCause = cmp.Or(cause, record.ErrChecksum)
	}
	return p, err
}

// plan is scanFrom for a caller that needs the whole plan, and not just its damage and its end.
func (s *scanner) plan(start IndexEntry, bounds Bounds, visit func(scanned)) (Plan, error) {
	var last *scanned
	ends := boundary{Bounds: bounds}
	s.recorded = bounds.End
	p, err := s.scanFrom(start, func(f scanned) {
		visit(f)
		last = f.copyTo(last)
		ends.frame(f)
	})
	p.size, p.last, p.bounds = s.size, last, ends
	if err != nil || !s.isNewest() {
		return p, err
	}
	dataEnd, err := DataEnd(s.file, p.End, s.size)
	if err == nil {
		p.Torn = dataEnd - p.End
	}
	return p, err
}
