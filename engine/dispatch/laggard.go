package dispatch

import (
	"fmt"
	"time"

	"narad/env"
	"narad/internal/record"
)

// A destination that is slow but never fails pins the checkpoint too. Once the look-ahead is full,
// the WAL is read only as fast as that laggard commits. This is harmless if the unread records are
// its own, or belong to destinations that are busy anyway, and spilling would only write them
// twice. A scout therefore reads on and notes whose records are waiting, and the laggard is spilled
// only if one of those destinations has nothing else to do.
//
// A local partition is never spilled for being slow, because its spill log would share its disk.

const (
	// heldBackFor is how long a destination's records may wait beyond the look-ahead. A short burst
	// clears in this time without a spill.
	heldBackFor = 500 * time.Millisecond
	// lagSpillRetry is how long a laggard is left alone after a failed write to its spill log. Each
	// attempt interrupts its commits, which on a full disk are the only way to free space.
	lagSpillRetry = time.Minute
)

// errLagging is the cause of a laggard's spill.
var errLagging = fmt.Errorf("%w: it is so far behind that it delays other partitions", ErrLater)

// lag is the per-queue state for finding laggards. Dispatcher.mu guards it.
type lag struct {
	unreadBelow uint64      // just past the queue's last record that the scout has seen
	unreadSince env.Instant // since when it has had records beyond the look-ahead
	spareUntil  env.Instant // it is not spilled as a laggard before then
}

// scout reads beyond a full look-ahead without queuing anything. It reports whether there may be
// more to read immediately.
func (d *Dispatcher) scout() (more bool) {
	in := &d.reader
	if in.ahead != nil && in.ahead.Position() < in.fresh.Position() {
		in.closeAhead() // the main reader has passed the scout
	}
	if !d.needsScout() {
		return false
	}
	if in.ahead == nil {
		in.ahead = d.log.NewReader(in.fresh.Position())
	}

	var like record.Produce // the previous record's topic, which the parser reuses
	for range readChunk {
		seq, payload, ok, err := in.ahead.Next()
		if err != nil || !ok {
			return false // readFresh reports the error if it meets it too
		}
		p, err := record.ParseProduceLike(payload, like)
		if err == nil {
			like.Topic, like.Incarnation = p.Topic, p.Incarnation
			d.noteUnread(seq, p)
		}
	}
	return true
}

func (in *logReader) closeAhead() {
	if in.ahead != nil {
		in.ahead.Close()
		in.ahead = nil
	}
}

// needsScout reports whether the look-ahead is full and a spill could change that.
func (d *Dispatcher) needsScout() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.isLookAheadFull() {
		return false
	}
	now := d.now()
	for _, q := range d.inFlight {
		if d.isLaggard(q, now) {
			return true
		}
	}
	return false
}

// noteUnread records that p's destination has a record beyond the look-ahead.
func (d *Dispatcher) noteUnread(seq uint64, p record.Produce) {
	d.mu.Lock()
	defer d.mu.Unlock()
	dest, err := d.route(addressOf(p))
	if err != nil || d.isUnplaced(p) {
		return // it could not be committed even if it were read
	}
	q := d.queueFor(dest.Address().key(), dest)
	if !d.hasUnread(q) {
		q.lag.unreadSince = d.now()
	}
	q.lag.unreadBelow = seq + 1
}

// hasUnread reports whether q has scouted records that are not read yet. d.mu must be held.
func (d *Dispatcher) hasUnread(q *sendQueue) bool {
	return q.lag.unreadBelow > d.window.end()
}

// isLookAheadFull reports whether reading has to wait for the checkpoint. d.mu must be held.
func (d *Dispatcher) isLookAheadFull() bool {
	window, _ := d.limits()
	return d.window.size() >= lookAhead*window
}

// isLaggard reports whether q, which has a commit in flight, pins the checkpoint with a backlog
// that could be spilled. d.mu must be held.
func (d *Dispatcher) isLaggard(q *sendQueue, now env.Instant) bool {
	pinsCheckpoint := q.batch()[0].seq == d.window.base
	hasBacklog := len(q.skipped) > 0
	maySpill := q.spill == nil && !q.transient && !q.retired && now >= q.lag.spareUntil
	return pinsCheckpoint && hasBacklog && maySpill && q.dest.Reach() == Remote
}

// holdsBackOthers reports whether q, which has a commit in flight, keeps an idle destination from
// its records. d.mu must be held.
func (d *Dispatcher) holdsBackOthers(q *sendQueue, now env.Instant) bool {
	if !d.isLookAheadFull() || !d.isLaggard(q, now) {
		return false
	}
	for _, other := range d.all {
		idle := other.size() == 0 && len(other.skipped) == 0 && other.spill == nil
		if idle && d.hasUnread(other) && now >= other.lag.unreadSince.Add(heldBackFor) {
			return true
		}
	}
	return false
}

// reviewLag spills a laggard whose commit has just succeeded. Deciding between two commits means
// that nothing in the spill log can overtake one (E11). d.mu must be held.
func (d *Dispatcher) reviewLag(q *sendQueue, err error, now env.Instant) {
	switch {
	case err != nil && q.spill != nil:
		q.lag.spareUntil = now.Add(lagSpillRetry)
	case err == nil && !d.stopping && d.holdsBackOthers(q, now):
		d.beginSpill(q, errLagging)
	}
}
