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

// CountExpired opens the partition, and describes the messages that would expire at the age of
// retentionMs: those that are older, and the open ones that are due only after they reach it.
func (p *Partition) CountExpired(r *Retention, retentionMs int64) (x private.Expired, _ error) {
	log, err := p.Open()
	if err != nil {
		return x, err
	}
	clock, shift := r.Clock(), p.View().Shift
	// A cutoff does not advance evenly: it leaps when it passes a jump of the clock, or a downtime.
	cutoffIn := func(ms int64) int64 { return shift.Cutoff(clock.Cutoff(retentionMs - ms)) }
	if x.End, err = firstSince(log, cutoffIn(0)); err != nil {
		return x, err
	}
	x.Unacked, err = p.countUnacked(log, x.End, retentionMs, cutoffIn)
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

// countUnacked counts the unsettled offsets of an open partition that are below end, or would
// expire before they are due. cutoffIn gives the commit time of a record that expires in ms.
func (p *Partition) countUnacked(
	log *segment.Log, end, retentionMs int64, cutoffIn func(ms int64) int64,
) (int64, error) {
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

	var entries int64
	times := commitTimes{log: log, sampled: map[int64]int64{}}
	for e, err := range state.All(dir) {
		if err != nil {
			return 0, err
		}
		waitMs := e.DueMs - state.ClockMs
		expires := e.Offset < end || (waitMs > 0 && times.atMost(e.Offset) < cutoffIn(waitMs))
		if expires && e.Offset >= log.Oldest() {
			entries++
		}
	}

	unread := max(log.Oldest(), acks.Committed+1, state.Mark)
	if p.tracked() {
		late, err := countDelayed(log, max(unread, end), retentionMs)
		if err != nil {
			return 0, err
		}
		entries += late
	}

	from := min(unread, end)
	first, _ := slices.BinarySearch(acks.Ahead, from)
	last, _ := slices.BinarySearch(acks.Ahead, end)
	return entries + end - from - int64(last-first), nil
}

// countDelayed counts the records from an offset on that have a delay of at least delayMs. It is
// for those that the intake has not reached, whose delays are known only to the log.
func countDelayed(log *segment.Log, from, delayMs int64) (n int64, _ error) {
	for offset, hw := from, log.HighWatermark(); offset < hw; offset++ {
		rec, found, err := viewDeliverable(log, offset)
		if err != nil {
			return 0, err
		}
		if found && rec.Fields.DelayMs() >= delayMs {
			n++
		}
	}
	return n, nil
}

// commitTimes estimates the commit times of many records from a few reads.
type commitTimes struct {
	log     *segment.Log
	sampled map[int64]int64 // by offset
}

// atMost returns a commit time that is no later than that of the record at offset.
func (c commitTimes) atMost(offset int64) (ms int64) {
	const samples = 1024
	oldest := c.log.Oldest()
	offset -= (offset - oldest) % ((c.log.HighWatermark()-oldest)/samples + 1)
	ms, found := c.sampled[offset]
	if !found {
		rec, _ := c.log.View(offset) // an unreadable record counts as old
		ms = rec.CommittedMs
		c.sampled[offset] = ms
	}
	return ms
}
