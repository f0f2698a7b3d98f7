package dispatch

import (
	"errors"
	"slices"
	"strings"
	"time"

	"narad/env"
	"narad/internal/base"
	"narad/internal/statefile"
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
