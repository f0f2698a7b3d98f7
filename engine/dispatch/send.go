package dispatch

import (
	"errors"
	"math"
	"slices"
	"time"

	"narad/internal/record"
	"narad/segment"
)

// commitBatch is a batch of messages from one WAL, taken from a queue or a spill log, on its way to
// a partition. It is owned by a single task.
type commitBatch struct {
	records []segment.Record // not placed yet
	queue   *sendQueue       // holds the in-flight records; nil when draining a spill log
	direct  bool             // it comes from a dedup log, and goes only to its own partition

	// The outcome, valid only if the whole batch succeeds.
	placed  []placement
	dropped []uint64 // their topic was deleted
	spilled bool     // all records went to the spill log
	hashed  int      // how many went to the dedup log
}

// placement lists the records of a batch that one partition holds.
type placement struct {
	at Address
	segment.CommitResult
	stored []segment.Record // those newly stored, starting at offset Base
}

// span returns the half-open range of the batch's sequence numbers.
func (s *commitBatch) span() (lowest, next uint64) {
	lowest = math.MaxUint64
	for _, r := range s.records {
		lowest = min(lowest, r.Origin.Seq)
		next = max(next, r.Origin.Seq+1)
	}
	return lowest, next
}

func (s *commitBatch) seqs() []uint64 {
	seqs := make([]uint64, len(s.records))
	for i, r := range s.records {
		seqs[i] = r.Origin.Seq
	}
	return seqs
}

// send stores a batch in its home partition or a sibling, or drops it if the topic was deleted. An
// empty batch probes whether that would succeed.
func (d *Dispatcher) send(home Destination, s *commitBatch) error {
	err := d.sendInTopic(home, s)
	if err == nil || !d.mayDiscard(home.Address()) {
		return err
	}

	s.dropped = s.seqs()
	d.mu.Lock()
	defer d.mu.Unlock()
	if q := d.queues[home]; q != nil {
		q.transient = true
	}
	return nil
}

// sendInTopic commits the records that no earlier attempt has left in another partition.
func (d *Dispatcher) sendInTopic(home Destination, s *commitBatch) error {
	d.mu.Lock()
	to := d.choose(home)
	inDoubt, err := d.inDoubt(home, to, s)
	if err != nil {
		d.mu.Unlock()
		return err
	}
	if s.direct {
		to, inDoubt = home, nil
	}
	if d.detailed() {
		d.emit(Routed{home.Address(), to.Address(), originsOf(s.records)})
	}
	d.mu.Unlock()

	for _, dest := range inDoubt {
		if err := d.findAt(dest, s); err != nil || len(s.records) == 0 {
			return err
		}
	}

	if to != home && slices.ContainsFunc(s.records, hasHash) {
		return d.splitHashed(home, to, s)
	}
	if to != home && len(s.records) > 0 {
		return d.reroute(home.Address(), to, s)
	}
	return d.commitAt(to, s)
}

// findAt removes the records that dest already has from the batch. It does not wait for an
// unavailable destination, whose records may then be stored twice (WAL-20).
func (d *Dispatcher) findAt(dest Destination, s *commitBatch) error {
	began := d.noteCall(dest, s)
	had, err := d.traced(dest).Find(s.records)
	d.noteReturn(s)
	if err == nil {
		result := segment.CommitResult{Had: had}
		s.placed = append(s.placed, placement{at: dest.Address(), CommitResult: result})
		s.records = segment.Without(s.records, had)
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.noteFailure(dest.Address(), began, err)
	if d.isUnavailable(dest) {
		return nil
	}
	return err
}

// commitAt makes one commit attempt and updates the destination's health.
func (d *Dispatcher) commitAt(dest Destination, s *commitBatch) error {
	at := dest.Address()
	began := d.noteCall(dest, s)
	receipt, err := d.traced(dest).Commit(s.records)
	d.noteReturn(s)

	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil {
		o := d.noteFailure(at, began, err)
		switch _, next := s.span(); {
		case !mayBeStored(err):
		case o != nil:
			o.doubtBelow = max(o.doubtBelow, next)
		default:
			d.doubtBelow = max(d.doubtBelow, next)
		}
		return err
	}

	if len(s.records) > 0 {
		d.endOutage(at)
	} else if o := d.outages[at]; o != nil && !d.hasOverdueCall(dest) {
		o.probedAt = min(o.probedAt, d.now()) // as good as the outage's own probe
	}
	s.placed = append(s.placed, placement{at, receipt, segment.Without(s.records, receipt.Had)})
	return nil
}

// traced returns dest, wrapped to report its calls if events are detailed.
func (d *Dispatcher) traced(dest Destination) Destination {
	if d.detailed() {
		return tracedDestination{dest, d}
	}
	return dest
}

// tracedDestination emits CallBegan and CallEnded around each call to a destination.
type tracedDestination struct {
	Destination
	d *Dispatcher
}

func (t tracedDestination) Commit(records []segment.Record) (segment.CommitResult, error) {
	t.d.emit(CallBegan{At: t.Address(), Origins: originsOf(records)})
	result, err := t.Destination.Commit(records)
	t.d.emit(CallEnded{err})
	return result, err
}

func (t tracedDestination) Find(records []segment.Record) ([]segment.Stored, error) {
	t.d.emit(CallBegan{At: t.Address(), Origins: originsOf(records), Find: true})
	had, err := t.Destination.Find(records)
	t.d.emit(CallEnded{err})
	return had, err
}

func originsOf(records []segment.Record) []record.Origin {
	origins := make([]record.Origin, len(records))
	for i, r := range records {
		origins[i] = r.Origin
	}
	return origins
}

// mayBeStored reports whether a commit failed with an unknown outcome.
func mayBeStored(err error) bool {
	return err != nil && !errors.Is(err, ErrNotStored) && !errors.Is(err, ErrLater)
}

// report emits the events for a successful batch.
func (d *Dispatcher) report(s *commitBatch, took time.Duration) {
	if !d.listening() {
		return
	}
	for _, seq := range s.dropped {
		d.emit(RecordDiscarded{seq})
	}
	for _, p := range s.placed {
		key := p.at.key()
		if d.detailed() {
			for _, r := range p.Had {
				d.emit(Recognised{key, r.Origin.Seq, r.Offset, p.at.Incarnation})
			}
			for i, r := range p.stored {
				d.emit(Dispatched{key, r.Origin.Seq, p.Base + int64(i), p.at.Incarnation})
			}
		}

		var bytes int64
		for _, r := range p.stored {
			bytes += int64(len(r.Key) + len(r.Payload))
		}
		if len(p.Had)+len(p.stored) > 0 {
			d.emit(Stored{key, len(p.stored), bytes, took})
		}
	}
}
