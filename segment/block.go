package segment

import (
	"bytes"
	"errors"
	"io"
	"sort"

	"narad/env/vfs"
	"narad/internal/record"
)

// block is a decoded extent. It never changes once it is shared.
type block struct {
	extent
	file    string
	frames  []decoded
	records [][]byte // of all frames
	damages []damage
	bytes   int
	shared  bool // other reads may see it, so callers of Read get copies
}

// block reads and decodes the part of the segment that holds the offset, according to its index.
func (l *Log) block(s *segment, file vfs.File, offset int64) (*block, error) {
	x := l.locate(s, offset)
	if x.lost {
		return &block{file: s.name(), damages: []damage{x.damage}, extent: x.extent}, nil
	}
	return readBlock(file, s.name(), x.extent)
}

// extent is a run of whole frames in a segment.
type extent struct {
	at, endAt int64 // bytes
	from, to  int64 // offsets
}

// located is the place of an offset: in an extent, or in known damage.
type located struct {
	extent
	lost   bool
	damage damage
}

// locate finds the extent to read for an offset: from one index entry to the next. It stops before
// known damage. If a reader that follows the tail has just read the beginning, the extent starts
// behind that.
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
		if d.from <= offset && offset < d.to {
			return located{extent: extent{from: d.from, to: d.to, at: d.at, endAt: d.at}, lost: true, damage: d}
		}
		if d.at >= x.at && d.from > offset && d.at < x.endAt {
			x.endAt, x.to = d.at, d.from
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
	// origins is record.FieldOrigins; empty: the frame has none.
	origins []byte
}

// readBlock reads an extent and verifies its frames. If something looks damaged, it reads the
// extent a second time before it reports damage.
func readBlock(file io.ReaderAt, name string, x extent) (*block, error) {
	buf, err := readExtent(file, x)
	if err != nil {
		return nil, err
	}
	b, whole := decode(buf, name, x)
	if whole {
		return b, nil
	}
	if buf, err = readExtent(file, x); err != nil {
		return nil, err
	}
	if b, whole = decode(buf, name, x); whole {
		return b, nil
	}
	return salvage(buf, name, x)
}

// readExtent returns the bytes of an extent; fewer if the file ends earlier.
func readExtent(file io.ReaderAt, x extent) ([]byte, error) {
	buf := make([]byte, x.endAt-x.at)
	n, err := file.ReadAt(buf, x.at)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return buf[:n], nil
}

// newBlock returns a block without frames for an extent that was read.
func newBlock(buf []byte, name string, x extent) *block {
	records := min(x.to-x.from, int64(len(buf))/leastRecord)
	return &block{extent: x, file: name, bytes: len(buf), records: make([][]byte, 0, records)}
}

// leastRecord is the assumed size of a record in a block. It sets the memory that is reserved;
// smaller records make it grow.
const leastRecord = 32

// decode decodes an intact extent, and reports whether it is intact.
func decode(buf []byte, name string, x extent) (*block, bool) {
	b := newBlock(buf, name, x)
	next := x.from
	for len(buf) > 0 {
		f, n, err := record.ParseFrame(buf)
		if err != nil || f.Base != next || f.Next() > x.to {
			return nil, false
		}
		b.add(f)
		buf, next = buf[n:], f.Next()
	}
	return b, next == x.to
}

func (b *block) add(f record.Frame) {
	from := len(b.records)
	for _, r := range f.Records() {
		b.records = append(b.records, r)
	}
	d := decoded{base: f.Base, records: b.records[from:len(b.records):len(b.records)]}
	if first, err := record.ParseRecord(d.records[0]); err == nil {
		d.origins, _ = first.Fields.Get(record.FieldOrigins)
	}
	b.frames = append(b.frames, d)
	if f.Codec != record.CodecNone {
		b.bytes += len(f.Body)
	}
	b.bytes += 24 * len(d.records)
}

// salvage decodes the intact frames of a damaged extent.
func salvage(buf []byte, name string, x extent) (*block, error) {
	b := newBlock(buf, name, x)
	s := scanner{file: bytes.NewReader(buf), size: int64(len(buf)), limit: x.to, sums: true}
	_, _, lost, err := s.scan(x.from, func(found scanned) {
		f, _, err := record.ParseFrame(buf[found.at:])
		if err != nil {
			b.damages = append(b.damages, damage{x.at + found.at, found.Base, found.Next(), err})
			return
		}
		b.add(f)
	})
	for _, d := range lost {
		d.at += x.at
		b.damages = append(b.damages, d)
	}
	return b, err
}

// record returns the record at an offset, or the reason why it is unreadable. The record shares the
// memory of the block.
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
	r, err := record.ParseRecord(f.records[n])
	return Record{Key: r.Key, Payload: r.Payload, CommittedMs: r.CommittedMs, Origin: record.OriginAt(f.origins, int(n))}, err
}

// corrupt returns the error for an unreadable record. If the block knows of damage at the offset,
// the damage is the cause.
func (b *block) corrupt(offset int64, cause error) *CorruptError {
	at := b.at
	for _, d := range b.damages {
		if d.from <= offset && offset < d.to {
			at, cause = d.at, d.cause
		}
	}
	return &CorruptError{File: b.file, At: at, Offset: offset, Cause: cause}
}

// cloneRecord copies a record out of a block, key and payload in one allocation.
func cloneRecord(r Record) Record {
	b := make([]byte, 0, len(r.Key)+len(r.Payload))
	b = append(append(b, r.Key...), r.Payload...)
	k := len(r.Key)
	return Record{Key: b[:k:k], Payload: b[k:], CommittedMs: r.CommittedMs, Origin: r.Origin}
}
