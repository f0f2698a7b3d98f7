package wal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sort"

	"narad/env/vfs"
	"narad/internal/record"
)

// readChunk is the number of bytes that a reader reads from the file at once.
const readChunk = 256 << 10

// Reader returns the durable records of a log in order. Only one task may use it at a time, but any
// number of readers may work beside each other and beside appends.
type Reader struct {
	log  *Log
	pos  uint64   // sequence number of the next record
	seg  *segment // the segment that scan reads; nil: none
	file vfs.File // of seg
	scan scanner
}

// NewReader returns a reader whose first record is from.
func (l *Log) NewReader(from uint64) *Reader {
	return &Reader{log: l, pos: from, scan: scanner{chunk: readChunk}}
}

// Seek makes seq the next record to be read.
func (r *Reader) Seek(seq uint64) {
	if seq == r.pos {
		return
	}
	r.pos = seq
	r.leave()
}

// Next returns the next record. Its number is higher than expected if the records before it are
// damaged for good. ok is false at the durable end; call Next again once the log has grown. The
// payload is valid until the next call.
//
// After an error the reader stays where it is. The error is ErrCompacted if the record is no longer
// kept, a *[CorruptError] if its bytes are damaged, ErrClosed, or an error of the file system.
func (r *Reader) Next() (seq uint64, payload []byte, ok bool, err error) {
	for {
		if r.pos >= r.log.Next() {
			return 0, nil, false, nil
		}
		if r.seg == nil {
			if err := r.enter(); err != nil {
				r.leave()
				return 0, nil, false, err
			}
		}
		if h, damaged := r.seg.holeAt(r.pos); damaged {
			r.pos = h.next
			r.scan.skipTo(h.to)
			continue
		}
		payload, damage, err := r.scanRecord(r.pos)
		if err == nil && damage == nil {
			r.pos++
			return r.pos - 1, payload, true, nil
		}
		if err == io.EOF && r.extend() {
			continue
		}
		if damage == nil {
			err = r.failure(err)
		} else if err = r.passOver(r.pos, damage); err == nil {
			continue
		}
		r.leave()
		return 0, nil, false, err
	}
}

// scanRecord reads record seq. A file that ends before its durable bytes is damaged from its last
// whole frame on.
func (r *Reader) scanRecord(seq uint64) (payload []byte, damage, err error) {
	_, payload, damage, err = r.scan.next(seq)
	if err != io.ErrUnexpectedEOF {
		return payload, damage, err
	}
	if payload, ok := r.scan.buffered(seq); ok {
		return payload, nil, nil
	}
	return nil, errCut, nil
}

// Buffered returns the next record if an earlier read of the file already brought it into memory.
// It does no I/O and leaves everything else, damage included, to Next. The payload is valid until
// the next call of Next.
func (r *Reader) Buffered() (seq uint64, payload []byte, ok bool) {
	if r.seg == nil {
		return 0, nil, false
	}
	if payload, ok = r.scan.buffered(r.pos); !ok {
		return 0, nil, false
	}
	r.pos++
	return r.pos - 1, payload, true
}

// Close closes the reader's file.
func (r *Reader) Close() error {
	file := r.file
	r.seg, r.file = nil, nil
	if file == nil {
		return nil
	}
	return file.Close()
}

// leave forgets the place in the file; the next read looks it up again.
func (r *Reader) leave() { r.Close() }

// enter opens the segment with the next record and goes to that record.
func (r *Reader) enter() error {
	seg, start, size, err := r.log.locate(r.pos)
	if err != nil {
		return err
	}
	file, err := r.log.dir.Open(seg.name())
	if errors.Is(err, fs.ErrNotExist) {
		return r.log.missing(seg)
	}
	if err != nil {
		return fmt.Errorf("read record %d: %w", r.pos, err)
	}
	r.seg, r.file = seg, file
	r.scan.reset(file, start.offset, size)
	seq := start.seq
	for seq < r.pos {
		if h, damaged := seg.holeAt(seq); damaged {
			seq = h.next
			r.scan.skipTo(h.to)
			continue
		}
		_, damage, err := r.scanRecord(seq)
		switch {
		case err != nil:
			return r.failure(err)
		case damage == nil:
			seq++
		default:
			if err := r.passOver(seq, damage); err != nil {
				return err
			}
		}
	}
	r.pos = seq
	return nil
}

// extend makes more of the log readable after the scanner reached its end: the growth of this
// segment, or the next segment. It returns false if neither holds the next record.
func (r *Reader) extend() bool {
	r.log.mu.Lock()
	size, next := r.seg.size, r.seg.next
	r.log.mu.Unlock()
	if size > r.scan.end {
		r.scan.end = size
		return true
	}
	if r.pos < next {
		return false
	}
	r.leave()
	return true
}

// Position returns the number of the record that Next looks for first.
func (r *Reader) Position() uint64 { return r.pos }

// failure returns the reason why durable bytes could not be read.
func (r *Reader) failure(err error) error {
	if r.log.isRemoved(r.seg) {
		return ErrCompacted // the log may have given the file another use
	}
	if err == io.EOF {
		return &CorruptError{File: r.seg.name(), Offset: r.scan.offset(), Cause: record.ErrShort}
	}
	return fmt.Errorf("read record %d: %w", r.pos, err)
}

// locate returns the segment with record seq, the start of a frame at or before it, and the number
// of durable bytes in the segment.
func (l *Log) locate(seq uint64) (seg *segment, start mark, size int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return nil, mark{}, 0, ErrClosed
	}
	i := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].first > seq })
	if i == 0 {
		return nil, mark{}, 0, ErrCompacted
	}
	seg = l.segments[i-1]
	return seg, seg.nearest(seq), seg.size, nil
}

// isRemoved reports whether compaction has removed the segment.
func (l *Log) isRemoved(seg *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return seg.first < l.segments[0].first
}
