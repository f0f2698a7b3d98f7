package dispatch

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/segment"
	"narad/wal"
)

// A destination can fail for weeks, because a partition is corrupt, a directory is unreadable or a
// topic is missing. Its messages were acknowledged with a 202 and must be kept, but they would pin
// the WAL checkpoint and the WAL would grow without bound. After SpillAfter they therefore move to
// a per-destination spill log. All later messages for that address follow them, in order, until the
// destination recovers and the spill log has been drained.
//
//	queue ──► destination                 while it works, and for SpillAfter after it fails
//	queue ──► spill log ──► destination   until the spill log is empty
//	queue ──► destination                 the spill log is removed
//
// The WAL is done with a message once it is synced in the spill log, and the spill log is done with
// it once the destination confirms it. The message keeps its origin throughout.
//
//	crash after          state at restart
//	spilled, synced      in both logs; the spill log does not append it again
//	checkpoint passed    in the spill log
//	delivered            in the spill log and the partition, which deduplicates by origin
//	spill log drained    an empty spill log, which is removed

// SpillAfter is how long a destination must fail before its messages are spilled, if no sibling can
// take them.
const ParkAfter = 3 * time.Second

// Spill log limits.
const (
	// maxSpillLogs limits the number of spill logs, because each one costs files, a task and
	// memory. Beyond it, failing destinations keep their messages in the WAL.
	parkedMost    = 256
	parkedBatch   = 64 << 10 // write buffer size in bytes
	parkedHandles = 4        // open files per spill log
)

// errSpillEnded is returned by a spill log that is permanently closed.
var errParkedEnded = errors.New("dispatch: the spill log is closed")

// errSpillLost reports a spill log that only the operator can restore.
var errParkedLost = errors.New("spilled messages are missing")

// spillLog is one queue's spill log, stored in ingress/parked/<address>. It holds WAL records, each
// prefixed with its origin.
type parkedLog struct {
	d     *Dispatcher
	queue *sendQueue
	at    Address
	wake  *env.Waiter // wakes run

	file   *env.Mutex // held across I/O; guards the fields below
	log    *wal.Log   // nil if not open
	ended  bool       // never to be reopened
	used   bool       // may contain records
	parked map[record.Origin]struct{}
	below  uint64 // WAL records at or above this are not in spilled

	mu        sync.Mutex // guards the fields below
	discarded bool       // the topic was deleted
	end       uint64     // last known end of the log
	done      uint64     // records below this have been delivered
	sinceMs   int64      // when the oldest record was spilled, in Unix milliseconds; 0 if unknown
	why       error      // last error from the destination or this log
	closed    error      // result of closing the log in Stop
}

func newParkedLog(d *Dispatcher, q *sendQueue, at Address) *parkedLog {
	return &parkedLog{d: d, queue: q, at: at, wake: d.env.NewWaiter(), file: d.env.NewMutex()}
}

// divert starts spilling a queue whose destination has been failing for too long. It needs d.mu.
func (d *Dispatcher) divert(q *sendQueue, now env.Instant, why error) {
	if q.parked != nil || q.retired || now < q.since.Add(ParkAfter) {
		return
	}
	at := q.dest.Address()
	if back, ok := parseAddress(at.dirName()); !ok || back != at {
		return
	}
	if d.isParked(at) { // its previous spill log is still being removed
		return
	}
	if most := d.parkedMost(); len(d.parked) >= most {
		err := fmt.Errorf("the limit of %d spill logs is reached; its messages are holding back "+
			"the ingress WAL: %w", most, why)
		d.emit(ParkingFailed{q.key, err})
		return
	}
	q.parked = newParkedLog(d, q, at)
	q.parked.why = why
	d.park(q.parked, emptyFirst)
}

// startSpill starts a spill log's task, which first probes the destination after pause. It needs
// d.mu.
func (d *Dispatcher) park(p *parkedLog, pause time.Duration) {
	d.parked = append(d.parked, p)
	d.emit(ParkingBegan{p.at.key(), p.at.Incarnation, p.at.path(), p.why})
	d.tasks.Go("parked log", func() { p.run(pause) })
}

// forgetSpill unregisters a spill log whose files have been removed.
func (d *Dispatcher) forgetParked(p *parkedLog) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.parked = slices.DeleteFunc(d.parked, func(o *parkedLog) bool { return o == p })
}

func (d *Dispatcher) isParked(at Address) bool {
	for _, p := range d.parked {
		if p.at == at {
			return true
		}
	}
	return false
}

func (d *Dispatcher) parkedMost() int {
	if d.opts.Files > 0 {
		return min(max(d.opts.Files/parkedHandles, 4), parkedMost)
	}
	return parkedMost
}

// markSpilled marks the in-flight records as done once they are in the spill log. It needs d.mu.
func (d *Dispatcher) parkedAll(q *sendQueue) {
	seqs := make([]uint64, 0, q.inFlight)
	for _, r := range q.batch() {
		d.window.done(r.seq)
		seqs = append(seqs, r.seq)
	}
	d.emit(Parked{q.key, q.dest.Address().Incarnation, seqs})
}

// take durably appends records, skipping those that the log already has. A crash or a failed write
// can leave records in both logs.
func (p *parkedLog) take(records []segment.Record) error {
	if with := p.d.opts.WithSpace; with != nil {
		return with(records, func() error { return p.write(records) })
	}
	return p.write(records)
}

