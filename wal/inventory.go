package wal

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"narad/internal/record"
)

// inventory lists the contents of a log's directory.
type inventory struct {
	segments []*segment // ascending
	// kept has the first record of each damaged place whose bytes an earlier open has copied.
	kept         map[uint64]bool
	strays       []string // files of earlier work that have no use any more
	point        uint64   // stored checkpoint
	hasPoint     bool
	hasPointFile bool
	plainPoint   bool  // the stored checkpoint has no checksum, as in older releases
	pointDamage  error // why the stored checkpoint is ignored
	// namesInDoubt means that no successful sync of the directory is known since the files were
	// made.
	namesInDoubt  bool
	names         []record.WALName
	firstRequired int // index of the oldest segment with records at or above the checkpoint
}

// takeInventory lists the directory and reads the checkpoint. It changes nothing.
func (l *Log) takeInventory() (*inventory, error) {
	entries, err := l.dir.List()
	if err != nil {
		return nil, err
	}
	inv, namesSize, hasNames := &inventory{kept: map[uint64]bool{}}, int64(0), false
	for _, e := range entries {
		first, isSegment := parseSegmentName(e.Name)
		switch {
		case isSegment && !e.Dir:
			inv.segments = append(inv.segments, newSegment(first))
		case e.Dir:
		case IsLost(e.Name):
			if seq, err := strconv.ParseUint(strings.TrimSuffix(e.Name, lostSuffix), 10, 64); err == nil {
				inv.kept[seq] = true
			}
		case e.Name == checkpointName:
			inv.hasPointFile = true
		case e.Name == NamesFile:
			namesSize, hasNames = e.Size, true
		case e.Name == preparedName, e.Name == checkpointName+tmpSuffix, e.Name == NamesFile+tmpSuffix, strings.HasSuffix(e.Name, segmentSuffix+tmpSuffix):
			inv.strays = append(inv.strays, e.Name)
		case strings.HasSuffix(e.Name, segmentSuffix):
			return nil, &CorruptError{File: e.Name, Cause: errName}
		}
	}
	if inv.hasPointFile {
		if err := l.readCheckpoint(inv); err != nil {
			return nil, err
		}
	}
	if hasNames {
		if inv.names, err = l.readNames(namesSize); err != nil {
			return nil, err
		}
	}
	for i, seg := range inv.segments {
		if i > 0 && inv.hasPoint && seg.first <= inv.point {
			inv.firstRequired = i
		}
	}
	return inv, nil
}

// readCheckpoint reads the stored checkpoint. A process that ended before it stored one leaves an
// empty file or zeros.
func (l *Log) readCheckpoint(inv *inventory) error {
	file, err := l.dir.Open(checkpointName)
	if err != nil {
		return err
	}
	l.point.file = file
	size, err := file.Size()
	if err != nil {
		return err
	}
	inv.plainPoint = size == plainCheckpointSize
	b := make([]byte, min(size, checkpointSize+1))
	if _, err := file.ReadAt(b, 0); err != nil && err != io.EOF {
		return err
	}
	if inv.point, err = ParseCheckpoint(b); err != nil {
		inv.pointDamage = &CorruptError{File: checkpointName, Cause: err}
		return nil
	}
	if l.options.End > 0 && inv.point > l.options.End {
		inv.pointDamage = &CorruptError{File: checkpointName, Cause: fmt.Errorf("%w: it is %d, the log ended before record %d when it was closed", errAhead, inv.point, l.options.End)}
		inv.point = 0
	}
	inv.hasPoint = inv.point != 0
	return nil
}
