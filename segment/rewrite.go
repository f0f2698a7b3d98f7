package segment

import (
	"bufio"
	"cmp"
	"io"
	"slices"

	"narad/internal/record"
)

// A compacted frame ends at either limit. Its few messages are read one by one, and each read
// decodes the frame and searches its origins.
const (
	compactedFrameBytes   = 32 << 10
	compactedFrameRecords = 512
)

// rewriter encodes the compacted form of a segment. It merges small frames, and compresses those
// with tombstones, which differ in little but their commit times.
type rewriter struct {
	Compaction
	out        io.Writer
	codec      Codec // for frames without tombstones
	frameBytes int

	// The frame that is being collected.
	base         int64
	body         []byte // its envelopes, one after the other
	ends         []int  // of each envelope in body
	origins      []Origin
	ceilings     []Ceiling // of the old frame that has its last record
	hasTombstone bool

	frame  record.FrameWriter
	buf    []byte
	fields Fields

	needed                       []int32 // the sizes of the needed records
	oldTombstones, newTombstones int64
	tombstoneBytes, allBytes     int64 // before compression
	keptIDs                      bool
}

// rewriteSegment writes the compacted form of s to out. It returns a *CorruptError for the first
// frame that fails to verify, without reading it again.
func (l *Log) rewriteSegment(
	s *segment, file io.ReaderAt, c Compaction, out io.Writer,
) (*rewriter, error) {
	w := &rewriter{
		Compaction: c, out: out, codec: l.opt.Codec, base: s.base,
		frameBytes: min(l.opt.FrameBytes, compactedFrameBytes),
	}
	w.frame.Level = l.opt.Level
	in := frameReader{
		in:   bufio.NewReaderSize(io.NewSectionReader(file, 0, s.size), int(min(s.size, windowBytes))),
		left: extent{endAt: s.size, from: s.base, to: s.end},
	}
	for in.left.from < s.end {
		if err := l.refusal(); err != nil { // Close is waiting
			return nil, err
		}
		f, err := in.next()
		if err == nil {
			err = w.addFrame(f)
		}
		if err != nil {
			return nil, err
		}
	}
	return w, w.flush()
}

// frameReader reads consecutive frames into one buffer, past the cache.
type frameReader struct {
	in   *bufio.Reader
	left extent
	buf  []byte
}

// next returns a verified frame, which is valid until the next call.
func (r *frameReader) next() (record.Frame, error) {
	corrupt := func(cause error) (record.Frame, error) {
		return record.Frame{}, &CorruptError{At: r.left.at, Offset: r.left.from, Cause: cause}
	}
	b, err := r.in.Peek(record.FrameHeaderSize)
	if err != nil && err != io.EOF && err != bufio.ErrBufferFull {
		return record.Frame{}, err
	}
	h, cause := record.ParseFrameHeader(b)
	switch {
	case cause != nil:
		return corrupt(cause)
	case h.Size() > r.left.endAt-r.left.at:
		return corrupt(record.ErrShort)
	case h.Base != r.left.from || h.Next() > r.left.to:
		return corrupt(record.ErrSequence)
	}
	r.buf = slices.Grow(r.buf[:0], int(h.Size()))[:h.Size()]
	if _, err := io.ReadFull(r.in, r.buf); err != nil {
		return record.Frame{}, noEOF(err)
	}
	f, _, cause := record.ParseFrame(r.buf)
	if cause != nil {
		return corrupt(cause)
	}
	r.left.at += h.Size()
	r.left.from = h.Next()
	return f, nil
}

func (w *rewriter) addFrame(f record.Frame) error {
	origins, err := f.Origins()
	if err != nil {
		return &CorruptError{Offset: f.Base, Cause: err}
	}
	for i, b := range f.Records() {
		offset := f.Base + int64(i)
		r, err := record.ParseRecord(b)
		if err != nil {
			return &CorruptError{Offset: offset, Cause: err}
		}
		r.Fields = r.Fields.OfMessage()
		r = w.reduce(offset, r)

		full := len(w.ends) == compactedFrameRecords || len(w.body)+len(r.Payload) > w.frameBytes
		if full {
			if err := w.flush(); err != nil {
				return err
			}
		}
		w.add(r, origins.At(i))
		w.ceilings = origins.Ceilings
	}
	return nil
}

// reduce returns what stays of a record, which is valid until the next call.
func (w *rewriter) reduce(offset int64, r record.Record) record.Record {
	needed := w.Needed(offset)
	if needed {
		w.needed = append(w.needed, int32(record.RecordSize(len(r.Key), len(r.Payload))+len(r.Fields)))
	}
	switch {
	case r.Fields.IsTombstone():
		w.oldTombstones++
	case !needed:
		w.newTombstones++
		r = r.Tombstone(w.fields[:0], w.Digests)
		w.fields = r.Fields
	}
	if _, hasID := r.Fields.Hash(); hasID && r.Fields.IsTombstone() {
		if w.DropIDs {
			return r.WithoutID()
		}
		w.keptIDs = true
	}
	return r
}

func (w *rewriter) add(r record.Record, origin Origin) {
	start := len(w.body)
	w.body = record.AppendRecordFields(w.body, r.Key, r.CommittedMs, r.Fields, r.Payload)
	w.ends = append(w.ends, len(w.body))
	w.origins = append(w.origins, origin)
	w.allBytes += int64(len(w.body) - start)
	if r.Fields.IsTombstone() {
		w.hasTombstone = true
		w.tombstoneBytes += int64(len(w.body) - start)
	}
}

// flush writes the collected records, if there are any, as one frame.
func (w *rewriter) flush() error {
	if len(w.ends) == 0 {
		return nil
	}
	codec := w.codec
	if w.hasTombstone {
		codec = CodecZstd
	}
	w.frame.Reset(w.buf[:0], w.base, codec)

	first, err := record.ParseRecord(w.body[:w.ends[0]])
	if err != nil {
		return err
	}
	fields := record.AppendField(nil, record.FieldOrigins, record.AppendOrigins(nil, w.origins, w.ceilings))
	fields = append(record.AppendCompacted(fields), first.Fields...)
	w.frame.AddRecordFields(first.Key, first.CommittedMs, fields, first.Payload)
	for i, end := range w.ends[1:] {
		w.frame.Add(w.body[w.ends[i]:end])
	}
	if w.buf, err = w.frame.Finish(); err != nil {
		return err
	}
	_, _, undecodable := record.ParseFrame(w.buf) // the read-back only verifies checksums
	_, err = w.out.Write(w.buf)

	w.base += int64(len(w.ends))
	w.body, w.ends, w.origins = w.body[:0], w.ends[:0], w.origins[:0]
	w.hasTombstone = false
	return cmp.Or(undecodable, err)
}

// census describes a file that has the given number of tombstones. size is what w has written.
func (w *rewriter) census(tombstones, size int64) *census {
	t := &census{tombstones: tombstones, keptIDs: w.keptIDs}
	if tombstones > 0 {
		t.tombstoneBytes = max(int64(float64(size)*float64(w.tombstoneBytes)/float64(w.allBytes)), 1)
	}

	// The caller counts records, not bytes, so assume that the largest are settled first.
	slices.Sort(w.needed)
	var total, smallest int64
	for _, size := range w.needed {
		total += int64(size)
	}
	t.compactAt = -1
	for i, size := range w.needed {
		if smallest > total/2 {
			break
		}
		t.compactAt = int64(i)
		smallest += int64(size)
	}
	return t
}
