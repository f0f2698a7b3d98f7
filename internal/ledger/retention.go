package ledger

import (
	"slices"

	"narad/env/vfs"
)

// The retention of a message that has a delay or a pause counts from when it falls due (RTY-03).
// Without a dead-letter topic, one message that keeps failing would then pin its log forever. So
// only one of its deliveries is awaited beyond the retention since its arrival. If that one fails
// too, the entry has lapsed. The sign of ArrivedMs records this, which keeps the formats unchanged.

func (e Entry) arrival() (ms int64) { return max(e.ArrivedMs, -e.ArrivedMs) }

func (e Entry) ageWhenDue() (ms int64) { return e.DueMs - e.arrival() }

func (e *Entry) setLapsed(lapsed bool) {
	e.ArrivedMs = e.arrival()
	if lapsed {
		e.ArrivedMs = -e.ArrivedMs
	}
}

// isScheduled reports whether retention counts from the entry's due time.
func (e Entry) isScheduled() bool { return e.ArrivedMs >= 0 && e.ageWhenDue() > 0 }

// IsOverdue reports whether an offset fell due beyond its retention, so that retention would not
// wait for another pause.
func (l *Ledger) IsOverdue(offset int64) bool {
	return l.policy.RetentionMs > 0 && l.open[offset].ageWhenDue() >= l.policy.RetentionMs
}

// Awaits reports whether s has a scheduled entry below the offset end that falls due at cutoffMs or
// later, on the wall clock. It reads the runs that may have one. Errors are as for [ReadRun].
func (s State) Awaits(dir vfs.Dir, end, cutoffMs int64) (bool, error) {
	expired := func(dueMs int64) bool { return dueMs-s.ClockMs+s.WallMs < cutoffMs }
	s.Runs = slices.DeleteFunc(slices.Clone(s.Runs), func(r Run) bool {
		return r.Low >= end || expired(r.LastMs)
	})
	for e, err := range s.All(dir) {
		if err != nil {
			return false, err
		}
		if e.Offset < end && e.isScheduled() && !expired(e.DueMs) {
			return true, nil
		}
	}
	return false, nil
}
