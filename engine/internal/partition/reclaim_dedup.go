package partition

import (
	"cmp"
	"time"

	"narad/engine/waitqueue"
	"narad/env"
	"narad/internal/metastore"
	"narad/segment"
)

// A duplicate is dropped only if its original can be read. The original is read three times: when
// the repeat is committed, when the intake examines it, and when it is copied to a child. A segment
// with idempotent records must therefore stay until no repeat of them can still be on its way
// (RCL-05). That is certain in either of two cases:
//
//   - DedupRecords later records are settled and copied too, so that a new repeat would be too far
//     from its original to count.
//   - The records' deduplication window has ended, and a flush has then seen all earlier messages
//     through.

// flush establishes that no repeat of the records below an offset is left anywhere. It writes
// nothing, and only waits: first for those records' deduplication window to end, and then for all
// messages that were accepted by that time to leave every WAL, to leave the parent topic if there
// is one, and to pass through this partition. Each stage starts with a later survey than the one
// that ended the previous stage. The reports in one survey are not simultaneous, so it could miss a
// message that moved on between two of them.
//
// The window is measured on the monotonic clock, and so starts again after a restart. Commit times
// cannot be used, because a wall clock that was once ahead leaves them in the future.
type flush struct {
	below int64
	began env.Instant
	stage flushStage
	goals map[uint32]uint64 // by source: the sender's end when this stage first saw it
	end   int64             // the high watermark when flushLog began

	records int64 // the highest DedupRecords since it began
}

type flushStage int

const (
	flushWindow flushStage = iota
	flushWALs
	flushParent
	flushLog
)

// idempotentRecord describes the last idempotent record of a segment.
type idempotentRecord struct {
	segmentEnd int64
	found      bool
	offset     int64
	records    int64 // the DedupRecords that it was accepted under
}

// dedupReach returns the largest window and record limit that a message could carry which is
// accepted now, by the topic itself or by its parent.
func dedupReach(s *metastore.State, name string) (windowMs, records int64) {
	t, _ := s.Topic(name)
	own := DedupOf(&t, waitqueue.Any)
	parent, isChild := s.Topic(s.Parent(name))
	if !isChild || !parent.Tracked { // a plain parent takes no IDs
		return own.WindowMs, own.Records
	}
	// In the child, the records of all the parent's partitions may come between an original and its
	// repeat.
	copied := DedupOf(&parent, waitqueue.Any)
	copies := max(copied.Records*int64(parent.Partitions), metastore.DefaultDedupRecords)
	return max(own.WindowMs, copied.WindowMs), max(own.Records, min(copies, metastore.MaxDedupRecords))
}

// onlyReclaimedSince reports whether only the reclaimer, and not retention, can have removed
// records that were sent after sinceMs. Such a removal cannot let a duplicate through, because the
// reclaimer keeps every original that a repeat may need.
func (p *Partition) onlyReclaimedSince(sinceMs int64) bool {
	t := p.topic.Settings()
	ageMs := p.shared.env.Wall().UnixMilli() - sinceMs
	return t.DeleteAcked && (t.RetentionMs == 0 || ageMs < t.RetentionMs)
}

// dedupNeeds reports whether a repeat may still need a record of the segment. Everything below
// limit is durably settled and copied. If the segment is needed, it starts a flush, unless one is
// running.
func (r *reclaimState) dedupNeeds(p *Partition, s survey, span segment.Span, limit int64) (bool, error) {
	last, err := r.lastIdempotent(p, span)
	if err != nil || !last.found || last.offset < r.flushed {
		return false, err
	}
	_, records := dedupReach(s.state, p.key.Topic)
	if limit-last.offset > max(records, r.records, last.records) {
		return false, nil
	}

	switch {
	case r.flush != nil:
	case r.inherited:
		r.flush = &flush{below: r.flushed, records: records, stage: flushWALs}
	default:
		r.flush = &flush{below: r.log.HighWatermark(), records: records}
		r.flush.began = p.shared.env.Now() // after those records were accepted
	}
	return true, nil
}

