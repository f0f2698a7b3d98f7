package dispatch

import (
	"errors"
	"time"

	"narad/internal/record"
	"narad/segment"
	"narad/wal"
)

// Parameters for draining a spill log.
const (
	emptyRetryMin = 500 * time.Millisecond // backoff after a failure
	emptyRetryMax = 10 * time.Second
	emptyFirst    = 2 * time.Second // long enough for the queue to have tried to spill
	emptyRecords  = 256             // per commit, after the first
	emptyBytes    = 1 << 20
	emptyAtOnce   = 16 // spill logs that may hold a batch in memory at once
)

// errDrainLimit reports that maxDraining spill logs are already being drained.
var errManyEmpty = errors.New("dispatch: waiting for other spill logs to drain")

// run is the spill log's task. It probes the destination with backoff until it accepts records,
// then delivers the spilled ones and removes the log.
func (p *parkedLog) run(pause time.Duration) {
	for ; ; pause = min(max(2*pause, emptyRetryMin), p.longestPause()) {
		p.rest(pause)
		switch {
		case p.d.stopped():
			p.stop()
			return
		case p.isDiscarded():
			p.throwAway()
			return
		}
		err := p.empty()
		if err == nil {
			p.remove()
			return
		}
		if err == errManyEmpty {
			pause = 0
		} else {
			p.note(err)
		}
	}
}

// maxPause is short for remote partitions, which usually fail only because their node is
// restarting.
func (p *parkedLog) longestPause() time.Duration {
	if p.target().Reach() != Here {
		return probeEvery
	}
	return emptyRetryMax
}

// sleep waits for pause, or until the log is discarded or the dispatcher stops.
func (p *parkedLog) rest(pause time.Duration) {
	until := p.d.now().Add(pause)
	for p.d.now() < until && !p.isEnding() {
		p.wake.ParkUntil(until)
	}
}

// discard asks run to delete the spilled records. It needs d.mu.
func (p *parkedLog) discard() {
	p.mu.Lock()
	p.discarded = true
	p.mu.Unlock()
	p.wake.Unpark()
}

func (p *parkedLog) isDiscarded() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.discarded
}

func (p *parkedLog) isEnding() bool { return p.isDiscarded() || p.d.stopped() }

// note records an error for Dispatcher.SpillLogs.
func (p *parkedLog) note(err error) {
	if p.isEnding() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.why = err
}

// target returns the current destination, which changes when an unplaced address is resolved.
func (p *parkedLog) target() Destination {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	return p.queue.dest
}

// tryDrain delivers all spilled records in order, then switches the queue back to its destination.
// It probes the destination before reading anything. The caller must retry on error.
func (p *parkedLog) empty() error {
	if err := p.d.send(p.target(), &shipment{}); err != nil {
		return err
	}
	if !p.d.beginEmptying() {
		return errManyEmpty
	}
	defer p.d.endEmptying()
	log, err := p.openToEmpty()
	if err != nil {
		p.d.emit(ParkingFailed{p.at.key(), err})
		return err
	}
	if log != nil {
		if err = p.drain(log); err == nil {
			err = p.finish() // makes the checkpoint durable, so a restart redelivers nothing
		}
	}
	p.d.resume(p, err == nil)
	return err
}

// openForDrain returns the log. If it was never written to, openForDrain closes it permanently and
// returns nil.
func (p *parkedLog) openToEmpty() (*wal.Log, error) {
	p.file.Lock()
	defer p.file.Unlock()
	if !p.used {
		p.ended = true
		return nil, nil
	}
	return p.open()
}

func (d *Dispatcher) beginEmptying() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.emptying >= emptyAtOnce {
		return false
	}
	d.emptying++
	return true
}

func (d *Dispatcher) endEmptying() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.emptying--
}

