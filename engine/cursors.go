package engine

import (
	"errors"
	"io/fs"
	"slices"

	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/topicdir"
	"narad/segment"
)

// clampCursors durably moves the cursors of children back to the end of a log that has lost
// records. It runs before the log takes a commit, because once new records have reused the offsets,
// nothing shows that a child lacks them. It needs p.queue.fence.
func (p *partition) clampCursors(dir vfs.Dir, log *segment.Log) error {
	e, end := p.topic.engine, log.HighWatermark()
	state := e.meta.State()
	links := state.Children(p.key.Topic)
	if now, _ := state.Topic(p.key.Topic); now.ID != p.topic.info.ID || len(links) == 0 {
		return nil
	}
	var lineage uint64
	if all := state.Assignments(p.key.Topic); int(p.index) < len(all) {
		lineage = all[p.index].Lineage
	}
	file, err := topicdir.ReadCursors(dir)
	to := end
	if errors.Is(err, topicdir.ErrDamaged) {
		to = log.Oldest() // the file may have recorded an earlier clamp
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if file.Incarnation != p.topic.info.ID || file.Partition != p.index {
		file = topicdir.Cursors{Incarnation: p.topic.info.ID, Partition: p.index, Lineage: lineage}
	}
	// A link without a cursor is at its attach point. Fan-out corrects one from another lineage.
	for _, l := range links {
		ofLink := func(c topicdir.Cursor) bool { return c.Epoch == l.Epoch }
		start := l.Start(p.index)
		if start.Lineage == lineage && !slices.ContainsFunc(file.Cursors, ofLink) {
			file.Cursors = append(file.Cursors, topicdir.InitialCursor(l, p.index))
		}
	}
	for i, c := range file.Cursors {
		if c.Next > end {
			file.Cursors[i].Next, p.rewriteCursors = to, true
			e.emit(event.CursorClamped{Key: p.key, Child: c.Child, From: c.Next, To: to})
		}
	}
	if !p.rewriteCursors {
		return nil
	}
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	err = file.Write(dir)
	p.rewriteCursors = err != nil
	return err
}