// lastIdempotent searches a segment backwards, and remembers the result for the next round.
func (r *reclaimState) lastIdempotent(p *Partition, span segment.Span) (idempotentRecord, error) {
	if r.last.segmentEnd == span.End {
		return r.last, nil
	}
	p.queue.mu.Lock()
	noneSinceOpen := p.log == r.log && p.dedup.Load() == nil
	p.queue.mu.Unlock()
	end := span.End
	if noneSinceOpen {
		end = min(end, r.openedAt)
	}

	last := idempotentRecord{segmentEnd: span.End}
	for offset := end - 1; offset >= span.Base && p.tracked(); offset-- {
		if p.shared.gate.IsClosed() {
			return last, segment.ErrClosed
		}
		rec, err := r.log.View(offset)
		if limitOfRead(err) != "" {
			continue // an unreadable original suppresses nothing
		}
		if err != nil {
			return last, err
		}
		if isIdempotent(rec) {
			last.found, last.offset = true, offset
			last.records = p.dedupLimits(&rec).Records
			break
		}
	}
	r.last = last
	return last, nil
}

// noteLimits updates r with the current deduplication limits. A message keeps the limits under
// which it was accepted. So a raised limit applies at once, but a lowered one only after a flush
// has seen the earlier messages through.
func (r *reclaimState) noteLimits(s *metastore.State, topic string) {
	windowMs, records := dedupReach(s, topic)
	if windowMs > r.windowMs { // a longer window covers all the originals that are still here
		r.flush, r.flushed = nil, 0
	}
	r.windowMs = windowMs
	if r.records == 0 {
		// The limit may have been higher before this restart or move, so assume the maximum.
		// Repeats that were accepted under such a limit are already on their way, so the flush that
		// sees them through need not wait for a window first.
		r.records = metastore.MaxDedupRecords
		r.inherited = true
	}
	r.records = max(r.records, records)
	if f := r.flush; f != nil {
		f.records = max(f.records, records)
	}
}

// advanceFlush takes the flush, if there is one, at most one stage further.
func (r *reclaimState) advanceFlush(topic string, s survey, limit int64) {
	r.noteLimits(s.state, topic)
	if f := r.flush; f != nil && f.advance(topic, s, r.windowMs, r.log, limit) {
		r.flushed, r.records, r.flush = f.below, f.records, nil
		r.inherited = false
	}
}

// advance takes f at most one stage further, and reports whether it has ended. The records below
// limit will not be compared with their originals again.
func (f *flush) advance(topic string, s survey, windowMs int64, log *segment.Log, limit int64) bool {
	switch f.stage {
	case flushWindow:
		// A schedule repeats the message of an open claim with its first time, however late.
		repeats := s.state.Runs(cmp.Or(s.state.Parent(topic), topic)).Claim.IsOpen()
		if s.began.Sub(f.began) > time.Duration(windowMs)*time.Millisecond && !repeats {
			f.stage = flushWALs
		}
	case flushWALs:
		// A spilled repeat may be waiting for the topic itself or for its parent.
		parent := cmp.Or(s.state.Parent(topic), topic)
		if f.passed(append(s.wals(topic), s.wals(parent)...)) {
			f.stage, f.goals = flushParent, nil
		}
	case flushParent:
		if feeds, complete := s.feeds(topic); f.passed(feeds) && complete {
			f.stage, f.end = flushLog, log.HighWatermark()
		}
	case flushLog:
		return limit >= f.end
	}
	return false
}

// passed reports whether all senders have reached their goals.
func (f *flush) passed(senders []sender) bool {
	if f.goals == nil {
		f.goals = map[uint32]uint64{}
	}
	all := true
	for _, s := range senders {
		if _, seen := f.goals[s.Source]; !seen {
			f.goals[s.Source] = s.End
		}
		all = all && s.Passed(f.goals[s.Source])
	}
	return all
}
