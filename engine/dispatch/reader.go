package dispatch

import (
	"errors"
	"fmt"
	"slices"

	"narad/env"
	"narad/internal/record"
	"narad/wal"
)

// Read batching.
const (
	readChunk  = 1024 // records read before commits are started
	readNear   = 256  // scan to a skipped record this close; seek to a more distant one
	runRecords = 64   // records placed per lock acquisition
)

// logReader reads new WAL records and rereads skipped ones.
type logReader struct {
	fresh *wal.Reader    // reads each record for the first time
	again *wal.Reader    // rereads skipped records
	ahead *wal.Reader    // the scout's, or nil (laggard.go)
	pos   uint64         // the next record that again reads
	like  record.Produce // topic and incarnation of the last new record
}

func (in *logReader) open(log *wal.Log, from uint64) {
	in.fresh = log.NewReader(from)
	in.again = log.NewReader(from)
	in.pos = from
}

func (in *logReader) close() {
	in.fresh.Close()
	in.again.Close()
	in.closeAhead()
}

// read queues durable records: first skipped ones that now fit, because they are older, then new
// ones. It reports whether more work may be available immediately.
func (d *Dispatcher) read() (more bool, err error) {
	skippedMore, err := d.readSkipped()
	if err != nil {
		return false, err
	}
	freshMore, err := d.readFresh()
	if err != nil {
		return skippedMore, err
	}
	scoutMore := d.scout()
	return skippedMore || freshMore || scoutMore, nil
}

// readFresh reads new records until it reaches the end of the WAL, readChunk or the window limit.
func (d *Dispatcher) readFresh() (more bool, err error) {
	d.mu.Lock()
	room := d.mayRead()
	d.mu.Unlock()
	for left := readChunk; left > 0; {
		if !room {
			return false, nil
		}
		from := d.reader.fresh.Position()
		seq, payload, ok, err := d.reader.fresh.Next()
		if err != nil || !ok {
			d.passDamage(from)
			return false, err
		}
		var placed int
		placed, room = d.placeRun(seq, payload, min(left, runRecords))
		left -= placed
	}
	return true, nil
}

// passDamage lets the checkpoint advance over corrupt records that the reader has skipped since
// from. Otherwise corruption at the tail would count as backlog until the next produce.
func (d *Dispatcher) passDamage(from uint64) {
	if next := d.reader.fresh.Position(); next > from {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.window.passTo(max(next, d.window.end()))
	}
}

// placeRun places a new record and those already buffered after it, up to limit in total, under a
// single lock acquisition and timestamp. It returns the count and whether more may be read.
func (d *Dispatcher) placeRun(seq uint64, payload []byte, limit int) (placed int, room bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	for ok := true; ok; seq, payload, ok = d.reader.fresh.Buffered() {
		if seq >= d.window.end() { // otherwise it is a lone record, which has its place
			d.place(seq, payload, now)
		}
		placed++
		room = d.mayRead()
		if !room || placed == limit {
			return placed, room
		}
	}
	return placed, room
}

// mayRead reports whether a new record may be read. d.mu must be held.
func (d *Dispatcher) mayRead() bool {
	return d.hasRoom() && !d.isLookAheadFull()
}

// place queues or discards a new record. If earlier records for its address are still unplaced, it
// joins them even though it has a destination, so that it cannot overtake them (E11). d.mu must be
// held.
func (d *Dispatcher) place(seq uint64, payload []byte, now env.Instant) {
	p, dest, err := d.resolve(payload)
	d.window.add(seq)
	if p.Provisional && d.opts.Authority != nil {
		d.keepProvisional(addressOf(p), seq)
	}
	switch {
	case err == nil && !d.isUnplaced(p):
		d.admit(d.queueFor(dest.Address().key(), dest), seq, p, now)
	case errors.Is(err, ErrDiscard):
		d.drop(seq)
	default:
		if err != nil && !errors.Is(err, ErrLater) {
			d.emit(RecordHeld{seq, addressOf(p), err})
		}
		to := unplaced{d, addressOf(p)}
		d.admit(d.queueFor(to.at.key(), to), seq, p, now)
	}
}

// isUnplaced reports whether earlier records for p's address are waiting for a destination. d.mu
// must be held.
func (d *Dispatcher) isUnplaced(p record.Produce) bool {
	return d.unplaced > 0 && d.queues[unplaced{d, addressOf(p)}] != nil
}

