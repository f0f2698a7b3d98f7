package dispatch

import (
	"slices"

	"narad/internal/base"
	"narad/internal/invariant"
)

// Limits on queued and skipped records.
const (
	minWindow      = 4096 // queued records, unless Options.Window is set
	maxWindow      = 65536
	windowPerQueue = 64 // between those bounds, the window grows by this much per queue
	lookAhead      = 16 // windows that the dispatcher reads past the checkpoint
)

// limits returns how many records may be queued in total and per destination. One destination gets
// a quarter of the total, so that a slow one leaves room for the others. d.mu must be held.
func (d *Dispatcher) limits() (window, each int) {
	if n := d.opts.Window; n > 0 {
		return n, max(1, n/4)
	}
	window = min(max(windowPerQueue*len(d.all), minWindow), maxWindow)
	each = max(minWindow, window/4)
	return max(window, 4*each), each
}

// hasRoom reports whether another record may be queued. d.mu must be held.
func (d *Dispatcher) hasRoom() bool {
	window, _ := d.limits()
	return !d.stopping && d.queued < window && d.bytes < d.opts.Bytes
}

// hasRoomIn reports whether a queue has room for another record. d.mu must be held.
func (d *Dispatcher) hasRoomIn(q *sendQueue) bool {
	window, each := d.limits()
	maxBytes := d.opts.Bytes / 4

	// The partitions of one slow node could fill the window together, and nothing more would be
	// read. Remote destinations therefore get only an equal share of its last quarter.
	nearlyFull := d.queued >= window-window/4 || d.bytes >= d.opts.Bytes-maxBytes
	if nearlyFull && q.dest.Reach() == Remote {
		queues := max(1, len(d.all))
		return q.accepts(max(1, window/4/queues), max(1, maxBytes/queues))
	}
	return q.accepts(each, maxBytes)
}

// queueFor returns a destination's queue, creating it if necessary. d.mu must be held.
func (d *Dispatcher) queueFor(key Key, dest Destination) *sendQueue {
	q := d.queues[dest]
	if q == nil {
		q = &sendQueue{key: key, dest: dest}
		if _, ok := dest.(unplaced); ok {
			d.unplaced++
		}
		d.queues[dest] = q
		d.all = append(d.all, q)
	}
	return q
}

// change calls fn, which modifies q, and then updates the totals and d.waiting. d.mu must be held.
func (d *Dispatcher) change(q *sendQueue, fn func()) {
	oldRecords, oldBytes := q.load()
	wasBehind := len(q.skipped) > 0

	fn()

	isBehind := len(q.skipped) > 0
	switch {
	case isBehind && !wasBehind:
		d.behind++
		invariant.Check(d.behind <= len(d.all), "dispatch: a queue that is behind counts once")
		d.emit(DestinationBehind{q.key, q.skipped[0]})
	case wasBehind && !isBehind:
		d.behind--
		d.emit(DestinationCaughtUp{q.key})
	}

	records, bytes := q.load()
	d.queued += records - oldRecords
	d.bytes += bytes - oldBytes

	if q.inFlight == 0 && q.size() > 0 && !q.listed {
		q.listed = true
		d.waiting = append(d.waiting, q)
		q.dest.Gathering(1)
	}
}

// unlist records that q was removed from d.waiting. d.mu must be held.
func (q *sendQueue) unlist() {
	q.listed = false
	q.dest.Gathering(-1)
}

// Retire drops a deleted topic's destinations and discards their messages, so that they do not hold
// back the checkpoint. An in-flight commit is allowed to finish first. The router must no longer
// return these destinations.
//
// With an [Authority], the messages are kept until their next commit fails and the leader confirms
// the deletion.
func (d *Dispatcher) Retire(gone []Destination) {
	d.mu.Lock()
	for _, dest := range gone {
		d.retire(dest)
	}
	d.mu.Unlock()
	d.Wake()
}

// retire implements Retire for one destination. d.mu must be held.
func (d *Dispatcher) retire(dest Destination) {
	q := d.queues[dest]
	if d.opts.Authority == nil {
		d.abandonDedupLog(dest.Address())
		if q != nil {
			d.abandon(q)
		}
		return
	}

	// Only the leader can confirm the deletion (E9), so any records stay until send asks it.
	if q != nil {
		q.transient = true
		if q.isFinished() {
			d.forget(q)
		}
	}
}

// abandon retires a deleted topic's queue and spill log. d.mu must be held.
func (d *Dispatcher) abandon(q *sendQueue) {
	q.retired = true
	if q.spill != nil {
		q.spill.discard()
	}
	d.forget(q)
}

// forget discards the records of a retired queue, and the queue itself unless a commit is in
// flight. d.mu must be held.
func (d *Dispatcher) forget(q *sendQueue) {
	d.change(q, func() {
		q.evictFrom(q.inFlight)
		for _, seq := range q.skipped {
			d.drop(seq)
		}
		q.skipped = nil
	})
	if q.inFlight > 0 {
		return // commitDone calls forget again
	}

	if q.listed {
		d.waiting = slices.DeleteFunc(d.waiting, func(w *sendQueue) bool { return w == q })
		q.unlist()
	}
	d.all = slices.DeleteFunc(d.all, func(a *sendQueue) bool { return a == q })
	d.unregister(q)
}

// unregister stops new records from being routed to q. d.mu must be held.
func (d *Dispatcher) unregister(q *sendQueue) {
	if d.queues[q.dest] != q {
		return
	}
	delete(d.queues, q.dest)
	if _, ok := q.dest.(unplaced); ok {
		d.unplaced--
	}
}

// drop marks a discarded record as done. d.mu must be held.
func (d *Dispatcher) drop(seq uint64) {
	d.window.done(seq)
	d.emit(RecordDiscarded{seq})
}

// Undone describes the records that the dispatcher has read for one incarnation, and is not done
// with.
type Undone struct {
	Bytes   int64 // of those in memory
	Skipped int64 // the number of the others, whose sizes it does not know
}

// UndoneRecords returns the records that are not done, and the first record that has not been read.
// Records above the checkpoint can be done already, so that says too little about any one topic.
func (d *Dispatcher) UndoneRecords() (_ map[base.Incarnation]Undone, unread uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := map[base.Incarnation]Undone{}
	for _, q := range d.all {
		if q.size() > 0 || len(q.skipped) > 0 {
			id := q.dest.Address().Incarnation
			all[id] = Undone{all[id].Bytes + int64(q.bytes), all[id].Skipped + int64(len(q.skipped))}
		}
	}
	return all, d.window.end()
}
