package ledger

import (
	"math"
	"slices"
	"time"
)

// Stats counts a partition's open messages, except for the leased ones.
type Stats struct {
	// Waiting counts the due messages, those that are held behind another of their key, and all
	// records that the intake has not reached.
	Waiting  int64
	Delayed  int64 // waiting for a delay or a backoff to end
	Retrying int64 // those of Delayed that have failed before
	Dying    int64
	Runs     int
	// OverdueMs is how long the first waiting message has been due, or 0 if there is none.
	OverdueMs int64
}

// Stats returns the counts for a log with the given high watermark. A run that is partly due is
// split between Waiting and Delayed as if its due times were evenly spread.
func (l *Ledger) Stats(hw int64) Stats {
	s := Stats{
		Waiting:  int64(len(l.ready)+l.lines.due+l.held()) + max(hw-l.mark, 0),
		Delayed:  int64(len(l.delayed)),
		Retrying: l.tally.failed,
		Dying:    int64(len(l.dying)),
		Runs:     len(l.runs),
	}
	// Inherited acks at or above the mark are settled, although the intake has not reached them.
	passed, _ := slices.BinarySearch(l.inherited, l.mark)
	s.Waiting = max(s.Waiting-int64(len(l.inherited)-passed), 0)
	s.OverdueMs = max(l.scheduler.longestOverdueMs(), l.backlogOverdueMs())

	count := func(n, failed, firstMs, lastMs int64) {
		share := float64(l.nowMs-firstMs+1) / float64(lastMs-firstMs+1)
		due := int64(math.Ceil(float64(n) * min(max(share, 0), 1)))
		s.Waiting += due
		s.Delayed += n - due
		s.Retrying += failed * (n - due) / max(n, 1)
	}
	for _, r := range l.runs {
		count(r.Count-r.Cursor, r.failed, r.NextMs, r.LastMs)
	}
	if l.spill != nil && len(l.spill.Entries) > 0 {
		entries := l.spill.Entries
		var failed int64
		for _, e := range entries {
			failed += e.failed()
		}
		count(int64(len(entries)), failed, entries[0].DueMs, entries[len(entries)-1].DueMs)
	}
	return s
}

// CountBelow returns the number of open messages below an offset. It leaves out those in a run that
// also spans later offsets. If there are any, it takes time linear in the entries.
func (l *Ledger) CountBelow(end int64) (n int64) {
	if l.Frontier()+1 >= end {
		return 0
	}
	for e := range l.Entries(0) {
		if e.Offset < end {
			n++
		}
	}
	for _, r := range l.runs {
		if r.High <= end {
			n += r.Count - r.Cursor
		}
	}
	if end > l.mark { // all unread records, but for those that are inherited as settled
		first, _ := slices.BinarySearch(l.inherited, l.mark)
		last, _ := slices.BinarySearch(l.inherited, end)
		n += end - l.mark - int64(last-first)
	}
	return n
}

// Startable returns how many waiting messages their keys would let start at once: in an ordered
// ledger the first of each key, and in a fair one as many as each key's limits allow. A key's rate
// counts for a second. The keys of unread records are not known, so those count as one message, and
// only if there is no other; a consumer that asks for it makes the intake read on. hw is the log's
// high watermark. It takes time linear in the number of lines.
func (l *Ledger) Startable(hw int64) int64 {
	n := int64(len(l.ready))
	for _, ln := range l.lines.byKey { // order-free: a sum
		allowed := l.lines.places(ln)
		if rate := l.lines.rateOf(ln); rate.IsSet() {
			perSecond := int(time.Second.Round(rate.Interval) / rate.Interval)
			allowed = min(allowed, max(ln.pacer.Tokens(rate, l.lines.now), perSecond))
		}
		n += min(int64(len(ln.due))+ln.inRuns, int64(allowed))
	}
	if n == 0 && l.scheduler.hasUnread(hw) && l.AtLimit(hw) == "" {
		return 1
	}
	return n
}
