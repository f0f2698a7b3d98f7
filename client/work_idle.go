package client

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// The bounds of the backoff after [ErrNotReady].
const (
	minStandby = 100 * time.Millisecond
	maxStandby = 5 * time.Second
)

// standby is a time in which Work leases nothing, because its handlers are not ready. If it has
// several topics, a handler's ErrNotReady concerns only its own, and a failed probe all of them.
type standby struct {
	length time.Duration // zero once a handler has been ready since
	until  time.Time
}

// endIfBefore resets the backoff, given the start of a handler that has been ready. One that began
// during the standby says nothing, since its ErrNotReady would not have begun another.
func (s *standby) endIfBefore(began time.Time) {
	if began.After(s.until) {
		s.length = 0
	}
}

// isRecent reports whether the handlers count as not ready; see WorkState.NotReady.
func (s *standby) isRecent(now time.Time) bool {
	return s.length > 0 && now.Before(s.until.Add(maxStandby))
}

// standBy begins a standby and reports its cause, unless another handler has just done so. t is the
// topic of that handler's job, or nil after a probe.
func (w *work) standBy(t *workTopic, cause error) {
	s, report := &w.standby, w.opts.Report
	if t != nil && w.hasSeveralTopics() {
		s, report = &t.standby, func(err error) { w.reportTopic(t, err) }
	}
	w.mu.Lock()
	if time.Now().Before(s.until) {
		w.mu.Unlock()
		return
	}
	length := min(max(2*s.length, minStandby), maxStandby)
	*s = standby{length: length, until: time.Now().Add(length)}
	w.mu.Unlock()
	report(fmt.Errorf("%w; trying again in %v", cause, length))
}

// passesProbe runs WorkOptions.Probe if that is due, and reports whether Work may lease.
func (w *work) passesProbe() bool {
	for w.opts.Probe != nil {
		asked := w.probesAsked.Load()
		if w.probesPassed.Load() == asked {
			break
		}
		if err := w.opts.Probe(w.leasing.ctx); err != nil {
			if !w.leasing.ended() {
				w.standBy(nil, fmt.Errorf("%w: %w", ErrNotReady, err))
			}
			return false
		}
		w.probesPassed.Store(asked)
	}
	return true
}

// leaseTimer returns a channel that fires when Work may lease again, or nil if it may do so now. It
// also reports whether Work stands by; the other cause of a wait is that each topic has its own.
func (w *work) leaseTimer() (ready <-chan time.Time, standsBy bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if left := max(w.standby.until.Sub(now), w.waitLeftLocked(now)); left > 0 {
		return time.After(left), now.Before(w.standby.until)
	}
	return nil, false
}

// waitLeftLocked returns how long it is until any topic may be asked for a job, which may be
// negative. A place that becomes free wakes dispatch earlier.
func (w *work) waitLeftLocked(now time.Time) time.Duration {
	left := time.Duration(math.MaxInt64)
	for i := 0; i < len(w.topics) && left > 0; i++ {
		if t := w.topics[i]; t.places.free() > 0 {
			left = min(left, t.waitLeft(now))
		}
	}
	return left
}

// findsIdle reports whether a fetch that has just succeeded shows the topics to be idle. To spare
// the server, it says no until WorkOptions.IdleTimeout has passed.
func (w *work) findsIdle(f *fetch) bool {
	if w.opts.IdleTimeout <= 0 || f.got() > 0 || f.notReady {
		return false
	}
	w.mu.Lock()
	idleFor := time.Since(w.activeAt)
	w.mu.Unlock()
	hasLeftOut := f.sources != nil && len(f.sources) < len(w.topics)
	return !hasLeftOut && idleFor >= w.opts.IdleTimeout && !slices.ContainsFunc(w.topics, w.waitsForLimit)
}

// hasIdledOut reports whether WorkOptions.IdleTimeout has passed, given a fetch that has succeeded.
// The fetch must have begun after the last job, whose end may have made another deliverable.
func (w *work) hasIdledOut(f *fetch) bool {
	if w.opts.IdleTimeout <= 0 {
		return false
	}
	if f.got() > 0 {
		w.resetIdleTime()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	idle := f.idle && len(w.running)+len(w.queue) == 0 && !f.began.Before(w.activeAt)
	return idle && time.Since(w.activeAt) >= w.opts.IdleTimeout
}

// waitsForLimit reports whether a topic has a limit and due messages, so that an empty fetch does
// not show it to be idle.
func (w *work) waitsForLimit(topic *workTopic) bool {
	w.mu.Lock()
	isRejected := topic.isRejected
	w.mu.Unlock()
	if isRejected { // its messages are not for this worker
		return false
	}
	t, _ := w.client.Topic(w.leasing.ctx, topic.name) // after an error it has no limit
	hasLimit := t.Concurrency > 0 || t.Rate != "" || t.KeyConcurrency > 0 || t.KeyRate != ""
	hasDue := func(p PartitionStats) bool { return p.Backlog != nil && p.Waiting > 0 }
	return hasLimit && !t.DeliveryPaused && slices.ContainsFunc(t.PartitionStats, hasDue)
}

func (w *work) resetIdleTime() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.activeAt = time.Now()
}
