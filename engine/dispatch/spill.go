package dispatch

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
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
const SpillAfter = 3 * time.Second

// spillBufferBytes is the size of a spill log's write buffer.
const spillBufferBytes = 64 << 10

// errSpillEnded is returned by a spill log that is permanently closed.
var errSpillEnded = errors.New("dispatch: the spill log is closed")

// errSpillReopened ends a drain whose log was closed by a failed append.
var errSpillReopened = errors.New("dispatch: a write to the spill log failed during its drain")

// errSpillLost reports a spill log that only the operator can restore.
var errSpillLost = errors.New("spilled messages are missing")

// spillLog is one queue's spill log, stored in ingress/parked/<address>. It holds WAL records, each
// prefixed with its origin.
type spillLog struct {
	d       *Dispatcher
	queue   *sendQueue
	at      spillID
	wake    *env.Waiter // wakes run
	writers int         // appends to a dedup log in progress; guarded by Dispatcher.mu

	file      *env.Mutex     // held across I/O; guards the fields below
	log       *wal.Log       // nil if not open
	kept      bool           // it holds a permit to stay open (spillfiles.go)
	suspended *wal.Suspended // if set, reopens the log without recovery
	ended     bool           // never to be reopened
	used      bool           // may contain records
	lowest    uint64         // the lowest sequence number of an origin that this run has written or read
	inherited bool           // it may have records from a previous run that lowest does not cover

	// After a crash or a failed write, the WAL offers records that this log already has. spilled
	// holds their origins until the WAL has passed spilledBelow.
	spilled      map[record.Origin]struct{}
	spilledBelow uint64

	mu        sync.Mutex // guards the fields below
	discarded bool       // the topic was deleted
	end       uint64     // last known end of the log
	done      uint64     // records below this have been delivered
	meanBytes int64      // of a record; 0 if unknown
	sinceMs   int64      // when the oldest record was spilled, in Unix milliseconds; 0 if unknown
	why       error      // last error from the destination or this log
	closeErr  error      // result of closing the log in Stop
}

func newSpillLog(d *Dispatcher, q *sendQueue, at spillID) *spillLog {
	return &spillLog{
		d: d, queue: q, at: at, wake: d.env.NewWaiter(), file: d.env.NewMutex(), lowest: math.MaxUint64,
	}
}

// spillIfOverdue starts spilling a queue whose destination has been failing for too long. q must
// not be spilling, and d.mu must be held.
func (d *Dispatcher) spillIfOverdue(q *sendQueue, now env.Instant, why error) {
	if q.retired || now < q.since.Add(SpillAfter) {
		return
	}
	d.beginSpill(q, why)
}

// beginSpill sends q's next commits to a new spill log, if it can have one. d.mu must be held.
func (d *Dispatcher) beginSpill(q *sendQueue, why error) {
	at := q.dest.Address()
	if parsed, ok := parseAddress(at.dirName()); !ok || parsed != at {
		return // the next run could not tell whose log it is
	}
	if d.isSpilling(at) { // its previous spill log is still being removed
		return
	}
	q.spill = newSpillLog(d, q, spillID{Address: at})
	q.spill.why = why
	d.startSpill(q.spill, firstDrainDelay)
}

// joinSpill moves the records of a failing queue to the queue that owns their spill log.
//
// A partition has one spill log, but an incarnation that has ended can have two queues for it: that
// of its retired destination, and an unplaced one. If the incarnation is quarantined, neither queue
// is ever discarded, so the one without the log would pin the WAL. d.mu must be held.
func (d *Dispatcher) joinSpill(q *sendQueue) {
	s := d.spillOf(spillID{Address: q.dest.Address()})
	if s == nil || s.queue == q || q.retired {
		return
	}
	owner := s.queue
	if owner.spill != s || owner.retired { // the log is being removed
		return
	}
	seqs := d.takeRecords(q)
	d.change(owner, func() { owner.skipAll(seqs) })
	q.transient = true
}

// startSpill starts a spill log's task, which first probes the destination after backoff. d.mu must
// be held.
func (d *Dispatcher) startSpill(s *spillLog, backoff time.Duration) {
	d.spills = append(d.spills, s)
	d.emit(SpillBegan{s.at.key(), s.at.Incarnation, s.at.path(), s.why, s.at.dedup})
	d.tasks.Go("spill log", func() { s.run(backoff) })
}

