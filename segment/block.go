package segment

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"sort"

	"narad/env/vfs"
	"narad/internal/record"
)

// block is a decoded extent. It is immutable once shared.
type block struct {
	extent
	file    string
	raw     []byte // the extent's bytes in the file
	frames  []decoded
	records [][]byte // the records of all frames
	damages []Damage // corrupt ranges within the extent
	suspect bool     // the extent was not exactly a sequence of intact frames
	bytes   int      // approximate memory used, as charged to the cache
	shared  bool     // visible to other reads, so Read must copy
}

// block reads and decodes the extent of s that holds offset.
func (l *Log) block(s *segment, file vfs.File, offset int64) (*block, error) {
	hinted := l.isHinted(s) // before the read, since another may replace the index meanwhile
	b, err := l.blockByIndex(s, file, offset)
	if err != nil || !b.suspect || !hinted {
		return b, err
	}
	// The index file may be at fault rather than the segment. Rebuild the index and read again.
	if err := l.distrustIndex(s, file); err != nil {
		return nil, err
	}
	return l.blockByIndex(s, file, offset)
}

func (l *Log) blockByIndex(s *segment, file vfs.File, offset int64) (*block, error) {
	x := l.locate(s, offset)
	if x.lost {
		return &block{file: s.name(), damages: []Damage{x.damage}, extent: x.extent}, nil
	}
	return readBlock(file, s.name(), x.extent)
}

// extent is a contiguous sequence of frames in a segment.
type extent struct {
	at, endAt int64 // byte range
	from, to  int64 // offset range
}

// located is the result of locate: an extent, or a known corrupt range.
type located struct {
	extent
	lost   bool
	damage Damage
}

// locate returns the extent to read for offset. It spans from one index entry to the next, stopping
// short of known corruption. If a cached block ends exactly at offset, as it does for a tailing
// reader, the extent starts there.
func (l *Log) locate(s *segment, offset int64) located {
	l.mu.Lock()
	defer l.mu.Unlock()
	x := extent{at: 0, from: s.base, endAt: s.size, to: s.end}
	i := sort.Search(len(s.index), func(i int) bool { return s.index[i].Offset > offset })
	if i > 0 {
		x.at, x.from = s.index[i-1].At, s.index[i-1].Offset
	}
	if i < len(s.index) {
		x.endAt, x.to = s.index[i].At, s.index[i].Offset
	}

	for _, d := range s.lost {
		if d.covers(offset) {
			empty := extent{from: d.From, to: d.To, at: d.At, endAt: d.At}
			return located{extent: empty, lost: true, damage: d}
		}
		inExtent := x.at <= d.At && d.At < x.endAt
		if inExtent && d.From > offset {
			x.endAt, x.to = d.At, d.From
			break
		}
	}

	if at, ok := l.cache.endOf(s.name(), offset); ok && offset > x.from {
		x.at, x.from = at, offset
	}
	return located{extent: x}
}

// decoded is one verified frame.
type decoded struct {
	base    int64
	records [][]byte
	// origins is the value of record.FieldOrigins, if the frame has one.
	origins []byte
}

// readBlock reads an extent and verifies its frames. It rereads the extent once before reporting
// corruption.
func readBlock(file io.ReaderAt, name string, x extent) (*block, error) {
	buf, err := readExtent(file, x)
	if err != nil {
		return nil, err
	}
	if b, intact := decode(buf, name, x); intact {
		return b, nil
	}

	// The fault may have been in the read rather than on the disk (G7).
	buf, err = readExtent(file, x)
	if err != nil {
		return nil, err
	}
	if b, intact := decode(buf, name, x); intact {
		return b, nil
	}
	return decodeIntactFrames(buf, name, x)
}

// readExtent returns the bytes of an extent, or fewer if the file ends early.
func readExtent(file io.ReaderAt, x extent) ([]byte, error) {
	buf := make([]byte, x.endAt-x.at)
	n, err := file.ReadAt(buf, x.at)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return buf[:n], nil
}

// newBlock returns an empty block sized for buf.
func newBlock(buf []byte, name string, x extent) *block {
	records := min(x.to-x.from, int64(len(buf))/typicalRecordSize)
	return &block{
		extent:  x,
		file:    name,
		raw:     buf,
		bytes:   len(buf),
		records: make([][]byte, 0, records),
	}
}

