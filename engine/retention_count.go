package engine

import (
	"cmp"
	"slices"
	"sort"

	"narad/inflight"
	"narad/internal/ledger"
	"narad/internal/private"
	"narad/segment"
)

// CountExpired describes the messages of a local partition that another retention would no longer
// keep. It opens the partition. The count may be too high: it ignores that a segment waits for its
// last record, and the delays of records that the ledger has not reached.
func (e *core) CountExpired(topic string, partition int32, retentionMs int64) (x private.Expired, _ error) {
	if !e.gate.enter() {
		return x, ErrClosed
	}
	defer e.gate.leave()
	t, err := e.topic(topic)
	if err != nil {
		return x, err
	}
	if err := t.checkPartition(partition); err != nil {
		return x, err
	}
	p := t.partitions()[partition]
	log, err := p.open()
	if err != nil {
		return x, err
	}
	cutoff := p.view().Shift.Cutoff(e.retention.clock().Cutoff(retentionMs))
	if x.End, err = firstSince(log, cutoff); err != nil || x.End <= log.Oldest() {
		return x, err
	}
	x.Unacked, err = p.countUnacked(log.Oldest(), x.End, cutoff)
	return x, err
}

// firstSince returns the offset after the records that were committed before cutoff. A corrupt
// record counts as one of those.
func firstSince(log *segment.Log, cutoff int64) (offset int64, err error) {
	oldest := log.Oldest()
	older := sort.Search(int(log.HighWatermark()-oldest), func(i int) bool {
		rec, readErr := log.View(oldest + int64(i))
		if isCorrupt(readErr) || oldest+int64(i) < log.Oldest() {
			return false
		}
		err = cmp.Or(err, readErr)
		return rec.CommittedMs >= cutoff
	})
	return oldest + int64(older), err
}

// countUnacked counts the unsettled offsets in [from, end) of an open partition, except those that
// are scheduled for cutoff or later.
func (p *partition) countUnacked(from, end, cutoff int64) (int64, error) {
	e := p.topic.engine
	var acks inflight.State
	var state ledger.State
	effect, open := p.onTable(func(table *inflight.Table) inflight.Effect {
		acks = table.Snapshot(nil)
		if t := p.queue.tracker; t != nil {
			state = t.ledger.Snapshot(e.env.Now(), e.env.Wall().UnixMilli())
		}
		return 0
	})
	p.act(effect)
	if !open {
		return 0, ErrUnavailable
	}
	dir, err := e.root.OpenDir(p.path())
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	entries, err := state.CountExpired(dir, from, end, cutoff)

	from = min(max(from, acks.Committed+1, state.Mark), end)
	first, _ := slices.BinarySearch(acks.Ahead, from)
	last, _ := slices.BinarySearch(acks.Ahead, end)
	return entries + end - from - int64(last-first), err
}
