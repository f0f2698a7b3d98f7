package dispatch

import (
	"errors"
	"time"

	"narad/internal/record"
	"narad/segment"
	"narad/wal"
)

// MaxDrainRetry is the longest that a spill log waits before it tries its destination again.
const MaxDrainRetry = 10 * time.Second

// Parameters for draining a spill log.
const (
	minDrainRetry   = 500 * time.Millisecond // backoff after a failure
	firstDrainDelay = 2 * time.Second        // long enough for the queue to have tried to spill
	drainRecords    = 256                    // per commit, after the first
	drainBytes      = 1 << 20
)

// run is the spill log's task. It probes the destination with backoff until it accepts records,
// then delivers the spilled ones and removes the log.
func (s *spillLog) run(backoff time.Duration) {
	for {
		s.sleep(backoff)
		switch {
		case s.d.stopped():
			s.stop()
			return
		case s.isDiscarded():
			s.destroy()
			return
		}
		err := s.tryDrain()
		if err == nil {
			s.remove()
			return
		}
		s.noteError(err)
		backoff = min(max(2*backoff, minDrainRetry), s.maxBackoff())
	}
}

// maxBackoff returns the limit of the backoff. It is short for remote partitions, which usually
// fail only because their node is restarting.
func (s *spillLog) maxBackoff() time.Duration {
	if s.target().Reach() != Here {
		return probeEvery
	}
	return MaxDrainRetry
}

// sleep waits for backoff, or until the log is discarded or the dispatcher stops.
func (s *spillLog) sleep(backoff time.Duration) {
	until := s.d.now().Add(backoff)
	for s.d.now() < until && !s.isEnding() {
		s.wake.ParkUntil(until)
	}
}

// discard asks run to delete the spilled records. d.mu must be held.
func (s *spillLog) discard() {
	s.mu.Lock()
	s.discarded = true
	s.mu.Unlock()
	s.wake.Unpark()
}

func (s *spillLog) isDiscarded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.discarded
}

// isEnding reports whether the log's task must give up draining.
func (s *spillLog) isEnding() bool { return s.isDiscarded() || s.d.stopped() }

// noteError records an error for Dispatcher.SpillLogs.
func (s *spillLog) noteError(err error) {
	if s.isEnding() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.why = err
}

// target returns the current destination, which changes when an unplaced address is resolved.
func (s *spillLog) target() Destination {
	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	return s.queue.dest
}

// tryDrain delivers all spilled records in order, then switches the queue back to its destination.
// It probes the destination before reading anything. The caller must retry on error.
func (s *spillLog) tryDrain() error {
	probe := commitBatch{direct: s.at.dedup}
	if err := s.d.send(s.target(), &probe); err != nil {
		return err
	}

	s.d.permits.drain.Acquire()
	defer s.endDrain()
	if s.isEnding() {
		return errSpillEnded
	}
	log, err := s.openForDrain()
	if err != nil {
		s.d.emit(SpillFailed{Key: s.at.key(), Err: err})
		return err
	}
	if log != nil {
		err = s.drainToEnd(log)
	}
	s.d.resumeQueue(s, err == nil)
	return err
}

// openForDrain returns the log. If it was never written to, openForDrain closes it permanently and
// returns nil.
func (s *spillLog) openForDrain() (*wal.Log, error) {
	s.file.Lock()
	defer s.file.Unlock()
	if !s.used {
		s.ended = true
		return nil, s.close()
	}
	return s.open()
}

// endDrain gives up the permit to drain, and the files that it covers.
func (s *spillLog) endDrain() {
	s.file.Lock()
	defer s.file.Unlock()
	s.suspend()
	s.d.permits.drain.Release()
}

// drainToEnd drains the log and closes it permanently, with a durable checkpoint at its end, so
// that a restart redelivers nothing.
func (s *spillLog) drainToEnd(log *wal.Log) error {
	s.mu.Lock()
	reader := log.NewReader(s.done)
	s.mu.Unlock()
	err := s.drain(log, reader)
	readTo := reader.Position()
	reader.Close()
	if err != nil {
		return err
	}
	s.checkDrained(log, readTo)

	s.file.Lock()
	defer s.file.Unlock()
	// A failed append closes the log, and the next opens another, which the reader has not seen.
	if s.log != log {
		return errSpillReopened
	}
	// An earlier drain may have failed to store the checkpoint. If this fails too, the next open
	// replaces the file.
	err = errors.Join(log.SetCheckpoint(readTo), s.close())
	s.ended = err == nil
	return err
}

