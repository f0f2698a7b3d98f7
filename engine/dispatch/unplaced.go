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

func (u unplaced) Address() Address         { return u.at }
func (u unplaced) Awaited(env.Instant) bool { return false }
func (u unplaced) Reach() Reach             { return Here }
func (u unplaced) Owner() string            { return "" }
func (u unplaced) Gathering(int)            {}

func (u unplaced) Commit(records []segment.Record) (segment.CommitResult, error) {
	dest, err := u.d.tryPlace(u)
	if err != nil {
		return segment.CommitResult{}, err
	}
	return dest.Commit(records)
}

func (u unplaced) Find(records []segment.Record) ([]segment.Stored, error) {
	dest, err := u.d.tryPlace(u)
	if err != nil {
		return nil, err
	}
	return dest.Find(records)
}

// tryPlace retries routing an address. On success the destination takes over the address's queue.
// If the topic was deleted, the queue is retired.
func (d *Dispatcher) tryPlace(u unplaced) (Destination, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	q := d.queues[u]
	dest, err := d.route(u.at)
	switch {
	case err == nil:
		if s := d.spillOf(spillID{Address: u.at, dedup: true}); s != nil {
			s.queue.dest = dest
		}
		if q != nil {
			d.reassign(q, dest)
		}
	case errors.Is(err, ErrDiscard):
		d.abandonDedupLog(u.at)
		if q != nil {
			d.abandon(q)
		}
	}
	return dest, err
}

// reassign hands q over to a destination that has no queue. d.mu must be held.
func (d *Dispatcher) reassign(q *sendQueue, to Destination) {
	d.unregister(q)
	if q.listed {
		q.dest.Gathering(-1)
		to.Gathering(1)
	}
	q.dest = to
	d.queues[to] = q
}