// forgetSpill unregisters a spill log whose files have been removed.
func (d *Dispatcher) forgetSpill(s *spillLog) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.spills = slices.DeleteFunc(d.spills, func(o *spillLog) bool { return o == s })
}

// isSpilling reports whether an address has a spill log other than a dedup log. d.mu must be held.
func (d *Dispatcher) isSpilling(at Address) bool { return d.spillOf(spillID{Address: at}) != nil }

// spillOf returns a spill log that is active or being removed, or nil. d.mu must be held.
func (d *Dispatcher) spillOf(id spillID) *spillLog {
	for _, s := range d.spills {
		if s.at == id {
			return s
		}
	}
	return nil
}

// markSpilled marks the in-flight records as done once they are in the spill log. d.mu must be
// held.
func (d *Dispatcher) markSpilled(q *sendQueue) {
	seqs := make([]uint64, 0, q.inFlight)
	for _, r := range q.batch() {
		d.window.done(r.seq)
		seqs = append(seqs, r.seq)
	}
	d.emit(Spilled{q.key, q.dest.Address().Incarnation, seqs, false})
}

// append durably appends records, skipping those that the log already has. A crash or a failed
// write can leave records in both logs.
func (s *spillLog) append(records []segment.Record) error {
	if with := s.d.opts.WithSpace; with != nil {
		return with(records, func() error { return s.write(records) })
	}
	return s.write(records)
}

// write implements append, once the disk space has been granted.
func (s *spillLog) write(records []segment.Record) error {
	s.file.Lock()
	defer s.file.Unlock()
	if s.log == nil && !s.staysOpen() { // open it for this write only (spillfiles.go)
		s.d.permits.write.Acquire()
		defer s.d.permits.write.Release()
		defer s.suspend()
	}
	log, err := s.open()
	if err != nil {
		return err
	}

	if payloads := s.encode(records); len(payloads) > 0 {
		s.used = true
		if _, err := log.Append(payloads...); err != nil {
			s.close() // it rejects appends until reopened
			return fmt.Errorf("write spill log %s: %w", s.at.path(), err)
		}
	}
	meanBytes := log.MeanRecordBytes()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.end, s.meanBytes = log.Next(), meanBytes
	if s.sinceMs == 0 {
		s.sinceMs = s.d.env.Wall().UnixMilli()
	}
	return nil
}

// encode returns the payloads of the records that have not been spilled yet. s.file must be held.
func (s *spillLog) encode(records []segment.Record) (payloads [][]byte) {
	now := s.d.env.Wall().UnixMilli()
	size := 0
	for _, r := range records {
		size += record.SpilledSize(s.produce(r, now))
		s.lowest = min(s.lowest, r.Origin.Seq)
	}

	buf := make([]byte, 0, size)
	for _, r := range records {
		if _, has := s.spilled[r.Origin]; has {
			continue
		}
		begin := len(buf)
		buf = record.AppendSpilled(buf, r.Origin, s.produce(r, now))
		payloads = append(payloads, buf[begin:])
	}

	if last := records[len(records)-1]; last.Origin.Seq >= s.spilledBelow {
		s.spilled = nil // later records cannot be duplicates
	}
	return payloads
}

// produce converts a record to the form stored in the spill log.
func (s *spillLog) produce(r segment.Record, nowMs int64) record.Produce {
	m := s.at.produce()
	m.Key = r.Key
	m.Payload = r.Payload
	m.Fields = r.Fields
	m.CreatedMs = nowMs
	return m
}

// open returns the log, opening it if necessary. s.file must be held.
func (s *spillLog) open() (*wal.Log, error) {
	if s.ended {
		return nil, errSpillEnded
	}
	if s.log != nil {
		return s.log, nil
	}
	s.log = s.tryResume()
	if s.log != nil {
		return s.log, nil
	}
	s.mu.Lock()
	start, end := s.done, s.end
	s.mu.Unlock()

	mustExist := end > 0
	dir, err := s.d.dirs.open(s.at, mustExist)
	if err != nil {
		return nil, fmt.Errorf("open spill log %s: %w", s.at.path(), err)
	}
	s.log, err = s.openIn(dir, start, end)
	if err != nil {
		return nil, fmt.Errorf("spill log %s: %w", s.at.path(), err)
	}
	return s.log, nil
}

