package engine

import (
	"slices"
	"sync"

	"narad/segment"
)

// A delay counts from the 202 (RTY-05), but a partition counts it from the commit, and the two may
// be on different machines. The accepting node therefore notes the time in its WAL record, and
// commits the message with what is left of the delay. It compares only readings of its own clock.

// responseMs is how long the response to a produce may take after the start of its append without
// the delay ending early. A message that is committed within that time keeps its whole delay.
const responseMs = 500

// delayStarts knows about the appends of delayed messages that took longer than usual. A WAL record
// holds a time from before its sync, and the 202 comes after it. A restart forgets them, so a
// message that is still in the WAL then counts its delay from responseMs after its request.
type delayStarts struct {
	mu          sync.Mutex
	pending     []int64 // the start of each append in progress, in Unix milliseconds
	slowestMs   int64   // the longest append so far
	slowUntilMs int64   // when the latest slow one ended
}

// begin records that messages whose delay starts at startMs are about to be appended.
func (s *delayStarts) begin(startMs int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = append(s.pending, startMs)
}

// end records the end of that append.
func (s *delayStarts) end(startMs, nowMs int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.pending, startMs)
	s.pending = slices.Delete(s.pending, i, i+1)
	if took := nowMs - startMs; took > responseMs/2 {
		s.slowestMs, s.slowUntilMs = max(s.slowestMs, took), max(s.slowUntilMs, nowMs)
	}
}

// waitedMs returns a lower bound on the time since the 202 of a message.
func (s *delayStarts) waitedMs(startMs, nowMs int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.pending, startMs) {
		return 0
	}
	if startMs <= s.slowUntilMs {
		startMs = min(startMs+s.slowestMs, s.slowUntilMs)
	}
	return max(nowMs-startMs-responseMs, 0)
}

// appendDelayed is like e.wal.Append. If delayed is set, some of the records have a delay that
// starts at startMs.
func (e *Engine) appendDelayed(records [][]byte, delayed bool, startMs int64) (uint64, error) {
	if delayed {
		e.delays.begin(startMs)
		defer func() { e.delays.end(startMs, e.env.Wall().UnixMilli()) }()
	}
	return e.wal.Append(records...)
}

// hasDelay reports whether a message is produced with a delay.
func hasDelay(m Message) bool { return m.Delay > 0 || m.Fields.DelayMs() > 0 }

// withRemainingDelays returns records from this node's WAL or spill logs as they must be committed
// now. It does not modify records, which may be sent again later.
func (e *Engine) withRemainingDelays(records []segment.Record) []segment.Record {
	var changed []segment.Record
	var nowMs int64
	for i := range records {
		fields := records[i].Fields
		startMs, delayed := fields.DelayStartMs()
		if !delayed {
			continue
		}
		if changed == nil {
			changed, nowMs = slices.Clone(records), e.env.Wall().UnixMilli()
		}
		changed[i].Fields = fields.WithDelay(fields.DelayMs() - e.delays.waitedMs(startMs, nowMs))
	}
	if changed == nil {
		return records
	}
	return changed
}
