package partition

import (
	"math"

	"narad/engine/event"
	"narad/internal/metastore"
	"narad/segment"
)

// A tracked topic keeps its jobs, unless it is set to expire them (RTY-03). Retention then removes
// an expired segment only once its messages are settled, and every child has them.
//
// Segments are removed from the start of the log, so one open message keeps all later ones. The
// retention task therefore notes how far the kept segments have expired, and the reclaimer compacts
// them: only the payloads of open messages stay (compact.go).

// keptSegments describes the expired segments that a log still has.
type keptSegments struct {
	below       int64 // their end
	retentionMs int64 // the retention that they have outlived
	// nextMs is the commit time that a cutoff must pass before another segment expires. It is
	// unknownExpiry if more than the topic's own consumers can release the segments.
	nextMs int64
}

// keepsJobs reports whether retention spares the partition's open messages. A message of a tracked
// topic can arrive before the settings that made the topic tracked.
func (p *Partition) keepsJobs() bool {
	t := p.topic.Settings()
	return !t.Expires() || (!t.Tracked && p.tracked())
}

// HasKeptSegments reports whether the reclaimer may have expired segments to compact. It does not
// block.
func (p *Partition) HasKeptSegments() bool { return p.kept.Load() != nil }

// retainUnneeded removes the expired segments that nothing needs, and notes the others.
func (p *Partition) retainUnneeded(log *segment.Log, h horizon) (segment.Retained, error) {
	isKept := false
	r, err := log.RetainUnless(h.cutoff, func(end int64) (bool, error) {
		isKept = p.keepsJobs() && p.neededFrom() < end
		return isKept, nil
	})
	if err == nil && isKept {
		return r, p.noteKept(log, h)
	}
	p.kept.Store(nil)
	return r, err
}

// neededFrom returns the lowest offset that a consumer or a child may still need.
func (p *Partition) neededFrom() int64 {
	settled := p.durablySettled()
	if v := p.View(); !p.hasAnyTable() && v.ConsumerKnown {
		settled = v.Committed + 1 // as in the files
	}
	return min(settled, p.durablyCopied(p.shared.meta.State()))
}

func (p *Partition) hasAnyTable() bool {
	_, table, _ := p.opened()
	return table != nil
}

// noteKept publishes how far an open log has expired.
func (p *Partition) noteKept(log *segment.Log, h horizon) error {
	below, nextMs, err := log.Expired(h.cutoff)
	if err != nil || below <= log.Oldest() {
		p.kept.Store(nil)
		return err
	}
	if !p.dependsOnlyOnAcks() {
		nextMs = unknownExpiry
	}
	p.kept.Store(&keptSegments{below: below, retentionMs: h.retentionMs, nextMs: nextMs})
	return nil
}

// dependsOnlyOnAcks reports whether nothing but an ack can release a kept segment.
func (p *Partition) dependsOnlyOnAcks() bool {
	return p.keepsJobs() && len(p.shared.meta.State().Children(p.key.Topic)) == 0
}

// staysKept reports whether opening a closed log would only find the same segments kept again. A
// topic of dead letters can be in that state for years.
func (p *Partition) staysKept(h horizon) bool {
	k := p.kept.Load()
	unused := p.expiry.Load() != unknownExpiry // opening the log resets it
	return k != nil && unused && h.retentionMs == k.retentionMs && h.cutoff <= k.nextMs &&
		p.dependsOnlyOnAcks()
}

// noteKeptOnFollower is noteKept for a partition that this node does not serve. A follower removes
// only what its leader has removed, but it compacts its own files.
func (p *Partition) noteKeptOnFollower(h horizon, cold bool) {
	r := p.replica
	if r == nil || !r.held.Load() || !p.keepsJobs() || p.topic.Settings().DeleteAcked {
		p.kept.Store(nil)
		return
	}
	// Give the leader time to remove the segments, which is cheaper than compacting them.
	h.cutoff = h.earlierBy(3 * p.shared.opts.RetentionInterval.Milliseconds())
	var log *segment.Log
	err := r.locked(func() error {
		if !p.View().Open {
			if !cold {
				return nil
			}
			if next, known, err := p.peek(); err != nil || (known && h.cutoff <= next) {
				return nil
			}
		}
		opened, s, err := r.open()
		if err == nil {
			r.followOwnClock(s)
			log, h.cutoff = opened, h.earlierBy(s.clocks.SlowestMs) // a leader's clock was behind
		}
		return err
	})
	if err != nil || log == nil {
		return // the group reports a replica that cannot be opened
	}
	if err := p.noteKept(log, h); IsRefusal(err) {
		p.shared.emit(event.RetentionFailed{Key: p.key, Err: err})
		r.dropIfFailed(log)
	}
}

// earlierBy returns a cutoff that is ms earlier, unless nothing is that old already.
func (h horizon) earlierBy(ms int64) int64 {
	if h.cutoff == math.MinInt64 {
		return h.cutoff
	}
	return h.cutoff - ms
}

// compactableBelow returns the offset below which a topic with these settings gives up the payloads
// of its settled messages.
func (p *Partition) compactableBelow(t *metastore.Topic) int64 {
	if t.DeleteAcked {
		return math.MaxInt64
	}
	k := p.kept.Load()
	if k == nil || t.RetentionMs == 0 || t.RetentionMs > k.retentionMs {
		return 0
	}
	return k.below
}