func (p *parkedLog) write(records []segment.Record) error {
	p.file.Lock()
	defer p.file.Unlock()
	log, err := p.open()
	if err != nil {
		return err
	}
	if payloads := p.encode(records); len(payloads) > 0 {
		p.used = true
		if _, err := log.Append(payloads...); err != nil {
			p.close() // it rejects appends until reopened
			return fmt.Errorf("write spill log %s: %w", p.at.path(), err)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end = log.Next()
	if p.sinceMs == 0 {
		p.sinceMs = p.d.env.Wall().UnixMilli()
	}
	return nil
}

// encode returns the payloads of the records that have not been spilled yet. It needs p.file.
func (p *parkedLog) encode(records []segment.Record) (payloads [][]byte) {
	size, now := 0, p.d.env.Wall().UnixMilli()
	for _, r := range records {
		size += record.ParkedSize(p.produce(r, now))
	}
	buf := make([]byte, 0, size)
	for _, r := range records {
		if _, has := p.parked[r.Origin]; has {
			continue
		}
		begin := len(buf)
		buf = record.AppendParked(buf, r.Origin, p.produce(r, now))
		payloads = append(payloads, buf[begin:])
	}
	if last := records[len(records)-1]; last.Origin.Seq >= p.below {
		p.parked = nil // later records cannot be duplicates
	}
	return payloads
}

// produce converts a record to the form stored in the spill log.
func (p *parkedLog) produce(r segment.Record, nowMs int64) record.Produce {
	m := p.at.produce()
	m.Key, m.Payload, m.CreatedMs = r.Key, r.Payload, nowMs
	return m
}

// open returns the log, opening it if necessary. It needs p.file.
func (p *parkedLog) open() (*wal.Log, error) {
	if p.ended {
		return nil, errParkedEnded
	}
	if p.log != nil {
		return p.log, nil
	}
	p.mu.Lock()
	end := p.end
	p.mu.Unlock()
	dir, err := p.d.dirs.open(p.at, end > 0)
	if err != nil {
		return nil, fmt.Errorf("open spill log %s: %w", p.at.path(), err)
	}
	if p.log, err = p.openIn(dir, end); err != nil {
		return nil, fmt.Errorf("spill log %s: %w", p.at.path(), err)
	}
	return p.log, nil
}

// openIn opens the log in dir and checks that it extends to end.
func (p *parkedLog) openIn(dir vfs.Dir, end uint64) (*wal.Log, error) {
	first := uint64(0)
	o := wal.Options{SegmentBytes: p.d.opts.SegmentBytes, BatchBytes: parkedBatch}
	o.Location = vfs.Location{Root: p.d.opts.Root, Path: p.at.path()}
	o.Event = func(v wal.Event) {
		switch v := v.(type) {
		case wal.Recovered:
			first = v.First
		case wal.Damaged:
			if v.Lost > 0 {
				p.d.emit(ParkedDamaged{p.at.key(), p.at.path(), v})
			}
		}
	}
	log, err := wal.Open(p.d.env, dir, o)
	if err != nil {
		return nil, err
	}
	if err := p.recall(log, first, end); err != nil {
		log.Close()
		return nil, err
	}
	return log, nil
}

// load reads the state of a newly opened log whose first record is first. It needs p.file.
func (p *parkedLog) recall(log *wal.Log, first, end uint64) error {
	next := log.Next()
	if next < end {
		return fmt.Errorf("%w: the log ended at record %d but now ends at %d: restore it, or stop "+
			"the engine and remove the file %s to continue without the missing messages",
			errParkedLost, end, next, statefile.CleanMarkName)
	}
	done, _ := log.Checkpoint()
	p.mu.Lock()
	done = max(done, p.done)
	p.mu.Unlock()
	since, err := parkedAt(log, done)
	if err == nil {
		err = p.recallOrigins(log, first)
	}
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end, p.done, p.sinceMs = next, done, since
	return nil
}

// spilledAt returns when record seq was spilled, in Unix milliseconds, or 0 if it does not exist.
func parkedAt(log *wal.Log, seq uint64) (ms int64, err error) {
	reader := log.NewReader(seq)
	defer reader.Close()
	_, payload, ok, err := reader.Next()
	if err != nil || !ok {
		return 0, err
	}
	_, r, err := record.ParseParked(payload)
	return r.CreatedMs, err
}

// loadOrigins reads the origins of records that may also be in the WAL. They are the most recently
// spilled ones, and no more numerous than the WAL records above the checkpoint.
func (p *parkedLog) recallOrigins(log *wal.Log, first uint64) error {
	ingress := p.d.log
	checkpoint, _ := ingress.Checkpoint()
	p.below = ingress.Next()
	p.parked = make(map[record.Origin]struct{})
	from := log.Next() - min(log.Next(), p.below-checkpoint)
	reader := log.NewReader(max(first, from))
	defer reader.Close()
	for {
		_, payload, ok, err := reader.Next()
		if errors.Is(err, wal.ErrCompacted) { // segments below the checkpoint can be removed at any time
			from, _ = log.Checkpoint()
			reader.Seek(from)
			continue
		}
		if err != nil || !ok {
			return err
		}
		origin, _, err := record.ParseParked(payload)
		if err != nil {
			return err
		}
		if origin.Seq >= checkpoint { // earlier records are never dispatched again
			p.parked[origin] = struct{}{}
		}
	}
}

// close closes the log if it is open. On success its checkpoint is durable. It needs p.file.
func (p *parkedLog) close() error {
	log := p.log
	p.log = nil
	if log == nil {
		return nil
	}
	return log.Close()
}

// finish closes the log permanently. If it fails, the log can be reopened.
func (p *parkedLog) finish() error {
	p.file.Lock()
	defer p.file.Unlock()
	err := p.close()
	p.ended = err == nil
	return err
}
