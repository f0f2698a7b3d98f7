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
func (p *spillLog) run(pause time.Duration) {
	for {
		p.sleep(pause)
		switch {
		case p.d.stopped():
			p.stop()
			return
		case p.isDiscarded():
			p.destroy()
			return
		}
		err := p.tryDrain()
		if err == nil {
			p.remove()
			return
		}
		p.noteError(err)
		pause = min(max(2*pause, minDrainRetry), p.maxPause())
	}
}

// maxPause returns the limit of the backoff. It is short for remote partitions, which usually fail
// only because their node is restarting.
func (p *spillLog) maxPause() time.Duration {
	if p.target().Reach() != Here {
		return probeEvery
	}
	return MaxDrainRetry
}

// sleep waits for pause, or until the log is discarded or the dispatcher stops.
func (p *spillLog) sleep(pause time.Duration) {
	until := p.d.now().Add(pause)
	for p.d.now() < until && !p.isEnding() {
		p.wake.ParkUntil(until)
	}
}

// discard asks run to delete the spilled records. d.mu must be held.
func (p *spillLog) discard() {
	p.mu.Lock()
	p.discarded = true
	p.mu.Unlock()
	p.wake.Unpark()
}

func (p *spillLog) isDiscarded() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.discarded
}

// isEnding reports whether the log's task must give up draining.
func (p *spillLog) isEnding() bool { return p.isDiscarded() || p.d.stopped() }

// noteError records an error for Dispatcher.SpillLogs.
func (p *spillLog) noteError(err error) {
	if p.isEnding() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.why = err
}

// target returns the current destination, which changes when an unplaced address is resolved.
func (p *spillLog) target() Destination {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	return p.queue.dest
}

// tryDrain delivers all spilled records in order, then switches the queue back to its destination.
// It probes the destination before reading anything. The caller must retry on error.
func (p *spillLog) tryDrain() error {
	probe := commitBatch{direct: p.at.dedup}
	if err := p.d.send(p.target(), &probe); err != nil {
		return err
	}

	p.d.permits.drain.acquire()
	defer p.endDrain()
	if p.isEnding() {
		return errSpillEnded
	}
	log, err := p.openForDrain()
	if err != nil {
		p.d.emit(SpillFailed{p.at.key(), err})
		return err
	}
	if log != nil {
		err = p.drainToEnd(log)
	}
	p.d.resumeQueue(p, err == nil)
	return err
}

// openForDrain returns the log. If it was never written to, openForDrain closes it permanently and
// returns nil.
func (p *spillLog) openForDrain() (*wal.Log, error) {
	p.file.Lock()
	defer p.file.Unlock()
	if !p.used {
		p.ended = true
		return nil, p.close()
	}
	return p.open()
}

// endDrain gives up the permit to drain, and the files that it covers.
func (p *spillLog) endDrain() {
	p.file.Lock()
	defer p.file.Unlock()
	p.suspend()
	p.d.permits.drain.release()
}

// drainToEnd drains the log and closes it permanently, with a durable checkpoint at its end, so
// that a restart redelivers nothing.
func (p *spillLog) drainToEnd(log *wal.Log) error {
	p.mu.Lock()
	reader := log.NewReader(p.done)
	p.mu.Unlock()
	err := p.drain(log, reader)
	readTo := reader.Position()
	reader.Close()
	if err != nil {
		return err
	}
	p.checkDrained(log, readTo)

	p.file.Lock()
	defer p.file.Unlock()
	// A failed append closes the log, and the next opens another, which the reader has not seen.
	if p.log != log {
		return errSpillReopened
	}
	// An earlier drain may have failed to store the checkpoint. If this fails too, the next open
	// replaces the file.
	err = errors.Join(log.SetCheckpoint(readTo), p.close())
	p.ended = err == nil
	return err
}

// drain delivers records until the log is empty and no more can arrive.
func (p *spillLog) drain(log *wal.Log, reader *wal.Reader) error {
	// When the log first appears empty, its queue may be about to append more. So drain pauses the
	// queue and reads again, and only an empty read after that is final.
	paused := false
	for limit := 1; ; limit = drainRecords { // risk only one message on the first attempt
		if p.isEnding() {
			return errSpillEnded
		}
		b, err := readSpilled(reader, limit, p.d.env.Limit(drainBytes))
		if err != nil {
			return err
		}
		switch {
		case len(b.records) > 0:
			err = p.deliver(log, b)
		case paused:
			return nil
		default:
			p.d.env.Point("dispatch: spill log found empty, queue not paused")
			paused = p.d.pauseQueue(p)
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
func (p *spillLog) deliver(log *wal.Log, b spillBatch) error {
	d := p.d
	b.direct = p.at.dedup
	start := d.now()
	n := len(b.records) // before send removes any
	if err := d.send(p.target(), &b.commitBatch); err != nil {
		return err
	}
	d.report(&b.commitBatch, d.now().Sub(start))
	d.emit(SpillDelivered{p.at.key(), n - len(b.dropped) - b.hashed})
	p.mu.Lock()
	p.done = b.next
	p.end = max(p.end, b.next) // an append that has failed, or not returned yet, has not raised it
	p.mu.Unlock()
	return log.SetCheckpoint(b.next)
}

// pauseQueue stops p's queue from starting commits. If one is in flight, it waits and returns
// false.
func (d *Dispatcher) pauseQueue(p *spillLog) bool {
	d.mu.Lock()
	p.queue.paused = true
	busy := p.queue.inFlight > 0 || p.writers > 0
	d.mu.Unlock()
	if busy {
		p.wake.Park() // woken by commitDone, spillHashed, discard and Stop
	}
	return !busy
}

// resumeQueue undoes pauseQueue. If the log is empty, the queue switches back to its destination.
func (d *Dispatcher) resumeQueue(p *spillLog, empty bool) {
	d.mu.Lock()
	p.queue.paused = false
	if empty {
		p.queue.spill = nil
		p.queue.failing = false
		p.queue.backoff = 0
		d.emit(SpillEnded{p.at.key(), p.at.Incarnation, p.at.dedup})
	}
	if p.queue.isFinished() {
		d.forget(p.queue)
	}
	d.mu.Unlock()
	d.Wake()
}

// stop closes the log at shutdown.
func (p *spillLog) stop() {
	err := p.finish()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeErr = err
}

// remove deletes an empty log's files, retrying on failure.
func (p *spillLog) remove() {
	for pause := minDrainRetry; ; pause = min(2*pause, MaxDrainRetry) {
		err := p.d.dirs.remove(p.at)
		if err == nil {
			p.d.forgetSpill(p)
			return
		}
		p.d.emit(SpillFailed{p.at.key(), err})
		until := p.d.now().Add(pause)
		for p.d.now() < until {
			if p.d.stopped() {
				return // the next run finds an empty log
			}
			p.wake.ParkUntil(until)
		}
	}
}

// destroy removes the log and its contents after the topic was deleted.
func (p *spillLog) destroy() {
	p.file.Lock()
	p.close()
	p.ended = true
	p.file.Unlock()
	p.mu.Lock()
	n := p.end - p.done
	p.mu.Unlock()
	p.d.emit(SpillDiscarded{p.at.key(), p.at.Incarnation, int64(n)})
	p.remove()
}
