package dispatch

import (
	"slices"
	"time"

	"narad/internal/record"
	"narad/segment"
	"narad/wal"
)

// A node whose membership lease has expired may accept messages for an incarnation that has already
// ended. It dispatches them normally, so that its consumers receive them, but their partition may
// vanish when the node reconnects. The WAL therefore retains these provisional records until the
// leader has been consulted. If their incarnation has ended, they are redirected to its successor,
// the topic that now has the name.

// provisionalRetry is the interval between queries to the leader.
const provisionalRetry = 250 * time.Millisecond

// Authority knows which topic incarnations in a cluster have ended.
type Authority interface {
	// Confirm returns nil once the node has caught up with everything that a leader with a quorum
	// knew at the time of the call.
	Confirm() error
	// Ended reports whether the incarnation is unknown to the node, which is conclusive only after
	// Confirm. successor is a partition of the topic that now has the name, or zero.
	Ended(Address) (successor Address, ended bool)
	// Tracked reports whether the address belongs to a tracked topic.
	Tracked(Address) bool
}

// provisionalSpan is the WAL range [from, to) that contains an address's provisional records.
type provisionalSpan struct {
	at       Address
	from, to uint64
}

// provisionalRecords tracks the records that await the leader's decision. Dispatcher.mu guards it.
type provisionalRecords struct {
	spans     []*provisionalSpan
	byAddress map[Address]*provisionalSpan // nil unless resolveProvisional is running
}

// keepProvisional tracks a new provisional record. d.mu must be held.
func (d *Dispatcher) keepProvisional(at Address, seq uint64) {
	u := &d.provisional
	if u.byAddress == nil {
		u.byAddress = make(map[Address]*provisionalSpan)
		d.tasks.Go("provisional records", d.resolveProvisional)
	}
	span := u.byAddress[at]
	if span == nil {
		span = &provisionalSpan{at: at, from: seq}
		u.spans = append(u.spans, span)
		u.byAddress[at] = span
	}
	span.to = seq + 1
}

// resolveProvisional is the task that runs while there are provisional records.
func (d *Dispatcher) resolveProvisional() {
	for {
		// Copy the spans first: a confirmation covers only records accepted before it was
		// requested.
		spans := d.provisionalSpans()
		if len(spans) == 0 {
			return
		}
		if d.opts.Authority.Confirm() == nil {
			for _, span := range spans {
				d.resolveSpan(span)
			}
		}
		if d.halted.WaitUntil(d.now().Add(provisionalRetry)) {
			return
		}
	}
}

// provisionalSpans returns copies of the spans. If there are none, it resets the state so that the
// next provisional record starts a new task, and the calling task must exit.
func (d *Dispatcher) provisionalSpans() (spans []provisionalSpan) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, span := range d.provisional.spans {
		spans = append(spans, *span)
	}
	if len(spans) == 0 {
		d.provisional = provisionalRecords{}
	}
	return spans
}

// resolveSpan releases a span, first redirecting its records to the successor if there is one.
func (d *Dispatcher) resolveSpan(span provisionalSpan) {
	successor, _ := d.opts.Authority.Ended(span.at)
	if successor == (Address{}) {
		d.release(span.at, span.to)
		return
	}
	if err := d.redirect(span, successor); err != nil {
		d.emit(RedirectFailed{successor.key(), err})
	}
}

// redirect commits a span's records to the successor. They keep their origins, so repeating it
// after a crash stores no duplicates.
func (d *Dispatcher) redirect(span provisionalSpan, successor Address) error {
	dest, err := d.lookUp(successor)
	if err != nil {
		return err
	}
	reader := d.log.NewReader(span.from)
	defer reader.Close()
	for span.from < span.to && !d.stopped() {
		start := d.now()
		s, err := d.readProvisional(reader, &span)
		if err == nil && len(s.records) > 0 {
			d.stripFieldsIfPlain(&s, successor)
			d.emit(Redirected{span.at, successor, originsOf(s.records)})
			err = d.sendInTopic(dest, &s)
		}
		if err != nil {
			return err
		}
		d.report(&s, d.now().Sub(start))
		d.release(span.at, span.from)
	}
	return nil
}

// stripFieldsIfPlain strips the fields from records that go to a plain successor. It cannot honor
// them, and its partition would take them as evidence that the topic is tracked.
func (d *Dispatcher) stripFieldsIfPlain(s *commitBatch, successor Address) {
	if !d.opts.Authority.Tracked(successor) {
		for i := range s.records {
			s.records[i].Fields = nil
		}
	}
}

// readProvisional consumes one batch of records from the front of a span.
func (d *Dispatcher) readProvisional(reader *wal.Reader, span *provisionalSpan) (commitBatch, error) {
	var s commitBatch
	bytes := 0
	for len(s.records) < drainRecords && bytes < d.env.Limit(drainBytes) {
		seq, payload, ok, err := reader.Next()
		if err != nil || !ok || seq >= span.to {
			span.from = span.to
			return s, err
		}
		span.from = seq + 1

		p, err := record.ParseProduce(payload)
		if err != nil || !p.Provisional || addressOf(p) != span.at {
			continue // a span also covers the other records in its range
		}
		s.records = append(s.records, segment.Record{
			Key:     slices.Clone(p.Key), // the reader reuses its buffer
			Payload: slices.Clone(p.Payload),
			Fields:  slices.Clone(p.Fields),
			Origin:  d.log.Origin(seq),
		})
		bytes += len(payload)
	}
	return s, nil
}

// release lets the checkpoint pass an address's provisional records up to, but excluding, below.
func (d *Dispatcher) release(at Address, below uint64) {
	defer d.Wake()
	d.mu.Lock()
	defer d.mu.Unlock()
	u := &d.provisional
	span := u.byAddress[at]
	span.from = below
	if span.from >= span.to {
		delete(u.byAddress, at)
		u.spans = slices.DeleteFunc(u.spans, func(s *provisionalSpan) bool { return s == span })
	}
}

// lowestNeeded returns the lowest record that the WAL must keep.
func (d *Dispatcher) lowestNeeded() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	seq := d.window.base
	for _, span := range d.provisional.spans {
		seq = min(seq, span.from)
	}
	return seq
}

// mayDiscard reports whether an address's incarnation has definitely ended and its provisional
// records have been redirected. It asks the leader, because the local replica may be older than the
// WAL.
func (d *Dispatcher) mayDiscard(at Address) bool {
	d.mu.Lock()
	undecided := d.provisional.byAddress[at] != nil
	d.mu.Unlock()
	a := d.opts.Authority
	if a == nil || at.Topic == "" || undecided {
		return false
	}

	// Check the replica first, so that a failing commit to a live topic does not query the leader.
	// Only the second answer, after Confirm, is conclusive.
	if _, ended := a.Ended(at); !ended {
		return false
	}
	if a.Confirm() != nil {
		return false
	}
	_, ended := a.Ended(at)
	return ended
}
