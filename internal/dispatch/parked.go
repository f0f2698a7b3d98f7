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

// A destination can fail for weeks: a partition that is damaged, a directory that may not be read,
// a topic that is missing. Its messages got a 202, so they must stay. But the checkpoint of the
// ingress log cannot pass them, and the log would grow without end. So after ParkAfter they move to
// a log of their own, the parked log. All later messages for the same address follow, in order,
// until the destination works again and has taken all of them.
//
//	queue ──► destination                  while it works, and for ParkAfter after it failed
//	queue ──► parked log ──► destination   until the parked log is empty
//	queue ──► destination                  the parked log is removed
//
// A message is done for the ingress log when a sync covers it in the parked log, and for the parked
// log when the destination has confirmed it. It keeps its origin all the way.
//
//	crash after          what the next start finds
//	parked, synced       the message in both logs: the parked log does not take it again
//	checkpoint passed    the message in the parked log
//	delivered            the message in the parked log and in the partition, which knows its origin
//	parked log empty     an empty parked log, which it removes

// ParkAfter is how long a destination fails before its messages go to a parked log, if no sibling
// takes them.
const ParkAfter = 3 * time.Second

// Bounds of parked logs.
const (
	// parkedMost is how many parked logs there may be, because each of them takes files, a task and
	// memory. Further destinations that fail keep their messages in the ingress log.
	parkedMost    = 256
	parkedBatch   = 64 << 10 // bytes of the buffer for the next write of a parked log
	parkedHandles = 4        // files that one parked log holds open
)

// errParkedEnded reports a parked log that takes nothing any more.
var errParkedEnded = errors.New("dispatch: the parked log has ended")

// errParkedLost reports a parked log that only the operator can bring back.
var errParkedLost = errors.New("parked messages are missing")

// parkedLog is the parked log of one queue, in ingress/parked/<address>. It holds records of the
// ingress log, each with its origin: see [record.ParseParked].
type parkedLog struct {
	d     *Dispatcher
	queue *sendQueue
	at    Address
	wake  *env.Waiter // of its task

	file   *env.Mutex // spans I/O; guards the fields below
	log    *wal.Log   // nil: not open
	ended  bool       // it is never opened again
	used   bool       // there may be something in it
	parked map[record.Origin]struct{}
	below  uint64 // an ingress record from here on is not in parked

	mu        sync.Mutex // guards the fields below
	discarded bool       // its topic is gone
	end       uint64     // how far the log goes, or went when it was last known
	done      uint64     // records below have been delivered
	sinceMs   int64      // when the oldest record was parked, in unix milliseconds; 0: not known
	why       error      // the last error of the destination or of this log
	closed    error      // of closing the log at Stop
}

func newParkedLog(d *Dispatcher, q *sendQueue, at Address) *parkedLog {
	return &parkedLog{d: d, queue: q, at: at, wake: d.env.NewWaiter(), file: d.env.NewMutex()}
}

// divert gives a queue a parked log if its destination has failed for too long. It needs d.mu.
func (d *Dispatcher) divert(q *sendQueue, now env.Instant, why error) {
	if q.parked != nil || q.retired || now < q.since.Add(ParkAfter) {
		return
	}
	at := q.dest.Address()
	if back, ok := parseAddress(at.dirName()); !ok || back != at {
		return
	}
	if d.isParked(at) { // an earlier log of it is still being removed
		return
	}
	if most := d.parkedMost(); len(d.parked) >= most {
		err := fmt.Errorf("there are %d parked logs already; its messages hold back "+
			"the ingress log: %w", most, why)
		d.emit(ParkingFailed{q.key, err})
		return
	}
	q.parked = newParkedLog(d, q, at)
	q.parked.why = why
	d.park(q.parked, emptyFirst)
}

// park starts the task of a parked log, which asks the destination after the pause. It needs d.mu.
func (d *Dispatcher) park(p *parkedLog, pause time.Duration) {
	d.parked = append(d.parked, p)
	d.emit(ParkingBegan{p.at.key(), p.at.Incarnation, p.at.path(), p.why})
	d.tasks.Go("parked log", func() { p.run(pause) })
}

// forgetParked forgets a parked log whose files are gone.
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

// parkedMost returns how many parked logs there may be.
func (d *Dispatcher) parkedMost() int {
	if d.opts.Files > 0 {
		return min(max(d.opts.Files/parkedHandles, 4), parkedMost)
	}
	return parkedMost
}

// parkedAll marks the records in flight, which are in the parked log, as done. It needs d.mu.
func (d *Dispatcher) parkedAll(q *sendQueue) {
	seqs := make([]uint64, 0, q.inFlight)
	for _, r := range q.batch() {
		d.window.done(r.seq)
		seqs = append(seqs, r.seq)
	}
	d.emit(Parked{q.key, q.dest.Address().Incarnation, seqs})
}

// take makes records durable in the parked log. It leaves out the records that the log has already:
// a crash, or a write that failed, can have left them in both logs.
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
			p.close() // it takes nothing until it is opened again
			return fmt.Errorf("write parked log %s: %w", p.at.path(), err)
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

// encode returns the payloads for the records that are not parked yet. It needs p.file.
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
		p.parked = nil // the rest was never parked
	}
	return payloads
}

// produce returns the message of a record in the form in which the parked log stores it.
func (p *parkedLog) produce(r segment.Record, nowMs int64) record.Produce {
	m := p.at.produce()
	m.Key, m.Payload, m.CreatedMs = r.Key, r.Payload, nowMs
	return m
}

// open returns the log, which it opens when needed. It needs p.file.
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
		return nil, fmt.Errorf("open parked log %s: %w", p.at.path(), err)
	}
	if p.log, err = p.openIn(dir, end); err != nil {
		return nil, fmt.Errorf("parked log %s: %w", p.at.path(), err)
	}
	return p.log, nil
}

// openIn opens the log in its directory. It must go as far as end.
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

// recall reads the state of a log that was just opened and has records from first on. It needs
// p.file.
func (p *parkedLog) recall(log *wal.Log, first, end uint64) error {
	next := log.Next()
	if next < end {
		return fmt.Errorf("%w: it ended before record %d and ends before %d now: restore it, or stop "+
			"the engine and remove the file %s to go on without what is missing",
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

// parkedAt returns when a record was parked, in unix milliseconds, 0 when there is none at seq.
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

// recallOrigins reads the origins of the records that the ingress log may have as well. These are
// at most as many as there are above its checkpoint, and they were parked last.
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
		if errors.Is(err, wal.ErrCompacted) { // segments below the checkpoint can go at any time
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
		if origin.Seq >= checkpoint { // the others are never handed out again
			p.parked[origin] = struct{}{}
		}
	}
}

// close closes the log, if it is open. After a nil error its checkpoint is durable. It needs
// p.file.
func (p *parkedLog) close() error {
	log := p.log
	p.log = nil
	if log == nil {
		return nil
	}
	return log.Close()
}

// finish closes the log for good. After an error it can be opened again.
func (p *parkedLog) finish() error {
	p.file.Lock()
	defer p.file.Unlock()
	err := p.close()
	p.ended = err == nil
	return err
}
