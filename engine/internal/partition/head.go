package partition

import (
	"time"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/env"
	"narad/inflight"
	"narad/segment"
)

// Head is the message that a partition would hand out next.
type Head struct {
	Partition *Partition
	Log       *segment.Log
	tracker   *tracker
	entry     ledger.Entry
	fair      bool
	// Since is when it became due, less any expediteLead. In a fair topic it is when its key began
	// to wait for its turn, and nothing else counts.
	Since env.Instant
}

// sendWindow is how far apart the commits of two messages may be for their WAL to decide which is
// older. Partitions commit in batches, concurrently, so commit times do not show the order sent.
const sendWindow = time.Second

// expediteLead is how much older a message counts once an operator has asked to run it. Its due
// time puts it first only in its own partition, and others may have a backlog of any age.
const expediteLead = 10 * 365 * 24 * time.Hour

// Head opens the partition and refills its ledger as a take would, and returns its head. It finds
// none in a partition that cannot be read.
func (p *Partition) Head(via event.Handout) (h Head, found bool) {
	log, err := p.Open()
	for refills := maxRefills; err == nil; {
		var needsRefill bool
		h, found, needsRefill = p.headInMemory(log)
		if !needsRefill || refills == 0 {
			return h, found
		}
		refills, err = p.refillFor(via, refills)
	}
	_ = p.NoteOutcome(err) // records a refusal, so that later takes do not all try again
	return Head{}, false
}

// headInMemory returns the head among the entries that the ledger has, and whether a refill could
// bring an older one.
func (p *Partition) headInMemory(log *segment.Log) (h Head, found, needsRefill bool) {
	hw, now := log.HighWatermark(), p.shared.env.Now()
	effect, _ := p.onTable(func(*inflight.Table) inflight.Effect {
		if p.halted() {
			return 0
		}
		expired := p.sweepLocked(now)
		if t := p.queue.tracker; t != nil && !p.queue.deliveryPaused() {
			_, needsRefill = t.ledger.NextRefill(hw, false)
			h = Head{Partition: p, Log: log, tracker: t, Since: now.Add(-t.ledger.Overdue())}
			h.entry, found = t.ledger.Next()
			h.fair = t.ledger.IsFair()
			if found && !h.fair && t.ledger.IsExpedited(h.entry) {
				h.Since = h.Since.Add(-expediteLead)
			}
		}
		return expired
	})
	p.act(effect)
	return h, found, needsRefill
}

// OldestOf returns the index of the head that should go out first.
func OldestOf(heads []Head) int {
	first := 0
	for i := range heads {
		if heads[i].Since < heads[first].Since {
			first = i
		}
	}
	until := heads[first].Since.Add(sendWindow)
	for i := range heads {
		if i != first && heads[i].Since <= until && heads[i].sentBefore(&heads[first]) {
			first = i
		}
	}
	return first
}

// sentBefore reports whether one WAL accepted h before other, and neither has waited for anything
// but a consumer since.
func (h *Head) sentBefore(other *Head) bool {
	if h.fair || !h.entry.DueOnArrival() || !other.entry.DueOnArrival() {
		return false
	}
	a, b := h.origin(), other.origin()
	return !a.IsZero() && !b.IsZero() && a.Source() == b.Source() && a.Seq < b.Seq
}

// headOrigin caches the origin of a partition's head, which many takes may compare.
type headOrigin struct {
	offset int64
	origin segment.Origin
}

// origin returns the origin of h's record, or zero if that cannot be read.
func (h *Head) origin() segment.Origin {
	cache, offset := &h.tracker.headOrigin, h.entry.Offset
	if c := cache.Load(); c != nil && c.offset == offset {
		return c.origin
	}
	rec, _ := h.Log.View(offset) // the take meets the same error, and handles it
	cache.Store(&headOrigin{offset, rec.Origin})
	return rec.Origin
}

// Offset returns the offset of the message.
func (h *Head) Offset() int64 { return h.entry.Offset }
