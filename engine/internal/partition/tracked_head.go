package partition

import (
	"time"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/env"
	"narad/inflight"
	"narad/segment"
)

// A consume that can choose among several tracked partitions should get the message that has waited
// the longest. It asks each partition for its Head, and compares those with OldestOf.

// Head is the message that a partition would hand out next.
type Head struct {
	Partition *Partition
	Log       *segment.Log
	tracker   *tracker
	entry     ledger.Entry
	fair      bool
	// Since is when the message became due, less expediteLead if an operator has asked to run it.
	// In a fair topic it is when the message's key began to wait for its turn, and neither
	// expediteLead nor the order of sending applies.
	Since env.Instant
}

// sendWindow is how close the Since of two heads must be for their WAL positions to decide which is
// older. Partitions commit concurrently and in batches, so commit times that are this close do not
// show the order in which the messages were sent.
const sendWindow = time.Second

// expediteLead is added to the age of a message that an operator has asked to run. Its due time
// puts it first only within its own partition. To go first in the topic, it must also beat the
// other partitions, whose backlogs can be of any age.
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
		if t := p.queue.tracker; t != nil && !p.queue.deliveryStopped() {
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

// sentBefore reports whether the same WAL accepted both messages, h before other. It reports false
// if either has had a delay or a backoff, or if the topic is fair, because the order of sending is
// then irrelevant.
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
