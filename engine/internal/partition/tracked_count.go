package partition

import (
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/segment"
)

// Count opens the partition and counts its open messages.
func (p *Partition) Count() (c private.Counts, err error) {
	log, t, err := p.openTracker()
	if err != nil {
		return c, err
	}
	var mark, hw, heldDelayed int64
	t.onLedger(func(l *ledger.Ledger) {
		mark, hw, heldDelayed = l.Mark(), log.HighWatermark(), l.HeldDelayed()
		s, hidden := l.Stats(hw), l.Hidden()
		c.Visible = s.Waiting
		c.NotVisible = int64(p.queue.table.Leases()) + hidden + s.Dying
		c.Delayed = s.Delayed - hidden
	})
	delayed, repeats := t.countUnread(log, mark, hw)
	c.Visible = max(c.Visible-repeats, 0)
	delayed = min(heldDelayed+delayed, c.Visible)
	c.Visible -= delayed
	c.Delayed += delayed
	return c, nil
}

// A count examines at most this much of the records that the intake has not reached.
const (
	maxCountedRecords = 4096
	maxCountedBytes   = 4 << 20
)

// countedTail is what earlier counts have found among the newest records. Autoscalers ask again and
// again for the counts of a backlog, and each record is read for only one of them. It is immutable.
type countedTail struct {
	end     int64          // the records from here on have not been examined
	notable []unreadRecord // newest first
}

// unreadRecord is a record that has a delay, or is a repeat that a FIFO queue will drop.
type unreadRecord struct {
	offset, committedMs, delayMs int64
	repeat                       bool
}

// countUnread returns how many of the records in [from, end) are not due, and how many are repeats.
// It covers only the newest, which are the likeliest to be delayed.
func (t *tracker) countUnread(log *segment.Log, from, end int64) (delayed, repeats int64) {
	p := t.p
	p.queue.mu.Lock()
	shift, tail := p.shift, t.counted
	p.queue.mu.Unlock()

	from = max(from, end-maxCountedRecords)
	notable, err := p.findNotable(log, max(from, tail.end), end)
	for _, r := range tail.notable {
		if from <= r.offset && r.offset < end {
			notable = append(notable, r)
		}
	}
	if err == nil && end >= tail.end {
		p.queue.mu.Lock()
		t.counted = countedTail{end, notable}
		p.queue.mu.Unlock()
	}

	wallMs := p.shared.env.Wall().UnixMilli()
	for _, r := range notable {
		if r.repeat {
			repeats++
		} else if shift.Local(r.committedMs)+r.delayMs > wallMs {
			delayed++
		}
	}
	return delayed, repeats
}

// findNotable reads the records in [from, end), newest first, until maxCountedBytes or an error.
func (p *Partition) findNotable(log *segment.Log, from, end int64) (found []unreadRecord, _ error) {
	for offset, bytes := end-1, 0; offset >= from && bytes < maxCountedBytes; offset-- {
		rec, err := log.View(offset)
		if err != nil {
			return found, err
		}
		bytes += rec.Size()
		distance, _ := rec.Fields.Verdict()
		r := unreadRecord{offset, rec.CommittedMs, rec.Fields.DelayMs(), distance > 0 && p.info.Ordered}
		if r.repeat || r.delayMs > 0 {
			found = append(found, r)
		}
	}
	return found, nil
}
