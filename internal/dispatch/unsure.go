package dispatch

import (
	"slices"
	"time"

	"narad/internal/record"
	"narad/segment"
	"narad/wal"
)

// A node that is out of touch with its cluster may accept messages for an incarnation that has
// ended. It dispatches them like any others, so its consumers get them. But their partition may
// vanish when the node returns. So the ingress log keeps these unsure records until the leader has
// been asked. If their incarnation has ended, they go to the topic that has the name now.

// unsureRetry is the pause between two questions to the leader.
const unsureRetry = 250 * time.Millisecond

// Authority knows which incarnations of a cluster have ended.
type Authority interface {
	// Confirm returns nil when the node knows all that a leader with a majority knew at the call.
	Confirm() error
	// Ended reports whether the node knows no such incarnation. The answer is certain only after
	// Confirm. heir is a partition of the topic that has the name now, or zero.
	Ended(Address) (heir Address, ended bool)
}

// unsureSpan records that the unsure records for an address are in [from, to) of the ingress log.
type unsureSpan struct {
	at       Address
	from, to uint64
}

// unsureRecords are the records that wait for the word of the leader. Dispatcher.mu guards them.
type unsureRecords struct {
	spans     []*unsureSpan
	byAddress map[Address]*unsureSpan // nil while no task asks the leader
}

// keepUnsure notes a new record. It needs d.mu.
func (d *Dispatcher) keepUnsure(at Address, seq uint64) {
	u := &d.unsure
	if u.byAddress == nil {
		u.byAddress = make(map[Address]*unsureSpan)
		d.tasks.Go("unsure records", d.clearUnsure)
	}
	span := u.byAddress[at]
	if span == nil {
		span = &unsureSpan{at: at, from: seq}
		u.spans, u.byAddress[at] = append(u.spans, span), span
	}
	span.to = seq + 1
}

// clearUnsure is the task that runs while there are unsure records.
func (d *Dispatcher) clearUnsure() {
	// An answer counts only for records that were accepted before the question.
	for spans := d.unsureSpans(); len(spans) > 0; spans = d.unsureSpans() {
		if d.opts.Authority.Confirm() == nil {
			for _, span := range spans {
				d.decide(span)
			}
		}
		if d.halted.WaitUntil(d.now().Add(unsureRetry)) {
			return
		}
	}
}

// unsureSpans returns copies of the spans. If there is none, the task must end.
func (d *Dispatcher) unsureSpans() (spans []unsureSpan) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, span := range d.unsure.spans {
		spans = append(spans, *span)
	}
	if len(spans) == 0 {
		d.unsure = unsureRecords{}
	}
	return spans
}

// decide releases a span, after its records have gone to the heir if there is one.
func (d *Dispatcher) decide(span unsureSpan) {
	heir, _ := d.opts.Authority.Ended(span.at)
	if heir == (Address{}) {
		d.release(span.at, span.to)
	} else if err := d.bequeath(span, heir); err != nil {
		d.emit(InheritanceFailed{heir.key(), err})
	}
}

// bequeath commits the records of a span to the heir. They keep their origins, so a repetition
// after a crash stores nothing twice.
func (d *Dispatcher) bequeath(span unsureSpan, heir Address) error {
	dest, err := d.lookUp(heir)
	if err != nil {
		return err
	}
	reader := d.log.NewReader(span.from)
	defer reader.Close()
	for span.from < span.to && !d.stopped() {
		start := d.now()
		s, err := d.readUnsure(reader, &span)
		if err == nil && len(s.records) > 0 {
			d.emit(Inherited{span.at, heir, s.seqs()})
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

// readUnsure takes the records for one commit from the front of a span.
func (d *Dispatcher) readUnsure(reader *wal.Reader, span *unsureSpan) (s shipment, err error) {
	for bytes := 0; len(s.records) < emptyRecords && bytes < emptyBytes; {
		seq, payload, ok, err := reader.Next()
		if err != nil || !ok || seq >= span.to {
			span.from = span.to
			return s, err
		}
		span.from = seq + 1
		if p, err := record.ParseProduce(payload); err == nil && p.Unsure && addressOf(p) == span.at {
			s.records = append(s.records, segment.Record{
				Key: slices.Clone(p.Key), Payload: slices.Clone(p.Payload), Origin: d.log.Origin(seq),
			})
			bytes += len(payload)
		}
	}
	return s, nil
}

// release lets the checkpoint pass the unsure records for an address that are below a number.
func (d *Dispatcher) release(at Address, below uint64) {
	defer d.Wake()
	d.mu.Lock()
	defer d.mu.Unlock()
	u := &d.unsure
	span := u.byAddress[at]
	if span.from = below; span.from >= span.to {
		delete(u.byAddress, at)
		u.spans = slices.DeleteFunc(u.spans, func(s *unsureSpan) bool { return s == span })
	}
}

// needed returns the lowest record that the ingress log must keep.
func (d *Dispatcher) needed() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	seq := d.window.base
	for _, span := range d.unsure.spans {
		seq = min(seq, span.from)
	}
	return seq
}

// mayDiscard reports whether the incarnation of an address has certainly ended, and its unsure
// records are with the heir. A replica may be older than the ingress log, so the leader is asked.
func (d *Dispatcher) mayDiscard(at Address) bool {
	d.mu.Lock()
	undecided := d.unsure.byAddress[at] != nil
	d.mu.Unlock()
	a := d.opts.Authority
	if a == nil || at.Topic == "" || undecided {
		return false
	}
	if _, ended := a.Ended(at); !ended || a.Confirm() != nil {
		return false
	}
	_, ended := a.Ended(at)
	return ended
}
