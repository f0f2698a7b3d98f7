package partition

import (
	"cmp"
	"slices"
	"sort"

	"narad/engine/ledger"
	"narad/engine/private"
	"narad/inflight"
	"narad/segment"
)

// CountExpired opens the partition, and describes the messages that are older than retentionMs.
func (p *Partition) CountExpired(r *Retention, retentionMs int64) (x private.Expired, _ error) {
	log, err := p.Open()
	if err != nil {
		return x, err
	}
	cutoff := p.View().Shift.Cutoff(r.Clock().Cutoff(retentionMs))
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
func (p *Partition) countUnacked(from, end, cutoff int64) (int64, error) {
	sh := p.shared
	var acks inflight.State
	var state ledger.State
	effect, open := p.onTable(func(table *inflight.Table) inflight.Effect {
		acks = table.Snapshot(nil)
		if t := p.queue.tracker; t != nil {
			state = t.ledger.Snapshot(sh.env.Now(), sh.env.Wall().UnixMilli())
		}
		return 0
	})
	p.act(effect)
	if !open {
		return 0, private.ErrUnavailable
	}
	dir, err := sh.root.OpenDir(p.path())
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
