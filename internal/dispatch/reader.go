package dispatch

import (
	"errors"
	"fmt"
	"slices"

	"narad/env"
	"narad/internal/record"
	"narad/wal"
)

// Steps of reading.
const (
	readChunk  = 1024 // records read before commits are started
	readNear   = 256  // a skipped record so close is reached by reading, a farther one by seeking
	runRecords = 64   // records that are placed under one lock
)

// logReader reads the ingress log: new records, and skipped ones again.
type logReader struct {
	fresh *wal.Reader
	again *wal.Reader
	pos   uint64         // the next record that again reads
	like  record.Produce // topic and incarnation of the last new record
}

func (in *logReader) open(log *wal.Log, from uint64) {
	in.fresh, in.again, in.pos = log.NewReader(from), log.NewReader(from), from
}

func (in *logReader) close() {
	in.fresh.Close()
	in.again.Close()
}

// read queues durable records: first the skipped ones that have room now, because they are older,
// then new ones. It reports whether there may be more to do at once.
func (d *Dispatcher) read() (more bool, err error) {
	skippedMore, err := d.readSkipped()
	if err != nil {
		return false, err
	}
	freshMore, err := d.readFresh()
	return skippedMore || freshMore, err
}

// readFresh reads new records until there is none, the chunk is full, or the window is.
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

// passDamage lets the checkpoint pass the damaged records that the reader has skipped since from.
// Damage at the end of the log would otherwise count as a backlog until the next produce.
func (d *Dispatcher) passDamage(from uint64) {
	if next := d.reader.fresh.Position(); next > from {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.window.passTo(next)
	}
}

// placeRun places a new record and the records that were read from the disk along with it, at most
// so many in all, under one lock and at one instant. It reports how many, and whether another one
// may be read.
func (d *Dispatcher) placeRun(seq uint64, payload []byte, most int) (placed int, room bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	for ok := true; ok; seq, payload, ok = d.reader.fresh.Buffered() {
		d.place(seq, payload, now)
		placed++
		if room = d.mayRead(); !room || placed == most {
			return placed, room
		}
	}
	return placed, room
}

// mayRead reports whether a new record may be read. It needs d.mu.
func (d *Dispatcher) mayRead() bool {
	window, _ := d.limits()
	return d.hasRoom() && d.window.size() < lookAhead*window
}

// place decides where a new record goes. It needs d.mu.
func (d *Dispatcher) place(seq uint64, payload []byte, now env.Instant) {
	p, dest, err := d.resolve(payload)
	d.window.add(seq)
	if p.Unsure && d.opts.Authority != nil {
		d.keepUnsure(addressOf(p), seq)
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

// isUnplaced reports whether earlier records for the same address wait for a destination. It needs
// d.mu.
func (d *Dispatcher) isUnplaced(p record.Produce) bool {
	return d.unplaced > 0 && d.queues[unplaced{d, addressOf(p)}] != nil
}

// resolve finds out where a new record goes. A record that cannot be parsed is kept whole, as the
// payload of a message without an address. It needs d.mu.
func (d *Dispatcher) resolve(payload []byte) (record.Produce, Destination, error) {
	p, err := record.ParseProduceLike(payload, d.reader.like)
	if err != nil {
		return record.Produce{Payload: payload}, nil, err
	}
	d.reader.like.Topic, d.reader.like.Incarnation = p.Topic, p.Incarnation
	dest, err := d.route(addressOf(p))
	return p, dest, err
}

// admit queues a record, or skips it when its queue takes none now or has skipped earlier ones. It
// needs d.mu.
func (d *Dispatcher) admit(q *sendQueue, seq uint64, rec record.Produce, now env.Instant) {
	d.change(q, func() {
		if len(q.skipped) == 0 && d.takes(q) {
			q.push(pending{seq: seq, at: now, key: rec.Key, payload: rec.Payload})
		} else {
			q.skip(seq)
		}
	})
}

// readSkipped reads skipped records that have room now, in the order of the log.
func (d *Dispatcher) readSkipped() (more bool, err error) {
	for range readChunk {
		seq, ok := d.nextSkipped()
		if !ok {
			return false, nil
		}
		payload, err := d.reader.reread(seq, d.checkpoint())
		if err == errRotten {
			d.lose(seq)
			continue
		}
		if err != nil {
			return false, err
		}
		rec, err := record.ParseProduce(payload)
		if err != nil {
			rec = record.Produce{Payload: payload} // as when it was placed
		}
		if !d.readmit(seq, rec) {
			return false, fmt.Errorf("dispatch: ingress record %d is for another topic than when "+
				"it was read first", seq)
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
		if len(q.skipped) > 0 && d.takes(q) && (!ok || q.skipped[0] < lowest) {
			lowest, ok = q.skipped[0], true
		}
	}
	return lowest, ok
}

// readmit queues a record that was skipped. It returns false if the record is for another topic
// than the queue that skipped it.
func (d *Dispatcher) readmit(seq uint64, rec record.Produce) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, q := range d.all {
		if len(q.skipped) == 0 || q.skipped[0] != seq || !d.takes(q) {
			continue
		}
		if q.dest.Address().Topic != rec.Topic {
			return false
		}
		d.change(q, func() {
			q.skipped = q.skipped[1:]
			q.push(pending{seq: seq, at: d.now(), key: rec.Key, payload: rec.Payload})
		})
		return true
	}
	return true // its queue was retired meanwhile
}

// errRotten reports a record that was damaged after it was read. The ingress log has named it.
var errRotten = errors.New("dispatch: the ingress record is damaged for good")

// lose forgets a skipped record that cannot be read any more.
func (d *Dispatcher) lose(seq uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, q := range d.all {
		if i, found := slices.BinarySearch(q.skipped, seq); found {
			d.change(q, func() { q.skipped = slices.Delete(q.skipped, i, i+1) })
			d.window.done(seq)
			return
		}
	}
}

// reread reads a record again. The ingress log keeps it, as everything from the checkpoint on. The
// payload is valid until the next call.
func (in *logReader) reread(seq, checkpoint uint64) ([]byte, error) {
	if seq < in.pos || seq > in.pos+readNear || in.pos < checkpoint {
		in.again.Seek(seq)
		in.pos = seq
	}
	for {
		got, payload, ok, err := in.again.Next()
		if err != nil {
			return nil, err
		}
		if in.again.Position() > seq && (!ok || got != seq) {
			in.pos = in.again.Position()
			return nil, errRotten
		}
		if !ok {
			return nil, fmt.Errorf("dispatch: ingress record %d is not there any more", seq)
		}
		in.pos = got + 1
		if got == seq {
			return payload, nil
		}
	}
}
