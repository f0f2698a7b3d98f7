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

// readChunk is a Reader's I/O size.
const readChunk = 256 << 10

// Reader iterates over the durable records of a log in order. A Reader is not safe for concurrent
// use, but any number of Readers may run concurrently with each other and with appends.
type Reader struct {
	log  *Log
	pos  uint64   // sequence number of the next record
	seg  *segment // the segment being scanned, or nil
	file vfs.File // seg's file
	scan scanner
}

// NewReader returns a reader positioned at sequence number from. Sequence numbers start at 1; to
// replay the unprocessed records, pass the value of [Log.Checkpoint]. The caller must close the
// reader.
func (l *Log) NewReader(from uint64) *Reader {
	return &Reader{log: l, pos: from, scan: scanner{chunk: readChunk}}
}

// Seek positions the reader at seq. It does no I/O; an invalid position is reported by Next.
func (r *Reader) Seek(seq uint64) {
	if seq == r.pos {
		return
	}
	r.pos = seq
	r.leave()
}

// Next returns the next record. It skips corrupt records, reporting them in a [Damaged] event, so
// seq may jump. At the durable end ok is false; Next does not block, and can be called again once
// the log has grown (see [Options.OnDurable]). The payload is valid only until the next call to
// Next.
//
// Errors do not advance the reader. Next returns [ErrCompacted] if the record has been removed, a
// *[CorruptError] for corruption that it cannot skip, [ErrClosed], or an I/O error.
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
		switch {
		case damage != nil:
			err = r.skipCorrupt(r.pos, damage)
			if err == nil {
				continue
			}
		case err == nil:
			r.pos++
			return r.pos - 1, payload, true, nil
		case err == io.EOF:
			if r.extend() {
				continue
			}
			err = r.failure(err)
		default:
			err = r.failure(err)
		}
		r.leave()
		return 0, nil, false, err
	}
}

// scanRecord reads record seq. If the file is shorter than its durable size, everything after the
// last complete frame counts as corrupt.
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

// Buffered returns the next record if it is already in the reader's buffer. It does no I/O, and
// leaves all other cases, including corruption, to Next. The payload is valid only until the next
// call to Next.
func (r *Reader) Buffered() (seq uint64, payload []byte, ok bool) {
	if r.seg == nil {
		return 0, nil, false
	}
	payload, ok = r.scan.buffered(r.pos)
	if !ok {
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

// leave drops the file position; the next read locates it again.
func (r *Reader) leave() { r.Close() }

// enter opens the segment that holds the next record and scans up to that record.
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

	// The index is sparse, so scan forward from its entry.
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
			if err := r.skipCorrupt(seq, damage); err != nil {
				return err
			}
		}
	}
	r.pos = seq
	return nil
}

// extend is called when the scanner reaches its end. It picks up growth of the current segment or
// moves on to the next, and returns false if neither holds the next record.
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

// Position returns the sequence number that Next will try to read.
func (r *Reader) Position() uint64 { return r.pos }

// failure translates an error from reading durable bytes.
func (r *Reader) failure(err error) error {
	if r.log.isRemoved(r.seg) {
		return ErrCompacted // the file may have been recycled
	}
	if err == io.EOF {
		return &CorruptError{File: r.seg.name(), Offset: r.scan.offset(), Cause: record.ErrShort}
	}
	return fmt.Errorf("read record %d: %w", r.pos, err)
}

// locate returns the segment that holds record seq, a frame boundary at or before the record, and
// the segment's durable size.
func (l *Log) locate(seq uint64) (seg *segment, start indexEntry, size int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return nil, indexEntry{}, 0, ErrClosed
	}
	i := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].first > seq })
	if i == 0 {
		return nil, indexEntry{}, 0, ErrCompacted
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

var errMissing = errors.New("file was removed or replaced: stop the node, restore the file and restart")

// missing returns the error for a segment that was removed or replaced while the log was open. The
// file may exist elsewhere, so readers do not skip its records. If it is the active segment the log
// latches, because recovery would not find anything appended to it. Appends make the same check
// (Options.Location).
func (l *Log) missing(seg *segment) error {
	err := &CorruptError{File: seg.name(), Cause: errMissing}
	failed := &FailedError{Cause: err}
	_, durable := l.Checkpoint()

	l.mu.Lock()
	active := seg == l.tail.seg
	processed := seg.next <= durable
	latches := active && l.err == nil && !l.closing
	if latches {
		l.err = failed
	}
	l.mu.Unlock()

	if latches {
		l.event(Failed{Err: failed})
	}
	if processed && !active {
		return ErrCompacted // compaction removes the file before it drops the segment from the list
	}
	return err
}

// isReplaced reports whether seg is active and file is not the file being appended to.
func (l *Log) isReplaced(seg *segment, file vfs.File) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.closing && seg == l.tail.seg && file.ID() != l.tail.file.ID()
}
