package engine

import (
	"narad/engine/dispatch"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
)

// The methods below serve readers that follow a partition without leases, such as fan-out. They
// fail like [core.CommitHere] if the partition is not local.

// WatchLogs sets the callback that runs when a partition log may have new records. fn must not
// block.
func (e *core) WatchLogs(fn func(Key)) { e.shared.WatchLogs(fn) }

// at runs fn on the partition that a names, and keeps the engine open meanwhile.
func (e *core) at(a dispatch.Address, fn func(*partition.Partition) error) error {
	if !e.gate.Enter() {
		return ErrClosed
	}
	defer e.gate.Leave()
	d, err := e.find(a)
	if err != nil {
		return err
	}
	return fn(d.p)
}

// LogAt opens a partition's log for reading. The engine may close it at any time.
func (e *core) LogAt(a dispatch.Address) (log *segment.Log, err error) {
	err = e.at(a, func(p *partition.Partition) (err error) {
		log, err = p.OpenLog()
		return err
	})
	return log, err
}

// PartitionStatus describes a partition. Unlike Describe it always fills in the log's fields,
// opening the log only if they are not cached.
func (e *core) PartitionStatus(a dispatch.Address) (v private.PartitionView, err error) {
	err = e.at(a, func(p *partition.Partition) (err error) {
		v, err = p.Status()
		return err
	})
	return v, err
}

// InDirectory runs fn on a partition's directory, so that the caller can keep its own file there.
// While fn runs, the directory is not moved and no other task changes its entries.
func (e *core) InDirectory(a dispatch.Address, fn func(vfs.Dir) error) error {
	return e.at(a, func(p *partition.Partition) error { return p.InDirectory(fn) })
}

// SaveCursors durably replaces a partition's fan-out cursors. sources has the source that each
// cursor's copies name in their origins, or 0 for a remote child. A replicated partition must be
// led here in the given term.
func (e *core) SaveCursors(
	a dispatch.Address, term uint64, file topicdir.Cursors, sources []uint32,
) error {
	return e.at(a, func(p *partition.Partition) error { return p.SaveCursors(term, file, sources) })
}

// SettleCopied settles the messages of a fanout-only topic that its children have; see
// [partition.Partition.SettleCopied].
func (e *core) SettleCopied(a dispatch.Address, c private.Copied) (next int64, err error) {
	next = c.From
	err = e.at(a, func(p *partition.Partition) (err error) {
		next, err = p.SettleCopied(c)
		return err
	})
	return next, err
}

// Senders reports what this node may still send. It may read spill logs.
func (e *core) Senders() (routing.Senders, error) {
	if !e.gate.Enter() {
		return routing.Senders{}, ErrClosed
	}
	defer e.gate.Leave()
	_, durable := e.wal.Checkpoint()
	report := routing.Senders{
		WAL:     routing.Sender{Source: e.wal.Origin(durable).Source(), Floor: durable, End: e.wal.End()},
		Spilled: e.dispatcher.SpillFloors(),
	}
	// This replica may not know yet which children delete acked messages, so all are reported.
	state := e.meta.State()
	for _, t := range e.allTopics() {
		for _, l := range state.Children(t.info.Name) {
			if l.Remote == nil {
				report.Feeds = partition.AppendFeeds(report.Feeds, t, l)
			}
		}
	}
	return report, nil
}

// OriginalOf returns the original of r, the record at offset. That is r itself unless the partition
// drops r as a duplicate. It may read the log, and fails if that read can be retried.
func (e *core) OriginalOf(log *segment.Log, offset int64, r *segment.Record) (private.Original, error) {
	o, _, err := partition.OriginalOf(log, offset, r)
	return o, err
}

// FindOriginals returns, for each DedupID, the latest message of a local partition that had it and
// was not a repeat. The caller must have just produced messages with these IDs to the partition.
func (e *core) FindOriginals(at dispatch.Address, dedupIDs []string) ([]private.Placed, error) {
	if !e.gate.Enter() {
		return nil, ErrClosed
	}
	defer e.gate.Leave()
	d, err := e.find(at)
	if err != nil {
		return nil, err
	}
	return d.p.FindOriginals(dedupIDs)
}
