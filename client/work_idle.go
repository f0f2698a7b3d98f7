package client

import (
	"fmt"
	"slices"
	"time"
)

// The bounds of the backoff after [ErrNotReady].
const (
	minStandby = 100 * time.Millisecond
	maxStandby = 5 * time.Second
)

// standby is a time in which Work leases nothing, because its handlers are not ready.
type standby struct {
	length time.Duration // zero once a handler has been ready since
	until  time.Time
}

// standBy begins a standby and reports its cause, unless another handler has just done so.
func (w *work) standBy(cause error) {
	w.mu.Lock()
	if time.Now().Before(w.standby.until) {
		w.mu.Unlock()
		return
	}
	length := min(max(2*w.standby.length, minStandby), maxStandby)
	w.standby = standby{length: length, until: time.Now().Add(length)}
	w.mu.Unlock()
	w.opts.Report(fmt.Errorf("%w; trying again in %v", cause, length))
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
				w.standBy(fmt.Errorf("%w: %w", ErrNotReady, err))
			}
			return false
		}
		w.probesPassed.Store(asked)
	}
	return true
}

// leaseTimer returns a channel that fires when Work may lease again, or nil if it may do so now. It
// also reports whether Work stands by; the other cause of a wait is the gap that a slowdown leaves
// between two starts.
func (w *work) leaseTimer() (ready <-chan time.Time, standsBy bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if left := max(w.standby.until.Sub(now), w.gapLeftLocked(now)); left > 0 {
		return time.After(left), now.Before(w.standby.until)
	}
	return nil, false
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
	return !hasLeftOut && idleFor >= w.opts.IdleTimeout && !slices.ContainsFunc(w.topics, w.isHeldBack)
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

// isHeldBack reports whether a topic has a limit and due messages, so that an empty fetch does
// not show it to be idle.
func (w *work) isHeldBack(topic *workTopic) bool {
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
