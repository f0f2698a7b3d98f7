package wal

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"

	"narad/env/vfs"
	"narad/internal/record"
)

// Scan calls visit for every intact record at or above the checkpoint of the log in dir, even if
// segments are missing. It modifies nothing. payload is valid only during the call, and an error
// from visit ends the scan. lost is a lower bound on the records that were skipped.
func Scan(dir vfs.Dir, visit func(seq uint64, payload []byte) error) (lost uint64, err error) {
	l := &Log{dir: dir}
	defer l.closeOpened()
	inv, err := l.takeInventory()
	if err != nil {
		return 0, err
	}
	scan := &scanner{chunk: loadChunk}
	segments := inv.segments[inv.firstRequired:]
	for i, seg := range segments {
		var end uint64 // the segment has had the records below this one
		if i < len(segments)-1 {
			end = segments[i+1].first
			err = l.verifySealed(scan, seg, end)
		} else {
			_, err = l.verifyTail(scan, seg, inv)
		}
		if _, refused := errors.AsType[*CorruptError](err); refused {
			end = max(end, seg.next+1)
		} else if err != nil {
			return lost, err
		}

		from := max(seg.first, inv.point)
		visited, err := l.visitSegment(scan, seg, from, visit)
		if err != nil {
			return lost, err
		}
		lost += max(end, seg.next, from) - from - visited
	}
	return lost, nil
}

// visitSegment calls visit for the records of a verified segment, starting with record from.
func (l *Log) visitSegment(
	scan *scanner, seg *segment, from uint64, visit func(uint64, []byte) error,
) (visited uint64, err error) {
	file, err := l.dir.Open(seg.name())
	if err != nil {
		return 0, err
	}
	defer file.Close()
	scan.reset(file, 0, seg.size)
	for seq := seg.first; seq < seg.next; {
		if h, ok := seg.holeAt(seq); ok {
			scan.skipTo(h.to)
			seq = h.next
			continue
		}
		_, payload, damage, err := scan.next(seq)
		if err := cmp.Or(err, damage); err != nil {
			return visited, fmt.Errorf("read %s: %w", seg.name(), err)
		}
		if seq >= from {
			if err := visit(seq, payload); err != nil {
				return visited, err
			}
			visited++
		}
		seq++
	}
	return visited, nil
}

// ScanLost calls visit for each payload in a file of quarantined bytes that matches its checksum,
// even if the rest of its header is corrupt. See [IsLost]. An error from visit ends the scan. lost
// is a lower bound on the records that were skipped.
func ScanLost(b []byte, visit func(payload []byte) error) (lost uint64, err error) {
	for !isZero(b) { // a prepared segment ends in zeros
		end, intact := measureFrame(b)
		if !intact {
			lost++
		} else if err := visit(b[record.WALHeaderSize:end]); err != nil {
			return lost, err
		}
		b = b[end:]
	}
	return lost, nil
}

// measureFrame returns where the frame at the start of b ends, and whether its payload is intact.
//
// A producer can embed valid frames in a payload. A corrupt frame therefore ends where its checksum
// or else its length says, and at the next magic only if its header has neither.
func measureFrame(b []byte) (end int, intact bool) {
	if len(b) <= record.WALHeaderSize {
		return len(b), false
	}
	checksum := record.WALHeaderChecksum(b)
	h, badHeader := record.ParseWALHeader(b)
	fits := badHeader == nil && h.Size() <= len(b)
	if fits && record.WALChecksum(b[record.WALHeaderSize:h.Size()]) == checksum {
		return h.Size(), true
	}

	search := frameSearch{rest: b}
	nextFrame := func(after int) int {
		if at := search.magic(after + 1); at >= 0 {
			return at
		}
		return len(b)
	}
	var sum uint32
	for at := record.WALHeaderSize; at < min(len(b), record.WALHeaderSize+record.MaxWALRecord); {
		next := nextFrame(at)
		sum = crc32.Update(sum, crc32.IEEETable, b[at:next])
		if sum == checksum {
			return next, true
		}
		at = next
	}
	if badHeader != nil {
		return nextFrame(0), false
	}
	return min(h.Size(), len(b)), false
}
