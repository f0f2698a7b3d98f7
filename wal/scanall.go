package wal

import (
	"hash/crc32"
	"strings"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/internal/zeroed"
)

// Scan calls visit for every intact record at or above the checkpoint of the log in dir, even if
// segments are missing. It modifies nothing. payload is valid only during the call, and an error
// from visit ends the scan. lost is a lower bound on the records that were skipped.
func Scan(dir vfs.Dir, visit func(seq uint64, payload []byte) error) (lost uint64, err error) {
	plan, err := makePlan(dir, Options{}, false)
	if err != nil {
		return 0, err
	}
	for _, r := range plan.Refusals {
		if r.Reason == BadName || r.Reason == ReadFailed && !strings.HasSuffix(r.File, segmentSuffix) {
			return 0, r.Err
		}
	}
	for i, s := range plan.Segments {
		if s.Done {
			continue
		}
		end := s.Next // the segment has had the records below this one
		if i+1 < len(plan.Segments) {
			end = max(end, plan.Segments[i+1].First)
		}
		switch r := s.Refusal; {
		case r == nil:
		case r.Reason == ReadFailed:
			return lost, r.Err
		case r.Reason == Undecidable:
			end = max(end, s.Next+1)
		}

		from := max(s.First, plan.Checkpoint)
		visited, err := visitSegment(dir, s, from, visit)
		if err != nil {
			return lost, err
		}
		lost += max(end, from) - from - visited
	}
	return lost, nil
}

// visitSegment calls visit for the records of a verified segment, starting with record from.
func visitSegment(
	dir vfs.Dir, s *SegmentPlan, from uint64, visit func(uint64, []byte) error,
) (visited uint64, err error) {
	file, err := dir.Open(s.File)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	err = s.Walk(file, func(seq uint64, _ int64, payload []byte) error {
		if seq < from {
			return nil
		}
		visited++
		return visit(seq, payload)
	})
	return visited, err
}

// ScanLost calls visit for each payload in a file of quarantined bytes that matches its checksum,
// even if the rest of its header is corrupt. See [IsLost]. An error from visit ends the scan. lost
// is a lower bound on the records that were skipped.
func ScanLost(b []byte, visit func(payload []byte) error) (lost uint64, err error) {
	for !zeroed.All(b) { // a prepared segment ends in zeros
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