// tryResume reopens a suspended log. It returns nil if the log needs recovery, which then reports
// any error. s.file must be held.
func (s *spillLog) tryResume() *wal.Log {
	suspended := s.suspended
	s.suspended = nil
	if suspended == nil {
		return nil
	}
	dir, err := s.d.opts.Root.OpenDir(s.at.path())
	if err != nil {
		return nil
	}
	log, _ := suspended.Resume(dir)
	return log
}

// openIn opens the log in dir and checks that it extends from start to end.
func (s *spillLog) openIn(dir vfs.Dir, start, end uint64) (*wal.Log, error) {
	first := uint64(0)
	o := wal.Options{SegmentBytes: s.d.opts.SegmentBytes, BatchBytes: spillBufferBytes, Start: start}
	o.Location = vfs.Location{Root: s.d.opts.Root, Path: s.at.path()}
	o.Event = func(v wal.Event) {
		switch v := v.(type) {
		case wal.Recovered:
			first = v.First
		case wal.Damaged:
			if v.Lost > 0 {
				s.d.emit(SpillDamaged{s.at.key(), s.at.path(), v})
			}
		}
	}
	log, err := wal.Open(s.d.env, dir, o)
	if _, corrupt := errors.AsType[*wal.CorruptError](err); corrupt {
		return nil, fmt.Errorf("%w: %w", errSpillLost, err)
	}
	if err != nil {
		return nil, err
	}
	if err := s.load(log, first, end); err != nil {
		log.Close()
		return nil, err
	}
	return log, nil
}

// load reads the state of a newly opened log whose first record is first. s.file must be held.
func (s *spillLog) load(log *wal.Log, first, end uint64) error {
	next := log.Next()
	if next < end {
		return fmt.Errorf("%w: the log ended at record %d but now ends at %d: restore it, or stop "+
			`the node and run "narad repair" to continue without the missing messages`,
			errSpillLost, end, next)
	}

	done, _ := log.Checkpoint()
	s.mu.Lock()
	done = max(done, s.done)
	s.mu.Unlock()
	since, err := spilledAt(log, done)
	if err == nil {
		err = s.loadOrigins(log, first)
	}
	if err != nil {
		return err
	}
	meanBytes := log.MeanRecordBytes()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.end, s.meanBytes = next, meanBytes
	s.done = max(s.done, done) // a drain of the log that failed may have delivered more
	s.sinceMs = since
	return nil
}

// spilledAt returns when record seq was spilled, in Unix milliseconds, or 0 if it does not exist.
func spilledAt(log *wal.Log, seq uint64) (ms int64, err error) {
	reader := log.NewReader(seq)
	defer reader.Close()
	_, payload, ok, err := reader.Next()
	if err != nil || !ok {
		return 0, err
	}
	_, r, err := record.ParseSpilled(payload)
	return r.CreatedMs, err
}

// loadOrigins reads the origins of records that may also be in the WAL. They are the most recently
// spilled ones, and no more numerous than the WAL records above the checkpoint.
func (s *spillLog) loadOrigins(log *wal.Log, first uint64) error {
	ingress := s.d.log
	checkpoint, _ := ingress.Checkpoint()
	s.spilledBelow = ingress.Next()
	s.spilled = make(map[record.Origin]struct{})

	mayOverlap := min(log.Next(), s.spilledBelow-checkpoint)
	from := log.Next() - mayOverlap
	reader := log.NewReader(max(first, from))
	defer reader.Close()
	for {
		_, payload, ok, err := reader.Next()
		if errors.Is(err, wal.ErrCompacted) {
			// Segments below the log's checkpoint can be removed at any time.
			from, _ = log.Checkpoint()
			reader.Seek(from)
			continue
		}
		if err != nil || !ok {
			return err
		}
		origin, _, err := record.ParseSpilled(payload)
		if err != nil {
			return err
		}
		if origin.Seq >= checkpoint { // earlier records are never dispatched again
			s.spilled[origin] = struct{}{}
		}
	}
}