// typicalRecordSize is the record size assumed when preallocating a block's record slice.
const typicalRecordSize = 32

// sliceHeaderSize is the memory that each entry of block.records takes.
const sliceHeaderSize = 24

// decode decodes an extent. It returns false if any frame is corrupt.
func decode(buf []byte, name string, x extent) (*block, bool) {
	b := newBlock(buf, name, x)
	next := x.from
	for len(buf) > 0 {
		f, n, err := record.ParseFrame(buf)
		if err != nil || f.Base != next || f.Next() > x.to {
			return nil, false
		}
		b.add(f)
		buf = buf[n:]
		next = f.Next()
	}
	return b, next == x.to
}

// add appends a verified frame to the block.
func (b *block) add(f record.Frame) {
	from := len(b.records)
	for _, r := range f.Records() {
		b.records = append(b.records, r)
	}
	d := decoded{base: f.Base, records: slices.Clip(b.records[from:])}
	// Only a frame's first record carries the origins.
	if first, err := record.ParseRecord(d.records[0]); err == nil {
		d.origins, _ = first.Fields.Get(record.FieldOrigins)
	}
	b.frames = append(b.frames, d)

	if f.Codec != record.CodecNone {
		b.bytes += len(f.Body) // decompressed, so not part of raw
	}
	b.bytes += sliceHeaderSize * len(d.records)
}

// decodeIntactFrames decodes the intact frames of a corrupt extent.
func decodeIntactFrames(buf []byte, name string, x extent) (*block, error) {
	b := newBlock(buf, name, x)
	b.suspect = true
	s := scanner{file: bytes.NewReader(buf), size: int64(len(buf)), limit: x.to, sums: true}
	plan, err := s.scan(x.from, func(found scanned) {
		f, _, err := record.ParseFrame(buf[found.at:])
		if err != nil {
			d := Damage{At: x.at + found.at, From: found.Base, To: found.Next(), Cause: err}
			b.damages = append(b.damages, d)
			return
		}
		b.add(f)
	})
	for _, d := range plan.lost() {
		d.At += x.at // the scan's positions are relative to buf
		b.damages = append(b.damages, d)
	}
	return b, err
}

// record returns the record at offset, which aliases the block's memory.
func (b *block) record(offset int64) (Record, error) {
	i := sort.Search(len(b.frames), func(i int) bool { return b.frames[i].base > offset })
	if i == 0 {
		return Record{}, ErrMissing
	}
	f := b.frames[i-1]
	n := offset - f.base
	if n >= int64(len(f.records)) {
		return Record{}, ErrMissing
	}
	return parseRecord(f.records[n], f.origins, int(n))
}

// parseRecord decodes record n of a frame that has the given origins.
func parseRecord(encoded, origins []byte, n int) (Record, error) {
	r, err := record.ParseRecord(encoded)
	return Record{
		Key:         r.Key,
		Payload:     r.Payload,
		CommittedMs: r.CommittedMs,
		Fields:      r.Fields.OfMessage(),
		Origin:      record.OriginAt(origins, n),
	}, err
}

// corrupt returns the error for an unreadable record. Known corruption at offset overrides cause.
func (b *block) corrupt(offset int64, cause error) *CorruptError {
	at := b.at
	for _, d := range b.damages {
		if d.covers(offset) {
			at, cause = d.At, d.Cause
		}
	}
	return &CorruptError{File: b.file, At: at, Offset: offset, Cause: cause}
}

// cloneRecord copies a record's key, payload and fields into a single allocation.
func cloneRecord(r Record) Record {
	b := make([]byte, 0, r.Size())
	b = append(b, r.Key...)
	keyEnd := len(b)
	b = append(b, r.Payload...)
	payloadEnd := len(b)
	b = append(b, r.Fields...)

	// Limit the capacities, so that appending to one part cannot overwrite the next.
	r.Key = b[:keyEnd:keyEnd]
	r.Payload = b[keyEnd:payloadEnd:payloadEnd]
	if len(r.Fields) > 0 {
		r.Fields = b[payloadEnd:]
	}
	return r
}
