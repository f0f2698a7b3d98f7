package dispatch

import (
	"errors"

	"narad/env"
	"narad/internal/base"
	"narad/internal/record"
	"narad/segment"
)

// Key names a partition.
type Key = base.Key

// Address identifies the partition and topic incarnation that a message was accepted for. The zero
// Address is used for records that this binary cannot decode.
type Address struct {
	Topic       string
	Incarnation base.Incarnation
	Partition   int32
}

func addressOf(p record.Produce) Address { return Address{p.Topic, p.Incarnation, p.Partition} }

func (a Address) key() Key { return Key{Topic: a.Topic, Partition: a.Partition} }

// produce returns an empty record addressed to a.
func (a Address) produce() record.Produce {
	return record.Produce{Topic: a.Topic, Incarnation: a.Incarnation, Partition: a.Partition}
}

// Router maps an address to its destination.
//
// Route returns an error wrapping [ErrDiscard] if the topic incarnation has been permanently
// deleted, and the dispatcher then discards the address's messages. Any other error means that
// there is no destination yet: the dispatcher keeps the messages and retries. It reports them with
// [RecordHeld] unless the error wraps [ErrLater].
//
// The dispatcher holds its lock during every call, so calls never overlap, and a router must not do
// I/O or call back into the dispatcher.
type Router interface {
	Route(Address) (Destination, error)
	// Partitions returns the incarnation's partition count, or 0 if it is not in service.
	Partitions(Address) int32
}

// ErrDiscard reports an address that no message will ever reach. See [Router].
var ErrDiscard = errors.New("the topic was deleted")

// errUnreadable reports an accepted WAL record that this binary cannot decode.
var errUnreadable = errors.New("dispatch: this binary cannot decode the record")

// A destination may wrap one of these errors to report that the call stored nothing.
var (
	ErrNotStored = errors.New("nothing was stored")
	// ErrLater is transient. It does not count as a partition failure and triggers no reroute.
	ErrLater = errors.New("the partition is temporarily not accepting commits")
)

// Reach describes where a destination is and whether it can be reached.
type Reach uint8

// Values of [Reach].
const (
	Here        Reach = iota // on this node
	Remote                   // on another node
	Unreachable              // on a node whose last dial failed
	Dead                     // on a node that is marked dead
)

// Destination stores messages in one partition, local or remote. Destinations are compared with ==,
// so a router must return the same value each time. Commit and Find may be called concurrently. The
// other methods are called under the dispatcher's lock and must not block.
type Destination interface {
	// Commit stores records from one WAL in order, skipping those whose origin it already has. On
	// success they have been fsynced, read back and made visible (LOG-05). On error they may or may
	// not have been stored. The dispatcher reuses their memory afterwards. An empty commit probes
	// whether the destination is accepting records.
	Commit(records []segment.Record) (segment.CommitResult, error)
	// Find returns the records that the destination already has, in input order.
	Find(records []segment.Record) ([]segment.Stored, error)
	// Reach returns where the destination is now.
	Reach() Reach
	// Owner returns the node that has the destination, or "" if that is this node or unknown.
	Owner() string
	// Address returns the address that the destination serves.
	Address() Address
	// Awaited reports whether consumers are waiting for this destination's messages.
	Awaited(now env.Instant) bool
	// Gathering adjusts the number of queues with records waiting to be committed here.
	Gathering(by int)
}

// route asks the router where the messages for an address go. d.mu must be held.
func (d *Dispatcher) route(at Address) (Destination, error) {
	if at.Topic == "" {
		return nil, errUnreadable
	}
	return d.opts.Router.Route(at)
}

// lookUp is like route but acquires d.mu.
func (d *Dispatcher) lookUp(at Address) (Destination, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.route(at)
}