// resolve parses and routes a new record. An unparsable record is kept whole, as the payload of a
// message with no address. d.mu must be held.
func (d *Dispatcher) resolve(payload []byte) (record.Produce, Destination, error) {
	p, err := record.ParseProduceLike(payload, d.reader.like)
	if err != nil {
		return record.Produce{Payload: payload}, nil, err
	}
	d.reader.like.Topic, d.reader.like.Incarnation = p.Topic, p.Incarnation
	dest, err := d.route(addressOf(p))
	return p, dest, err
}

// admit queues a record, or skips it if the queue cannot take it or has skipped earlier ones. d.mu
// must be held.
func (d *Dispatcher) admit(q *sendQueue, seq uint64, rec record.Produce, now env.Instant) {
	d.change(q, func() {
		if len(q.skipped) == 0 && d.hasRoomIn(q) {
			q.push(newPending(seq, rec, now))
		} else {
			q.skip(seq)
		}
	})
}

// newPending returns a queue entry that still refers to rec's memory.
func newPending(seq uint64, rec record.Produce, now env.Instant) pending {
	return pending{seq: seq, at: now, key: rec.Key, payload: rec.Payload, fields: rec.Fields}
}

// readSkipped rereads, in WAL order, the skipped records that now fit in their queues.
func (d *Dispatcher) readSkipped() (more bool, err error) {
	for range readChunk {
		seq, ok := d.nextSkipped()
		if !ok || seq >= d.log.Next() { // a lone record may not be durable yet
			return false, nil
		}
		payload, err := d.reader.reread(seq, d.checkpoint())
		if err == errCorrupt {
			d.dropCorrupt(seq)
			continue
		}
		if err != nil {
			return false, err
		}
		rec, err := record.ParseProduce(payload)
		if err != nil {
			rec = record.Produce{Payload: payload} // matches resolve
		}
		if !d.readmit(seq, rec) {
			return false, fmt.Errorf("dispatch: ingress record %d names a different topic than when "+
				"it was first read", seq)
		}
	}
	return true, nil
}

// nextSkipped returns the lowest skipped record whose queue has room.
func (d *Dispatcher) nextSkipped() (lowest uint64, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.behind == 0 || !d.hasRoom() {
		return 0, false
	}
	for _, q := range d.all {
		if len(q.skipped) == 0 || !d.hasRoomIn(q) {
			continue
		}
		if !ok || q.skipped[0] < lowest {
			lowest, ok = q.skipped[0], true
		}
	}
	return lowest, ok
}

// readmit queues a skipped record. It returns false if the record's topic does not match the queue
// that skipped it.
func (d *Dispatcher) readmit(seq uint64, rec record.Produce) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, q := range d.all {
		if len(q.skipped) == 0 || q.skipped[0] != seq || !d.hasRoomIn(q) {
			continue
		}
		if q.dest.Address().Topic != rec.Topic {
			return false
		}
		d.change(q, func() {
			q.skipped = q.skipped[1:]
			q.push(newPending(seq, rec, d.now()))
		})
		return true
	}
	return true // its queue has since been retired
}

// errCorrupt reports a record that was corrupted after it was first read. The WAL has already
// reported it.
var errCorrupt = errors.New("dispatch: the ingress record is permanently corrupt")

// dropCorrupt drops a skipped record that can no longer be read.
func (d *Dispatcher) dropCorrupt(seq uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, q := range d.all {
		if i, found := slices.BinarySearch(q.skipped, seq); found {
			d.change(q, func() { q.skipped = slices.Delete(q.skipped, i, i+1) })
			d.window.done(seq)
			if q.isFinished() {
				d.forget(q)
			}
			return
		}
	}
}

// reread reads a skipped record, which the WAL retains because it is not below the checkpoint. The
// payload is valid until the next call.
func (in *logReader) reread(seq, checkpoint uint64) ([]byte, error) {
	near := in.pos <= seq && seq <= in.pos+readNear
	retained := in.pos >= checkpoint // the WAL may have removed anything below
	if !near || !retained {
		in.again.Seek(seq)
		in.pos = seq
	}
	for {
		got, payload, ok, err := in.again.Next()
		if err != nil {
			return nil, err
		}
		found := ok && got == seq
		if !found && in.again.Position() > seq { // the reader skipped seq as corrupt
			in.pos = in.again.Position()
			return nil, errCorrupt
		}
		if !ok {
			return nil, fmt.Errorf("dispatch: ingress record %d no longer exists", seq)
		}
		in.pos = got + 1
		if found {
			return payload, nil
		}
	}
}