// close closes the log if it is open. On success its checkpoint is durable. s.file must be held.
func (s *spillLog) close() error {
	log := s.log
	s.log = nil
	if s.kept {
		s.kept = false
		defer s.d.permits.keep.Release()
	}
	if log == nil {
		return nil
	}
	return log.Close()
}

// finish closes the log permanently. If it fails, the log can be reopened.
func (s *spillLog) finish() error {
	s.file.Lock()
	defer s.file.Unlock()
	err := s.close()
	s.ended = err == nil
	return err
}

// FindSpillLogs discovers the spill logs and reroute markers left by a previous run. Call it before
// Start. After a graceful stop, ends is the result of [Dispatcher.SpillEnds]: those logs must exist
// and have those records. No log is opened here, so a corrupt one affects only its own partition.
func (d *Dispatcher) FindSpillLogs(ends []statefile.SpillEnd) error {
	names, err := d.dirs.list()
	if err != nil {
		return err
	}
	marked := make(map[string]statefile.SpillEnd)
	for _, end := range ends {
		marked[end.Log] = end
		names = append(names, end.Log)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if id, ok := parseSpillID(name); ok { // other names are not ours
			d.addSpill(id, marked[name])
		}
	}
	return d.markers.find()
}

// addSpill creates the queue for a spill log left by a previous run.
func (d *Dispatcher) addSpill(at spillID, marked statefile.SpillEnd) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var dest Destination = unplaced{d, at.Address}
	if found, err := d.route(at.Address); err == nil {
		dest = found
	}

	var s *spillLog
	if at.dedup {
		s = d.newDedupLog(dest, at)
	} else {
		q := d.queueFor(at.key(), dest)
		s = newSpillLog(d, q, at)
		q.spill = s
	}
	s.used = true
	s.done = marked.Start
	s.end = marked.Next
	s.inherited = true
	d.spills = append(d.spills, s)
}

// startSpills starts the tasks of the logs that FindSpillLogs discovered.
func (d *Dispatcher) startSpills() {
	d.mu.Lock()
	defer d.mu.Unlock()
	found := d.spills
	d.spills = nil
	for _, s := range found {
		d.startSpill(s, 0)
	}
}

// SpillEnds returns the extent of each non-empty spill log, and any errors from closing them. It
// leaves out those that ignore reports, if it is set. Call it after Stop.
func (d *Dispatcher) SpillEnds(ignore func(SpillLog) bool) (ends []statefile.SpillEnd, err error) {
	for _, s := range d.spills {
		err = errors.Join(err, s.closeErr)
		if s.queue.spill == s && s.end > 0 && (ignore == nil || !ignore(s.view())) {
			ends = append(ends, statefile.SpillEnd{Log: s.at.dirName(), Start: s.done, Next: s.end})
		}
	}
	return ends, err
}

// SpillLog describes the messages that are spilled because their partition is unavailable.
type SpillLog struct {
	Topic       string // empty for messages that this binary cannot decode
	Incarnation base.Incarnation
	Partition   int32
	Dir         string // relative to the data directory
	Dedup       bool   // it holds only idempotent messages, which cannot be rerouted
	Messages    int64
	Bytes       int64 // an estimate of their size
	SinceMs     int64 // when the oldest was spilled, in Unix milliseconds; 0 if not known yet
	Err         error // why the partition or the spill log is failing
}

// SpillLogs describes all spill logs, sorted by directory. It does no I/O, so the size of a log
// from a previous run is unknown until that log is first written or read.
func (d *Dispatcher) SpillLogs() (all []SpillLog) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range d.spills {
		if s.queue.spill == s && !s.queue.retired {
			all = append(all, s.view())
		}
	}
	slices.SortFunc(all, func(a, b SpillLog) int { return strings.Compare(a.Dir, b.Dir) })
	return all
}

func (s *spillLog) view() SpillLog {
	s.mu.Lock()
	defer s.mu.Unlock()
	return SpillLog{
		Topic:       s.at.Topic,
		Incarnation: s.at.Incarnation,
		Partition:   s.at.Partition,
		Dir:         s.at.path(),
		Dedup:       s.at.dedup,
		Messages:    int64(s.end - s.done),
		Bytes:       int64(s.end-s.done) * s.meanBytes,
		SinceMs:     s.sinceMs,
		Err:         s.why,
	}
}
