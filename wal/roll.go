package wal

import (
	"errors"
	"fmt"
	"io/fs"

	"narad/env/vfs"
)

// rollFor rolls in the middle of b. The next frame to be written has number first and takes need
// bytes. If rollFor returns false, b has failed.
func (l *Log) rollFor(b *batch, first uint64, need int) bool {
	latched, err := l.roll(first, need)
	if err == nil {
		return true
	}
	if latched {
		l.latch(b, err)
	} else {
		l.withdraw(b, first, err)
	}
	return false
}

// rollIdle starts a new segment because every record of the active one is done.
func (l *Log) rollIdle() {
	if l.tail.seg.size < l.options.IdleRollBytes || l.mendTail() != nil {
		return // the next append tries again, and returns the error
	}
	if latched, err := l.roll(l.tail.seg.next, 0); latched {
		l.latch(nil, err)
	}
}

// roll makes a new segment for the records from first on the active one. The first frame will take
// need bytes. All records in the old segment are durable already. The new name is durable before
// roll returns, so before any record in it is acknowledged.
//
// On error, latched means that the state of the directory is unknown; otherwise nothing has
// changed.
func (l *Log) roll(first uint64, need int) (latched bool, err error) {
	seg := newSegment(first)
	file, latched, err := l.createSegment(seg, need)
	if err != nil {
		err = fmt.Errorf("create segment %s: %w", seg.name(), err)
		l.event(RollFailed{File: seg.name(), Err: err})
		return latched, err
	}
	if l.tail.seg.prepared {
		// A crash may bring the zeros back, and an error may leave them: the next open knows them.
		l.trim()
	}
	// Everything in it has been synced, so the outcome does not matter.
	l.tail.file.Close()
	l.mu.Lock()
	l.segments = append(l.segments, seg)
	l.tail.file, l.tail.seg = file, seg
	l.prepared.tried = false
	l.mu.Unlock()
	l.event(SegmentRolled{First: first, Prepared: seg.prepared})
	l.point.wantCompaction()
	return false, nil
}

func (l *Log) createSegment(seg *segment, need int) (file vfs.File, latched bool, err error) {
	l.dirMu.Lock()
	defer l.dirMu.Unlock()
	file = l.usePrepared(seg, need)
	if seg.prepared = file != nil; !seg.prepared {
		file, err = l.dir.Create(seg.name())
	}
	if errors.Is(err, fs.ErrExist) {
		file, err = l.replaceStray(seg)
	}
	if err != nil {
		return nil, false, err
	}
	l.env.Point("wal: segment created, directory not synced")
	if err := l.dir.Sync(); err != nil {
		file.Close()
		return nil, true, err
	}
	return file, false, nil
}

// replaceStray replaces a file without frames. A failed creation, or a failed rename of a prepared
// file, can have left it.
func (l *Log) replaceStray(seg *segment) (vfs.File, error) {
	info, err := l.dir.Stat(seg.name())
	if err != nil {
		return nil, err
	}
	if info.Dir || info.Size != 0 && info.ID != l.prepared.stray {
		return nil, fs.ErrExist
	}
	if err := l.dir.Remove(seg.name()); err != nil {
		return nil, err
	}
	return l.dir.Create(seg.name())
}
