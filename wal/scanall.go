package wal

import (
	"cmp"
	"errors"
	"fmt"

	"narad/env/vfs"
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
