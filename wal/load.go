package wal

import (
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"narad/internal/record"
)

const (
	// loadChunk is the I/O size used during recovery.
	loadChunk = 1 << 20
	// preparedName is the name of the preallocated next segment, which holds no records.
	preparedName = "next-segment.prep"
	tmpSuffix    = ".tmp"
)

// load recovers the log and makes its records durable. It makes a [Plan], which modifies nothing,
// and then:
//
//  1. Truncates the last segment after its last valid frame, dropping a torn write or the zeros of
//     a prepared segment.
//  2. Verifies the trailing frames again and rewrites them in place. The previous process may not
//     have synced them, and a sync after a failed one says nothing about older writes.
//  3. Syncs the segment.
//  4. Replaces an empty last segment with a new file, in case the directory sync failed too.
//  5. Replaces the checkpoint and the names, and syncs the directory.
//
// If it crashes between steps, the next load repeats them.
//
// Pages that a failed sync left only in the page cache can be evicted between verification and step
// 2. load then starts over, for as long as each attempt finds a shorter log.
func (l *Log) load() (Recovered, error) {
	end := int64(math.MaxInt64)
	for {
		recovered, err := l.loadOnce()
		var gone *goneError
		if !errors.As(err, &gone) || gone.end >= end {
			return recovered, err
		}
		end = gone.end
		if err := l.closeOpened(); err != nil {
			return Recovered{}, err
		}
	}
}

// loadOnce makes one attempt at the steps of load.
func (l *Log) loadOnce() (Recovered, error) {
	plan, err := makePlan(l.dir, l.options, false)
	if err != nil {
		return Recovered{}, err
	}
	if err := plan.Err(); err != nil {
		return Recovered{}, err
	}
	if plan.NamesErr != nil {
		l.event(NamesLost{File: NamesFile, Err: plan.NamesErr})
	}
	inv, tail := plan.inv, plan.tail
	l.segments = inv.segments
	if len(inv.segments) == 0 {
		return l.loadEmpty(inv, plan.Next)
	}

	last := inv.segments[len(inv.segments)-1]
	file, err := l.dir.Open(last.name())
	if err != nil {
		return Recovered{}, err
	}
	l.tail.file, l.tail.seg = file, last
	if err := l.repairTail(tail); err != nil {
		return Recovered{}, err
	}
	l.reportDamage(inv)
	holes := l.tail.seg.damaged()
	endsInHole := len(holes) > 0 && holes[len(holes)-1].to == tail.end
	if endsInHole {
		if err := l.startSegmentAt(inv, l.tail.seg.next); err != nil {
			return Recovered{}, err
		}
	}
	if err := l.finishRecovery(inv); err != nil {
		return Recovered{}, err
	}
	return l.recovered(inv), nil
}

func (l *Log) recovered(inv *inventory) Recovered {
	oldest := inv.segments[inv.firstRequired].first
	return Recovered{
		First:      oldest,
		Next:       l.tail.seg.next,
		Checkpoint: l.point.stored,
		Segments:   len(inv.segments) - inv.firstRequired,
		Lowered:    inv.hasPoint && inv.point < oldest,
	}
}

// loadEmpty initializes a log that has no segments, so that it starts at record first.
func (l *Log) loadEmpty(inv *inventory, first uint64) (Recovered, error) {
	seg := newSegment(first)
	inv.segments = []*segment{seg}
	l.segments = inv.segments
	file, err := l.dir.Create(seg.name())
	if err != nil {
		return Recovered{}, err
	}
	l.tail.file, l.tail.seg = file, seg
	if err := l.finishRecovery(inv); err != nil {
		return Recovered{}, err
	}
	if first > 1 {
		l.event(Damaged{File: seg.name(), First: 1, Next: first, Cause: errNoSegment})
	}
	return l.recovered(inv), nil
}

// inventory lists the contents of a log's directory.
type inventory struct {
	segments      []*segment // ascending
	firstRequired int        // index of the oldest segment with records at or above the checkpoint
	// quarantined holds the first record of each hole that an earlier Open quarantined.
	quarantined map[uint64]bool
	orphans     []string         // leftover temporary files
	names       []record.WALName // contents of NamesFile

	point        uint64 // stored checkpoint, or 0
	hasPoint     bool   // point is usable: it was stored, and is neither corrupt nor ignored
	hasPointFile bool
	pointDamage  *CorruptError // why the stored checkpoint is ignored
}

// takeInventory lists the directory and reads the checkpoint and the names.
func (p *planner) takeInventory() error {
	entries, err := p.dir.List()
	if err != nil {
		return err
	}

	inv := &inventory{quarantined: map[uint64]bool{}}
	p.inv = inv
	var namesSize int64
	hasNames := false
	for _, e := range entries {
		first, isSegment := ParseSegmentName(e.Name)
		switch {
		case e.Dir:
		// Not ours.
		case isSegment:
			inv.segments = append(inv.segments, newSegment(first))
		case IsLost(e.Name):
			digits := strings.TrimSuffix(e.Name, lostSuffix)
			if seq, err := strconv.ParseUint(digits, 10, 64); err == nil {
				inv.quarantined[seq] = true
			}
		case e.Name == checkpointName:
			inv.hasPointFile = true
		case e.Name == NamesFile:
			namesSize, hasNames = e.Size, true
		case isOrphan(e.Name):
			inv.orphans = append(inv.orphans, e.Name)
		case strings.HasSuffix(e.Name, segmentSuffix):
			p.refuse(BadName, e.Name, &CorruptError{File: e.Name, Cause: errName})
		}
	}

	if inv.hasPointFile {
		if err := p.readCheckpoint(inv); err != nil {
			p.refuse(ReadFailed, checkpointName, err)
		}
		p.Checkpoint, p.CheckpointErr = inv.point, inv.pointDamage
	}
	if hasNames {
		if err := p.readNames(namesSize); err != nil {
			p.refuse(ReadFailed, NamesFile, err)
		}
	}
	for i, seg := range inv.segments {
		if i > 0 && inv.hasPoint && seg.first <= inv.point {
			inv.firstRequired = i
		}
	}
	return nil
}

// isOrphan reports whether name is a file that an earlier process was still preparing.
func isOrphan(name string) bool {
	switch name {
	case preparedName, checkpointName + tmpSuffix, NamesFile + tmpSuffix:
		return true
	}
	return strings.HasSuffix(name, segmentSuffix+tmpSuffix)
}

// readCheckpoint reads the stored checkpoint. A process that exited before storing one leaves the
// file empty or zeroed.
func (p *planner) readCheckpoint(inv *inventory) error {
	file, err := p.dir.Open(checkpointName)
	if err != nil {
		return err
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return err
	}
	b := make([]byte, min(size, checkpointSize+1)) // the extra byte detects an oversized file
	if _, err := file.ReadAt(b, 0); err != nil && err != io.EOF {
		return err
	}

	if inv.point, err = ParseCheckpoint(b); err != nil {
		inv.pointDamage = &CorruptError{File: checkpointName, Cause: err}
		return nil
	}
	if p.options.End > 0 && inv.point > p.options.End {
		cause := fmt.Errorf("%w: checkpoint is %d, but the log was closed with next record %d",
			errAhead, inv.point, p.options.End)
		inv.pointDamage = &CorruptError{File: checkpointName, Cause: cause}
		inv.point = 0
	}
	inv.hasPoint = inv.point != 0
	return nil
}
