package client

import (
	"context"
	"sync"
	"time"
)

// A crash fails every message that the process has leased, started or not. The exception is a last
// delivery, which counts only once it has been started alone (see job.confirm). The server asks for
// that, by marking it as isolated, if an earlier lease of the message has expired. When one
// arrives, all of the client's calls to Work are suspended: they start nothing, release what they
// have not started, and finish the rest. Then the last delivery runs alone. Other topics must be
// suspended too, because a crash in one of their jobs would dead-letter it just the same.

// isolate suspends the client for a last delivery, and has it started once the client is quiet.
func (w *work) isolate(j *job) {
	iso := &w.client.isolator
	if !iso.trySuspend() {
		j.release()
		return
	}
	j.batch.ticket.leave() // or it would wait for itself

	w.pending.Go(func() {
		defer iso.resume()
		iso.awaitQuiet(w.leasing.ctx, w.opts.Isolation)
		j.batch.ticket = iso.enter()
		if !send(w.leasing, w.isolated, j) {
			j.release()
			return
		}
		iso.awaitQuiet(w.awaiting.ctx, w.opts.Isolation)
	})
}

// startIsolated starts a last delivery although the client is suspended.
func (w *work) startIsolated(j *job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := j.batch.topic
	hasRoom := len(w.running) < w.opts.Workers && !t.places.isFull()
	if !hasRoom || time.Now().Before(t.heldUntil) || w.leasing.ended() {
		j.release()
		w.backoff = time.After(w.opts.Wait) // with a prefetch, it would be fetched again at once
		return
	}
	w.running[j] = struct{}{}
	t.places.taken++
	go j.run()
}

// isolator suspends a client's calls to Work. The zero value is ready for use.
type isolator struct {
	mu        sync.Mutex
	suspended bool
	resumed   time.Time     // when the last suspension ended
	changed   chan struct{} // closed when suspended changes; nil until somebody asks
	current   *cohort       // nil until somebody enters
}

// cohort counts what a suspension has to wait for. If that takes too long, the isolator begins a
// new cohort, so that a handler that is stuck delays only one suspension.
type cohort struct {
	tickets int
	quiet   chan struct{} // if not nil, closed when no ticket is left
}

// ticket stands for a fetch in flight, or the leases that it has brought.
type ticket struct {
	isolator *isolator
	cohort   *cohort
}

// state returns whether the client is suspended, and a channel that is closed when that changes.
func (iso *isolator) state() (suspended bool, changed <-chan struct{}) {
	iso.mu.Lock()
	defer iso.mu.Unlock()
	if iso.changed == nil {
		iso.changed = make(chan struct{})
	}
	return iso.suspended, iso.changed
}

func (iso *isolator) setSuspendedLocked(suspended bool) {
	iso.suspended = suspended
	if iso.changed != nil {
		close(iso.changed)
		iso.changed = nil
	}
}

func (iso *isolator) cohortLocked() *cohort {
	if iso.current == nil {
		iso.current = new(cohort)
	}
	return iso.current
}

// trySuspend suspends the client, unless it is suspended already. If it returns true, the caller
// must call resume.
func (iso *isolator) trySuspend() bool {
	iso.mu.Lock()
	defer iso.mu.Unlock()
	if iso.suspended {
		return false
	}
	iso.setSuspendedLocked(true)
	return true
}

func (iso *isolator) resume() {
	iso.mu.Lock()
	defer iso.mu.Unlock()
	iso.setSuspendedLocked(false)
	iso.resumed = time.Now()
}

// minWait is the long-poll time right after a suspension.
const minWait = 5 * time.Millisecond

// shorten returns the long-poll time for a fetch that starts now, which is at most wait. A
// suspension waits for every fetch in flight, and last deliveries come in runs. So polls are short
// after a suspension, and the next one waits for them at most a quarter of the time that has passed
// since.
func (iso *isolator) shorten(wait time.Duration) time.Duration {
	iso.mu.Lock()
	defer iso.mu.Unlock()
	return min(wait, max(time.Since(iso.resumed)/4, minWait))
}

// awaitQuiet waits until no ticket is left or ctx ends. After limit it writes off those that
// remain. Only the caller that has suspended the client may call it.
func (iso *isolator) awaitQuiet(ctx context.Context, limit time.Duration) {
	iso.mu.Lock()
	c := iso.cohortLocked()
	if c.tickets == 0 {
		iso.mu.Unlock()
		return
	}
	quiet := make(chan struct{})
	c.quiet = quiet
	iso.mu.Unlock()

	select {
	case <-quiet:
	case <-ctx.Done():
	case <-time.After(limit):
		iso.mu.Lock()
		iso.current = nil
		iso.mu.Unlock()
	}
}

// enter returns a ticket, even during a suspension.
func (iso *isolator) enter() *ticket {
	iso.mu.Lock()
	defer iso.mu.Unlock()
	return iso.enterLocked()
}

// tryEnter returns a ticket unless the client is suspended.
func (iso *isolator) tryEnter() (*ticket, bool) {
	iso.mu.Lock()
	defer iso.mu.Unlock()
	if iso.suspended {
		return nil, false
	}
	return iso.enterLocked(), true
}

func (iso *isolator) enterLocked() *ticket {
	c := iso.cohortLocked()
	c.tickets++
	return &ticket{iso, c}
}

// leave gives up the ticket.
func (t *ticket) leave() {
	t.isolator.mu.Lock()
	defer t.isolator.mu.Unlock()
	c := t.cohort
	c.tickets--
	if c.tickets == 0 && c.quiet != nil {
		close(c.quiet)
		c.quiet = nil
	}
}