// drain delivers records until the log is empty and no more can arrive.
func (s *spillLog) drain(log *wal.Log, reader *wal.Reader) error {
	// When the log first appears empty, its queue may be about to append more. So drain pauses the
	// queue and reads again, and only an empty read after that is final.
	paused := false
	for limit := 1; ; limit = drainRecords { // risk only one message on the first attempt
		if s.isEnding() {
			return errSpillEnded
		}
		b, err := readSpilled(reader, limit, s.d.env.Limit(drainBytes))
		if err != nil {
			return err
		}
		switch {
		case len(b.records) > 0:
			err = s.deliver(log, b)
		case paused:
			return nil
		default:
			s.d.env.Point("dispatch: spill log found empty, queue not paused")
			paused = s.d.pauseQueue(s)
		}
		if err != nil {
			return err
		}
	}
}

// spillBatch is a batch read from a spill log.
type spillBatch struct {
	commitBatch
	bytes int
	next  uint64 // the first record after the batch
}

// readSpilled reads up to limit messages, ending with the one that reaches maxBytes. It returns
// none at the end of the log.
func readSpilled(reader *wal.Reader, limit, maxBytes int) (b spillBatch, err error) {
	for len(b.records) < limit && b.bytes < maxBytes {
		seq, payload, ok, err := reader.Next()
		if err != nil || !ok {
			return b, err
		}
		buf := append([]byte(nil), payload...) // the reader reuses its buffer
		origin, r, err := record.ParseSpilled(buf)
		if err != nil {
			return b, err
		}
		if n := len(b.records); n > 0 && !mayFollow(b.records[n-1].Origin, origin) {
			reader.Seek(seq) // it begins the next batch
			break
		}
		b.records = append(b.records, segment.Record{
			Key:     r.Key,
			Payload: r.Payload,
			Fields:  r.Fields,
			Origin:  origin,
		})
		b.bytes += len(r.Key) + len(r.Fields) + len(r.Payload)
		b.next = seq + 1
	}
	return b, nil
}

// mayFollow reports whether next may follow prev in a batch, whose records must come from one WAL
// and be in order. A spill log breaks the first rule where the WAL was replaced. A dedup log can
// break the second, because it has several writers and may have a record twice.
func mayFollow(prev, next record.Origin) bool {
	return next.Source() == prev.Source() && next.Seq > prev.Seq
}

// deliver commits a batch and advances the spill log's checkpoint past it.
func (s *spillLog) deliver(log *wal.Log, b spillBatch) error {
	d := s.d
	b.direct = s.at.dedup
	start := d.now()
	n := len(b.records) // before send removes any
	if err := d.send(s.target(), &b.commitBatch); err != nil {
		return err
	}
	d.report(&b.commitBatch, d.now().Sub(start))
	d.emit(SpillDelivered{s.at.key(), n - len(b.dropped) - b.hashed})
	s.mu.Lock()
	s.done = b.next
	s.end = max(s.end, b.next) // an append that has failed, or not returned yet, has not raised it
	s.mu.Unlock()
	return log.SetCheckpoint(b.next)
}

// pauseQueue stops s's queue from starting commits. If one is in flight, it waits and returns
// false.
func (d *Dispatcher) pauseQueue(s *spillLog) bool {
	d.mu.Lock()
	s.queue.paused = true
	busy := s.queue.inFlight > 0 || s.writers > 0
	d.mu.Unlock()
	if busy {
		s.wake.Park() // woken by commitDone, spillHashed, discard and Stop
	}
	return !busy
}

// resumeQueue undoes pauseQueue. If the log is empty, the queue switches back to its destination.
func (d *Dispatcher) resumeQueue(s *spillLog, empty bool) {
	d.mu.Lock()
	s.queue.paused = false
	if empty {
		s.queue.spill = nil
		s.queue.failing = false
		s.queue.backoff = 0
		d.emit(SpillEnded{s.at.key(), s.at.Incarnation, s.at.dedup})
	}
	if s.queue.isFinished() {
		d.forget(s.queue)
	}
	d.mu.Unlock()
	d.Wake()
}

// stop closes the log at shutdown.
func (s *spillLog) stop() {
	err := s.finish()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeErr = err
}

// remove deletes an empty log's files, retrying on failure.
func (s *spillLog) remove() {
	for backoff := minDrainRetry; ; backoff = min(2*backoff, MaxDrainRetry) {
		err := s.d.dirs.remove(s.at)
		if err == nil {
			s.d.forgetSpill(s)
			return
		}
		s.d.emit(SpillFailed{Key: s.at.key(), Err: err})
		until := s.d.now().Add(backoff)
		for s.d.now() < until {
			if s.d.stopped() {
				return // the next run finds an empty log
			}
			s.wake.ParkUntil(until)
		}
	}
}

// destroy removes the log and its contents after the topic was deleted.
func (s *spillLog) destroy() {
	s.file.Lock()
	s.close()
	s.ended = true
	s.file.Unlock()
	s.mu.Lock()
	n := s.end - s.done
	s.mu.Unlock()
	s.d.emit(SpillDiscarded{s.at.key(), s.at.Incarnation, int64(n)})
	s.remove()
}
