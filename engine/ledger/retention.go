package ledger

import (
	"slices"

	"narad/env/vfs"
)

// Retention must not delete a message that is still waiting for its delivery time. So if a message
// is delayed or in backoff, its retention counts from its due time (RTY-03), and its entry is
// called scheduled.
//
// Without a dead-letter topic, one message that keeps failing would then keep its log from being
// deleted forever. So retention waits for only one delivery that falls due after the message's
// original retention has run out. If that delivery fails too, the entry has lapsed, and retention
// no longer waits for it.
//
// A lapsed entry is marked by negating its ArrivedMs, so the journal and the runs need no extra
// field.

// arrival returns when the entry arrived, whether or not it has lapsed.
func (e Entry) arrival() (ms int64) { return max(e.ArrivedMs, -e.ArrivedMs) }

// ageWhenDue returns the time from the entry's arrival to its due time.
func (e Entry) ageWhenDue() (ms int64) { return e.DueMs - e.arrival() }

func (e *Entry) setLapsed(lapsed bool) {
	e.ArrivedMs = e.arrival()
	if lapsed {
		e.ArrivedMs = -e.ArrivedMs
	}
}

// isScheduled reports whether retention counts from the entry's due time.
func (e Entry) isScheduled() bool { return e.ArrivedMs >= 0 && e.ageWhenDue() > 0 }

// IsOverdue reports whether an offset fell due after its original retention had run out. Retention
// would then not wait for another backoff, unless the topic has a dead-letter topic.
func (l *Ledger) IsOverdue(offset int64) bool {
	return l.policy.RetentionMs > 0 && l.open[offset].ageWhenDue() >= l.policy.RetentionMs
}

// Awaits reports whether retention must keep the log below the offset end, because s has a
// scheduled entry there that falls due at cutoffMs or later, on the wall clock. It reads the runs
// that may have such an entry. Errors are as for [ReadRun].
func (s State) Awaits(dir vfs.Dir, end, cutoffMs int64) (bool, error) {
	expired := func(dueMs int64) bool { return s.wallMsAt(dueMs) < cutoffMs }

	// Skip the runs that cannot hold such an entry. s is a copy, but shares its slices.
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

// CountExpired counts the entries in [from, end) that [State.Awaits] would not wait for.
func (s State) CountExpired(dir vfs.Dir, from, end, cutoffMs int64) (n int64, _ error) {
	s.Runs = slices.DeleteFunc(slices.Clone(s.Runs), func(r Run) bool { return r.Low >= end })
	for e, err := range s.All(dir) {
		if err != nil {
			return 0, err
		}
		awaited := e.isScheduled() && s.wallMsAt(e.DueMs) >= cutoffMs
		if from <= e.Offset && e.Offset < end && !awaited {
			n++
		}
	}
	return n, nil
}

// wallMsAt converts a time on the ledger's clock to the wall clock.
func (s State) wallMsAt(clockMs int64) int64 { return s.WallMs + (clockMs - s.ClockMs) }
