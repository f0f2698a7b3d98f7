package engine

import (
	"slices"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/ledger"
	"narad/segment"
)

// A ledger orders the messages of one partition by due time. A tracked topic merges its partitions:
// each take goes to the one whose next message has been due the longest (RTY-15).

// head is the message that a partition would hand out next.
type head struct {
	p       *partition
	log     *segment.Log
	tracker *tracker
	entry   ledger.Entry
	since   env.Instant // when it became due
}

// sendWindow is how far apart the commits of two messages may be for their WAL to decide which is
// older. Partitions commit in batches, concurrently, so commit times do not show the order sent.
const sendWindow = time.Second

// passByAge is like pass, but visit must take at most one message. It is called for the partition
// with the oldest message until it reports done, or no partition has another.
//
// passByAge does nothing for a plain topic or a pinned request, and reports no errors. A caller
// that has got no message goes on to make an ordinary pass, which does.
func (t *topic) passByAge(pinned int32, via event.Handout, visit visitor) {
	if pinned != AnyPartition || len(t.partitions()) == 1 || !t.settings.Load().Tracked {
		return
	}
	var space [manyPartitions]head
	heads := t.appendHeads(space[:0], via)
	var refused refusals
	for len(heads) > 0 {
		i := oldestOf(heads)
		h := heads[i]
		done, err := t.visitOne(h.p, h.log, &refused, visit)
		if done && err == nil {
			return
		}
		if err == nil && h.p.refusedNow() == nil {
			// A head that has stayed is withheld, as by the cap on leases.
			if next, found := h.p.head(via); found && next.entry.Offset != h.entry.Offset {
				heads[i] = next
				continue
			}
		}
		heads = slices.Delete(heads, i, i+1)
	}
}

// appendHeads appends the head of each local partition that has one.
func (t *topic) appendHeads(heads []head, via event.Handout) []head {
	for _, p := range t.partitions() {
		if !p.here() || p.refusedNow() != nil {
			continue
		}
		if h, found := p.head(via); found {
			heads = append(heads, h)
		}
	}
	return heads
}

// head opens the partition and refills its ledger as a take would, and returns its head. It finds
// none in a partition that cannot be read.
func (p *partition) head(via event.Handout) (h head, found bool) {
	log, err := p.open()
	for refills := maxRefills; err == nil; {
		var needsRefill bool
		h, found, needsRefill = p.headInMemory(log)
		if !needsRefill || refills == 0 {
			return h, found
		}
		refills, err = p.refillFor(via, refills)
	}
	_ = p.noteOutcome(err) // records a refusal, so that later takes do not all try again
	return head{}, false
}

// headInMemory returns the head among the entries that the ledger has, and whether a refill could
// bring an older one.
func (p *partition) headInMemory(log *segment.Log) (h head, found, needsRefill bool) {
	hw, now := log.HighWatermark(), p.topic.engine.env.Now()
	effect, _ := p.onTable(func(*inflight.Table) inflight.Effect {
		if p.halted() {
			return 0
		}
		expired := p.sweepLocked(now)
		if t := p.queue.tracker; t != nil && !p.queue.deliveryPaused() {
			_, needsRefill = t.ledger.NextRefill(hw, false)
			h = head{p: p, log: log, tracker: t, since: now.Add(-t.ledger.Overdue())}
			h.entry, found = t.ledger.Next()
		}
		return expired
	})
	p.act(effect)
	return h, found, needsRefill
}

// oldestOf returns the index of the head that should go out first.
func oldestOf(heads []head) int {
	first := 0
	for i := range heads {
		if heads[i].since < heads[first].since {
			first = i
		}
	}
	until := heads[first].since.Add(sendWindow)
	for i := range heads {
		if i != first && heads[i].since <= until && heads[i].sentBefore(&heads[first]) {
			first = i
		}
	}
	return first
}

// sentBefore reports whether one WAL accepted h before other, and neither has waited for anything
// but a consumer since.
func (h *head) sentBefore(other *head) bool {
	if !h.entry.DueOnArrival() || !other.entry.DueOnArrival() {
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
func (h *head) origin() segment.Origin {
	cache, offset := &h.tracker.headOrigin, h.entry.Offset
	if c := cache.Load(); c != nil && c.offset == offset {
		return c.origin
	}
	rec, _ := h.log.View(offset) // the take meets the same error, and handles it
	cache.Store(&headOrigin{offset, rec.Origin})
	return rec.Origin
}

// Overdue reports whether this node has a message of the topic for a consumer. For a tracked topic
// it also returns how long the oldest one has been due.
func (e *core) Overdue(topic string) (waited time.Duration, available bool) {
	if !e.gate.enter() {
		return 0, false
	}
	defer e.gate.leave()
	t, err := e.topic(topic)
	if err != nil {
		return 0, false
	}
	if !t.settings.Load().Tracked {
		return 0, t.Available() > 0
	}
	var space [manyPartitions]head
	for _, h := range t.appendHeads(space[:0], event.HandoutScan) {
		if h.p.available() > 0 {
			waited, available = max(waited, e.env.Now().Sub(h.since)), true
		}
	}
	return waited, available
}
