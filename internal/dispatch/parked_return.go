package dispatch

import (
	"errors"
	"time"

	"narad/internal/record"
	"narad/segment"
	"narad/wal"
)

// Steps of emptying a parked log.
const (
	emptyRetryMin = 500 * time.Millisecond // pauses after a failure
	emptyRetryMax = 10 * time.Second
	emptyFirst    = 2 * time.Second // by then the queue has tried to park something
	emptyRecords  = 256             // of one commit, after the first
	emptyBytes    = 1 << 20
	emptyAtOnce   = 16 // parked logs that have a commit in memory at a time
)

// errManyEmpty reports that as many parked logs are being emptied as may be.
var errManyEmpty = errors.New("dispatch: other parked logs are emptied first")

// run is the task of a parked log. After a pause it asks the destination, again and again, until
// that takes records, and then delivers the parked ones. It ends with the parked log.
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

// longestPause is short in a cluster, where a partition usually fails because its node restarts.
func (p *parkedLog) longestPause() time.Duration {
	if p.target().Reach() != Here {
		return probeEvery
	}
	return emptyRetryMax
}

// rest waits until the pause is over or the log has to end.
func (p *parkedLog) rest(pause time.Duration) {
	until := p.d.now().Add(pause)
	for p.d.now() < until && !p.isEnding() {
		p.wake.ParkUntil(until)
	}
}

// discard has the parked records thrown away. It needs d.mu.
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

// note keeps an error for Dispatcher.Parked.
func (p *parkedLog) note(err error) {
	if p.isEnding() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.why = err
}

// target returns the destination of the messages. It changes when an unplaced address gets one.
func (p *parkedLog) target() Destination {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	return p.queue.dest
}

// empty delivers all that is parked, in order, and then lets the queue send to its destination
// again. After an error it has to be called again. It asks whether the destination is ready before
// it reads anything.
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
			err = p.finish() // its checkpoint is durable: no start hands anything out again
		}
	}
	p.d.resume(p, err == nil)
	return err
}

// openToEmpty returns the log. If nothing was ever written to it, it returns nil, and the log is
// never opened any more.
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

// drain delivers until nothing is left and nothing can come.
func (p *parkedLog) drain(log *wal.Log) error {
	p.mu.Lock()
	reader := log.NewReader(p.done)
	p.mu.Unlock()
	defer reader.Close()
	halted := false                        // the queue begins no commit, so nothing more can come
	for most := 1; ; most = emptyRecords { // one message alone is at stake first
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

// parkedRun is a run of messages from a parked log.
type parkedRun struct {
	shipment
	bytes int
	next  uint64 // the record behind it
}

// readParked reads at most so many messages, none at the end of the log.
func readParked(reader *wal.Reader, most int) (b parkedRun, err error) {
	for len(b.records) < most && b.bytes < emptyBytes {
		seq, payload, ok, err := reader.Next()
		if err != nil || !ok {
			return b, err
		}
		buf := append([]byte(nil), payload...) // the reader uses its own again
		origin, r, err := record.ParseParked(buf)
		if err != nil {
			return b, err
		}
		if len(b.records) > 0 && origin.Source() != b.records[0].Origin.Source() {
			reader.Seek(seq) // the ingress log was replaced here
			break
		}
		b.records = append(b.records, segment.Record{Key: r.Key, Payload: r.Payload, Origin: origin})
		b.bytes += len(r.Key) + len(r.Payload)
		b.next = seq + 1
	}
	return b, nil
}

// deliver commits a run and moves the checkpoint of the parked log behind it.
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

// halt lets the queue of a parked log begin no more commits, and waits for a commit in flight. It
// reports whether there was none.
func (d *Dispatcher) halt(p *parkedLog) bool {
	d.mu.Lock()
	p.queue.returning = true
	busy := p.queue.inFlight > 0
	d.mu.Unlock()
	if busy {
		p.wake.Park() // commitDone wakes it, and so do discard and Stop
	}
	return !busy
}

// resume lets the queue of a parked log go on: to its destination, or as before.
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

// stop closes the log with the engine.
func (p *parkedLog) stop() {
	err := p.finish()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = err
}

// remove removes the files of an empty log. It tries again after a failure, which harms nothing.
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
				return // the next start finds an empty log
			}
			p.wake.ParkUntil(until)
		}
	}
}

// throwAway removes a log with what is in it: its topic is gone.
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
