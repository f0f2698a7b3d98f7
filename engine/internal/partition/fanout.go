package partition

import (
	"errors"
	"io/fs"
	"slices"

	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/segment"
)

// WatchLogs sets the callback for a log that may have new records. fn must not block.
func (sh *Shared) WatchLogs(fn func(base.Key)) { sh.logWatcher.Store(&fn) }

func (p *Partition) notifyWatcher() {
	if fn := p.shared.logWatcher.Load(); fn != nil {
		(*fn)(p.key)
	}
}

// advanced is the log's callback for a higher high watermark.
func (p *Partition) advanced() {
	p.logChanged()
	p.topic.Notify()
	p.notifyWatcher()
}

// InDirectory runs fn on the partition's directory, which no other task moves or changes meanwhile.
func (p *Partition) InDirectory(fn func(vfs.Dir) error) error {
	p.queue.openMu.Lock()
	defer p.queue.openMu.Unlock()
	if _, _, err := p.opened(); err != nil {
		return err
	}
	dir, err := p.shared.root.OpenDir(p.path())
	if err != nil {
		return err
	}
	defer dir.Close()
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	return fn(dir)
}

// clampCursors durably moves fan-out cursors back to the end of a log that has lost records. It
// must run before the log accepts a commit: once new records reuse those offsets, nothing would
// show that a child is missing them. p.queue.openMu must be held.
func (p *Partition) clampCursors(dir vfs.Dir, log *segment.Log) error {
	sh := p.shared
	end := log.HighWatermark()
	state := sh.meta.State()
	links := state.Children(p.key.Topic)
	if current, _ := state.Topic(p.key.Topic); current.ID != p.info.ID || len(links) == 0 {
		return nil
	}
	lineage := state.Placement(p.key.Topic).Of(p.index).TruncatedIn
	file, err := topicdir.ReadCursors(dir)
	to := end
	if errors.Is(err, topicdir.ErrDamaged) {
		to = log.Oldest() // the damaged file may have held an earlier clamp, so recopy everything
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	lost := file.Incarnation != p.info.ID || file.Partition != p.index
	if lost {
		file = topicdir.Cursors{Incarnation: p.info.ID, Partition: p.index, Lineage: lineage}
	}

	// A link that has no cursor yet starts at the offset at which it was attached, which may need
	// clamping too. That offset applies only if it is from the log's current lineage (the epoch in
	// which the log was last truncated). Fan-out itself corrects positions from another lineage.
	for _, l := range links {
		ofLink := func(c topicdir.Cursor) bool { return c.Epoch == l.Epoch }
		start := l.Start(p.index)
		if start.Lineage == lineage && !slices.ContainsFunc(file.Cursors, ofLink) {
			file.Cursors = append(file.Cursors, topicdir.InitialCursor(l, p.index))
		}
	}

	changed := false
	for i, c := range file.Cursors {
		if c.Next > end {
			file.Cursors[i].Next = to
			changed = true
			sh.emit(event.CursorClamped{Key: p.key, Child: c.Child, From: c.Next, To: to})
		}
	}
	if !changed {
		return nil // write nothing even if the file is lost, so that fan-out reports the loss
	}
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	return file.Write(dir)
}
