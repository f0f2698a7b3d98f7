package dispatch

import (
	"narad/env"
)

// Any number of partitions may be unavailable at once, and one without a spill log would hold back
// the WAL and with it every topic. The number of spill logs is therefore unlimited, and only the
// open ones are counted. The first ones stay open. The others are suspended after each use, which
// leaves them a task and the index of their segments.
const (
	maxOpenSpills = 256
	minOpenSpills = 4
	spillHandles  = 4  // open files per spill log
	maxSpillUsers = 16 // bounds the permits to write, and separately the permits to drain
)

// spillPermits divides the limit on open spill logs among their uses.
type spillPermits struct {
	keep  *env.Semaphore // staying open between uses
	write *env.Semaphore // being open for one write
	drain *env.Semaphore // being open, and holding a batch in memory, for a drain
}

// newSpillPermits returns the permits that fit in the given number of open files. 0 means no limit.
func newSpillPermits(e *env.Env, files int) spillPermits {
	logs := maxOpenSpills
	if files > 0 {
		logs = min(max(files/spillHandles, minOpenSpills), maxOpenSpills)
	}
	writes := min(logs/4, maxSpillUsers)
	drains := max(writes, 2) // one slow partition must not hold up all others
	return spillPermits{
		keep:  e.NewSemaphore(logs - writes - drains),
		write: e.NewSemaphore(writes),
		drain: e.NewSemaphore(drains),
	}
}

// staysOpen reports whether the log may stay open after its use. s.file must be held.
func (s *spillLog) staysOpen() bool {
	if !s.kept && !s.ended {
		s.kept = s.d.permits.keep.TryAcquire()
	}
	return s.kept
}

// suspend closes the log until its next use, unless it may stay open. s.file must be held.
func (s *spillLog) suspend() {
	if s.log == nil || s.staysOpen() {
		return
	}
	s.suspended, _ = s.log.Suspend() // after an error, the next use recovers the log
	s.log = nil
}
