package dispatch

import (
	"errors"

	"narad/env"
	"narad/segment"
)

// unplaced is a placeholder destination for an address that cannot be routed yet, such as a
// partition that is still being created or a topic that is in the metastore but not in service. Its
// messages were acknowledged with a 202, so they are never dropped for that reason. They are queued
// in order as usual, and commits fail until the router resolves the address, at which point the
// real destination takes over the queue.
type unplaced struct {
	d  *Dispatcher
	at Address
}

func (n unplaced) Address() Address         { return n.at }
func (n unplaced) Awaited(env.Instant) bool { return false }
func (n unplaced) Reach() Reach             { return Here }
func (n unplaced) Owner() string            { return "" }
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

// tryPlace retries routing an address. On success the destination takes over the address's queue.
// If the topic was deleted, the queue is retired.
func (d *Dispatcher) tryPlace(n unplaced) (Destination, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	q := d.queues[n]
	dest, err := d.route(n.at)
	if p := d.spillOf(spillID{n.at, true}); p != nil && err == nil {
		p.queue.dest = dest
	} else if errors.Is(err, ErrDiscard) {
		d.abandonDedupLog(n.at)
	}
	switch {
	case q == nil:
	case err == nil:
		d.rename(q, dest)
	case errors.Is(err, ErrDiscard):
		d.abandon(q)
	}
	return dest, err
}

// rename reassigns q to a destination that has no queue. d.mu must be held.
func (d *Dispatcher) rename(q *sendQueue, to Destination) {
	d.unregister(q)
	if q.listed {
		q.dest.Gathering(-1)
		to.Gathering(1)
	}
	q.dest = to
	d.queues[to] = q
}
