package dispatch

import (
	"errors"
	"fmt"
	"slices"

	"narad/segment"
)

// A record with a dedup hash is recognized as a duplicate only by its own partition, so it is never
// rerouted (RTY-12). It shares the partition's queue and spill log with all other records. When a
// batch from either goes to a sibling, its hashed records go to a second spill log, the dedup log,
// which delivers only to the partition itself:
//
//	queue or spill log ─┬─ no hash ─► sibling
//	                    └─ hash ────► dedup log ─► the partition, once it recovers
//
// A dedup log has a queue only for its lifecycle; that queue is not registered and has no records.
// New records do not wait for the log to drain, because a reroute has broken their order anyway.

var errDedupLogEnding = fmt.Errorf("%w: its dedup log is being removed", ErrLater)

// hasHash reports whether r has a dedup hash.
func hasHash(r segment.Record) bool {
	_, ok := r.Fields.Hash()
	return ok
}

// splitHashed reroutes the records of a batch that have no hash, and spills the others. The spill
// comes last, so that a failing sibling does not make each retry append them again.
func (d *Dispatcher) splitHashed(home, to Destination, s *commitBatch) error {
	all := s.records
	lacksHash := func(r segment.Record) bool { return !hasHash(r) }
	hashed := commitBatch{records: slices.DeleteFunc(slices.Clone(all), lacksHash)}
	s.records = slices.DeleteFunc(slices.Clone(all), hasHash)
	if len(s.records) > 0 {
		if err := d.reroute(home.Address(), to, s); err != nil {
			s.records = all
			return err
		}
	}

	d.noteCall(nil, s) // a slow local disk is not the sibling's failure
	err := d.spillHashed(home, &hashed)
	if err == nil {
		s.hashed = len(hashed.records)
		return nil
	}

	failed := SpillFailed{Key: home.Address().key(), Err: err}
	if len(s.records) > 0 {
		p := s.placed[len(s.placed)-1]
		failed.Stored = Offsets{p.at, p.Base, p.Base + int64(len(p.stored))}
		// The whole batch is retried, perhaps elsewhere, and the sibling must be checked first.
		_, next := s.span()
		t, _ := d.useReroute(home.Address(), to.Address(), next)
		d.mu.Lock()
		t.doubtBelow = max(t.doubtBelow, next)
		d.mu.Unlock()
	}
	d.emit(failed)
	s.records = all // the caller drops or redirects them if the topic is gone
	return err
}

// spillHashed durably appends a batch to home's dedup log.
func (d *Dispatcher) spillHashed(home Destination, s *commitBatch) error {
	spill, err := d.enterDedupLog(home)
	if err != nil {
		return err
	}
	d.env.Point("dispatch: dedup log entered, not written")
	err = spill.append(s.records)
	if err == nil {
		d.emit(Spilled{spill.at.key(), spill.at.Incarnation, s.seqs(), true})
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	spill.writers--
	if spill.queue.paused {
		spill.wake.Unpark() // the spill log is waiting for its writers in pauseQueue
	}
	return err
}

// enterDedupLog registers a writer of home's dedup log, which it starts if necessary. The caller
// must decrement the log's writers afterwards. A log that is almost drained, or is being removed,
// accepts no new writer.
func (d *Dispatcher) enterDedupLog(home Destination) (*spillLog, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	id := spillID{Address: home.Address(), dedup: true}
	if _, err := d.route(id.Address); errors.Is(err, ErrDiscard) {
		return nil, err // nothing would discard a log that starts after Retire
	}
	s := d.spillOf(id)
	switch {
	case s == nil:
		s = d.newDedupLog(home, id)
		s.why = d.whyRerouted(id.Address)
		d.startSpill(s, firstDrainDelay)
	case s.queue.spill != s, s.queue.paused, s.queue.retired:
		return nil, errDedupLogEnding
	}
	s.writers++
	return s, nil
}

// newDedupLog returns a dedup log with a private, unregistered queue.
func (d *Dispatcher) newDedupLog(dest Destination, id spillID) *spillLog {
	q := &sendQueue{key: id.key(), dest: dest}
	q.spill = newSpillLog(d, q, id)
	return q.spill
}

// abandonDedupLog discards a deleted topic's dedup log, if there is one. d.mu must be held.
func (d *Dispatcher) abandonDedupLog(at Address) {
	if s := d.spillOf(spillID{Address: at, dedup: true}); s != nil {
		d.abandon(s.queue)
	}
}
