package dispatch

import (
	"errors"

	"narad/env"
	"narad/segment"
)

// unplaced is the destination of messages whose address has no destination now: a partition that is
// still to come, or a topic that the metastore has and that is not in service. They got a 202, so
// the dispatcher never drops them for that. Their queue keeps them in order like any other, and its
// commits fail until the router knows the address. From then on it is the queue of that
// destination.
type unplaced struct {
	d  *Dispatcher
	at Address
}

func (n unplaced) Address() Address         { return n.at }
func (n unplaced) Awaited(env.Instant) bool { return false }
func (n unplaced) Reach() Reach             { return Here }
func (n unplaced) Gathering(int)            {}

func (n unplaced) Commit(records []segment.Record) (segment.Receipt, error) {
	dest, err := n.d.tryPlace(n)
	if err != nil {
		return segment.Receipt{}, err
	}
	return dest.Commit(records)
}

func (n unplaced) Find(records []segment.Record) ([]segment.Stored, error) {
	dest, err := n.d.tryPlace(n)
	if err != nil {
		return nil, err
	}
	return dest.Find(records)
}

// tryPlace asks the router again where an address is. If there is a destination now, the queue of
// the address becomes its queue. If the topic was deleted, the queue is retired.
func (d *Dispatcher) tryPlace(n unplaced) (Destination, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	q := d.queues[n]
	dest, err := d.route(n.at)
	switch {
	case q == nil:
	case err == nil:
		d.rename(q, dest)
	case errors.Is(err, ErrDiscard):
		d.abandon(q)
	}
	return dest, err
}

// rename makes a queue the queue of another destination, which has none. It needs d.mu.
func (d *Dispatcher) rename(q *sendQueue, to Destination) {
	d.unregister(q)
	if q.listed {
		q.dest.Gathering(-1)
		to.Gathering(1)
	}
	q.dest = to
	d.queues[to] = q
}