// drain delivers records until the log is empty and no more can arrive.
func (p *parkedLog) drain(log *wal.Log) error {
	p.mu.Lock()
	reader := log.NewReader(p.done)
	p.mu.Unlock()
	defer reader.Close()
	halted := false                        // the queue starts no commits, so no more records can arrive
	for most := 1; ; most = emptyRecords { // risk only one message on the first attempt
		if p.isEnding() {
			return errParkedEnded
		}
		b, err := readParked(reader, most)
		if err != nil {
			return err
		}
		switch {
		case len(b.records) > 0:
			err = p.deliver(log, b)
		case halted:
			return nil
		default:
			halted = p.d.halt(p)
		}
		if err != nil {
			return err
		}
	}
}

// spillBatch is a batch read from a spill log.
type parkedRun struct {
	shipment
	bytes int
	next  uint64 // the first record after the batch
}

// readSpilled reads up to limit messages. It returns none at the end of the log.
func readParked(reader *wal.Reader, most int) (b parkedRun, err error) {
	for len(b.records) < most && b.bytes < emptyBytes {
		seq, payload, ok, err := reader.Next()
		if err != nil || !ok {
			return b, err
		}
		buf := append([]byte(nil), payload...) // the reader reuses its buffer
		origin, r, err := record.ParseParked(buf)
		if err != nil {
			return b, err
		}
		if len(b.records) > 0 && origin.Source() != b.records[0].Origin.Source() {
			reader.Seek(seq) // the WAL was replaced at this point
			break
		}
		b.records = append(b.records, segment.Record{Key: r.Key, Payload: r.Payload, Origin: origin})
		b.bytes += len(r.Key) + len(r.Payload)
		b.next = seq + 1
	}
	return b, nil
}

// deliver commits a batch and advances the spill log's checkpoint past it.
func (p *parkedLog) deliver(log *wal.Log, b parkedRun) error {
	d := p.d
	start, n := d.now(), len(b.records)
	if err := d.send(p.target(), &b.shipment); err != nil {
		return err
	}
	d.report(&b.shipment, d.now().Sub(start))
	d.emit(ParkedDelivered{p.at.key(), n - len(b.dropped)})
	p.mu.Lock()
	p.done = b.next
	p.mu.Unlock()
	return log.SetCheckpoint(b.next)
}

// halt stops p's queue from starting commits. If one is in flight, halt waits and returns false.
func (d *Dispatcher) halt(p *parkedLog) bool {
	d.mu.Lock()
	p.queue.returning = true
	busy := p.queue.inFlight > 0
	d.mu.Unlock()
	if busy {
		p.wake.Park() // woken by commitDone, discard and Stop
	}
	return !busy
}

// resume undoes halt. If the log is empty, the queue switches back to its destination.
func (d *Dispatcher) resume(p *parkedLog, empty bool) {
	d.mu.Lock()
	p.queue.returning = false
	if empty {
		p.queue.parked, p.queue.failing, p.queue.pause = nil, false, 0
		d.emit(ParkingEnded{p.at.key(), p.at.Incarnation})
	}
	if p.queue.isOver() {
		d.forget(p.queue)
	}
	d.mu.Unlock()
	d.Wake()
}

// stop closes the log at shutdown.
func (p *parkedLog) stop() {
	err := p.finish()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = err
}

// remove deletes an empty log's files, retrying on failure.
func (p *parkedLog) remove() {
	for pause := emptyRetryMin; ; pause = min(2*pause, emptyRetryMax) {
		err := p.d.dirs.remove(p.at)
		if err == nil {
			p.d.forgetParked(p)
			return
		}
		p.d.emit(ParkingFailed{p.at.key(), err})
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
func (p *parkedLog) throwAway() {
	p.file.Lock()
	p.close()
	p.ended = true
	p.file.Unlock()
	p.mu.Lock()
	n := p.end - p.done
	p.mu.Unlock()
	p.d.emit(ParkedDiscarded{p.at.key(), p.at.Incarnation, int64(n)})
	p.remove()
}
