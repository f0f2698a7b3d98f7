package partition

import (
	"sync"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/env"
)

// The deduplication tables of a node share one budget of memory.

// limit keeps the table within its share of [Options.DedupEntries]. It requires t.mu.
func (t *dedupTable) limit() {
	limit := t.p.shared.trackers.dedupLimit.Load()
	t.originals.Limit(int(limit))
	t.setSize(t.originals.Size())
	if t.originals.AtLimit() && limit < t.horizon {
		t.p.reportDedupLimit(event.LimitMemory, limit)
	}
}

// setSize publishes the table's size for shareDedup.
func (t *dedupTable) setSize(n int) {
	if t.size.Swap(int64(n)) != int64(n) {
		t.p.shared.trackers.dedupResized.Store(true)
		t.p.queue.rouse() // the timer may be asleep
	}
}

// shareDedup divides [Options.DedupEntries] among the deduplication tables, and shrinks those that
// are too large. One that is in use shrinks at the end of its commit.
func (s *trackers) shareDedup() {
	var tables []*dedupTable
	var sizes []int
	add := func(p *Partition) {
		if table := p.dedup.Load(); table != nil {
			tables = append(tables, table)
			sizes = append(sizes, int(table.size.Load()))
		}
	}
	for _, t := range s.all() {
		add(t.p)
	}
	for t := range s.shared.host.Topics() {
		for _, p := range t.Partitions() {
			if p.replica != nil && !p.Here() { // a follower has a table but no ledger
				add(p)
			}
		}
	}
	limit := int64(ledger.DedupLimit(sizes, s.shared.opts.DedupEntries))
	s.dedupLimit.Store(limit)
	for _, t := range tables {
		switch {
		case t.size.Load() <= limit:
		case t.mu.TryLock():
			t.limit()
			t.mu.Unlock()
		default:
			s.dedupResized.Store(true) // look again in the next round
		}
	}
}

// dedupReports rate-limits a partition's [event.DedupLimited].
type dedupReports struct {
	mu         sync.Mutex
	quietUntil map[event.DedupLimit]env.Instant
}

// reportDedupLimit reports that a limit may have let a duplicate through, at most once per
// dedupReportInterval for each limit.
func (p *Partition) reportDedupLimit(limit event.DedupLimit, records int64) {
	sh, r := p.shared, &p.dedupReports
	now := sh.env.Now()
	r.mu.Lock()
	until, reported := r.quietUntil[limit]
	due := !reported || now >= until
	if due {
		if r.quietUntil == nil {
			r.quietUntil = map[event.DedupLimit]env.Instant{}
		}
		r.quietUntil[limit] = now.Add(dedupReportInterval)
	}
	r.mu.Unlock()
	if due {
		sh.emit(event.DedupLimited{Key: p.key, Limit: limit, Records: records})
	}
}
