package wal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
)

// repairTail truncates the last segment after its last valid frame and makes it durable. A prepared
// segment grows on demand from then on.
func (l *Log) repairTail(tail *tailState) error {
	file, name := l.tail.file, l.tail.seg.name()
	if tail.size > tail.end {
		if err := file.Truncate(tail.end); err != nil {
			return fmt.Errorf("truncate %s: %w", name, err)
		}
		l.env.Point("wal: torn tail cut, not synced")
	}

	// Only the last write can be unsynced, and records below the checkpoint are no longer needed.
	from := max(tail.pointAt, tail.end-maxUnsynced)
	if err := l.rewrite(from, tail.end); err != nil {
		return fmt.Errorf("rewrite tail of %s: %w", name, err)
	}
	l.env.Point("wal: tail written again, not synced")
	if err := file.Sync(); err != nil {
		return fmt.Errorf("sync %s: %w", name, err)
	}
	if tail.cut != nil {
		l.event(*tail.cut)
	}
	return nil
}

// rewrite verifies the last segment's frames in [from, end) and writes them back in place. It also
// dirties the file size by growing and shrinking it. The contents do not change, so a crash leaves
// at most one extra byte. It returns a *[goneError] if a frame has changed since verification.
func (l *Log) rewrite(from, end int64) error {
	if from >= end {
		return nil
	}
	for _, size := range []int64{end + 1, end} {
		if err := l.tail.file.Truncate(size); err != nil {
			return err
		}
	}

	seg := l.tail.seg
	start := seg.entryAtOrBefore(from)
	scan := &scanner{chunk: loadChunk}
	scan.reset(l.tail.file, start.offset, end)

	// pending holds consecutive verified frames that belong at pendingAt.
	pending := make([]byte, 0, min(loadChunk, end-start.offset))
	pendingAt := start.offset
	flush := func() error {
		_, err := l.tail.file.WriteAt(pending, pendingAt)
		pendingAt += int64(len(pending))
		pending = pending[:0]
		return err
	}

	for seq := start.seq; ; {
		if h, damaged := seg.holeAt(seq); damaged {
			if err := flush(); err != nil {
				return err
			}
			seq = h.next
			pendingAt = h.to
			scan.skipTo(h.to)
			continue
		}

		frame, _, damage, err := scan.next(seq)
		switch {
		case damage != nil:
			return &goneError{end: end, cause: damage}
		case err == io.EOF && len(pending) == 0:
			return nil
		case err == io.EOF:
			return flush()
		case err != nil:
			return err
		}
		if len(pending) > 0 && len(pending)+len(frame) > loadChunk {
			if err := flush(); err != nil {
				return err
			}
		}
		pending = append(pending, frame...)
		seq++
	}
}

// finishRecovery removes leftover files, stores the checkpoint and the log's names, and syncs the
// directory.
func (l *Log) finishRecovery(inv *inventory) error {
	for _, name := range inv.orphans {
		if err := l.dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if inv.pointDamage != nil {
		l.event(CheckpointIgnored{inv.pointDamage})
	}

	c := &l.point
	c.stored = max(inv.point, inv.segments[inv.firstRequired].first)
	if err := l.replaceCheckpoint(); err != nil {
		return fmt.Errorf("store checkpoint %d: %w", c.stored, err)
	}
	l.names = l.newNames(inv.names, inv.segments[0].first, l.tail.seg.next)
	if err := l.storeNames(); err != nil {
		return fmt.Errorf("store %s: %w", NamesFile, err)
	}

	l.env.Point("wal: opened, names not synced")
	if err := l.dir.Sync(); err != nil {
		return fmt.Errorf("sync directory: %w", err)
	}
	c.durable = c.stored
	return nil
}

// replaceCheckpoint atomically replaces the checkpoint file. The caller must sync the directory.
func (l *Log) replaceCheckpoint() error {
	c := &l.point
	tmp := checkpointName + tmpSuffix
	file, err := l.dir.Create(tmp)
	if err != nil {
		return err
	}
	if c.file != nil {
		c.file.Close()
	}
	c.file = file
	if err := c.write(c.stored); err != nil {
		return err
	}
	// Sync first, or a crash could leave the renamed file empty.
	if err := file.Sync(); err != nil {
		return err
	}
	return l.dir.Rename(tmp, checkpointName)
}
