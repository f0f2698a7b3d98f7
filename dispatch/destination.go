package dispatch

import (
	"errors"

	"narad/env"
	"narad/ident"
	"narad/record"
	"narad/segment"
)

// Key names a partition.
type Key = ident.Key

// Address names the partition of one incarnation of a topic that a message was accepted for. The
// zero Address stands for records that this program cannot read.
type Address struct {
	Topic       string
	Incarnation ident.Incarnation
	Partition   int32
}

func addressOf(p record.Produce) Address { return Address{p.Topic, p.Incarnation, p.Partition} }

func (a Address) key() Key { return Key{Topic: a.Topic, Partition: a.Partition} }

// produce returns a record for the address without its contents.
func (a Address) produce() record.Produce {
	return record.Produce{Topic: a.Topic, Incarnation: a.Incarnation, Partition: a.Partition}
}

// Router finds the destination of an address.
//
// Route returns an error that wraps [ErrDiscard] when the topic, or that incarnation of it, was
// deleted for good: the dispatcher then discards the messages for the address. Any other error
// means that there is no destination yet: the dispatcher keeps the messages and asks again.
//
// The dispatcher holds its lock during the call. So Route does no I/O and does not call the
// dispatcher, and two calls never overlap.
type Router interface {
	Route(Address) (Destination, error)
}

// ErrDiscard reports an address that no message will ever reach. See [Router].
var ErrDiscard = errors.New("the topic was deleted")

// errUnreadable reports an accepted record of the ingress log that this program cannot read.
var errUnreadable = errors.New("dispatch: this program cannot read the record")

// Destination takes the messages for one partition: here a partition log of this node, and it can
// be a stand-in for a partition of another node. Destinations are compared with ==, so a router
// returns the same one each time. All methods except Stored, Deliver and Ready are called under the
// dispatcher's lock and must not block.
type Destination interface {
	// Stored returns the records that the destination has from the ingress log of from, at that
	// place or a later one, ordered by place.
	Stored(from record.Origin) ([]segment.Stored, error)
	// Deliver stores records in their order, each with its origin. After a nil error they are
	// fsynced, read back and visible from offset base on (LOG-05). After an error they may or may
	// not have been stored: the dispatcher calls Stored before it sends them again. The dispatcher
	// reuses the memory of the records when Deliver has returned.
	Deliver(records []segment.Record) (base int64, err error)
	// Ready finds out, without a record, whether the destination takes any. Its error is the reason
	// why not.
	Ready() error
	// Address returns what the destination was made for.
	Address() Address
	// Awaited reports whether consumers wait for messages of the destination.
	Awaited(now env.Instant) bool
	// Gathering adds by to the number of queues whose records wait for a commit to the destination.
	Gathering(by int)
}

// route asks the router where the messages for an address go. It needs d.mu.
func (d *Dispatcher) route(at Address) (Destination, error) {
	if at.Topic == "" {
		return nil, errUnreadable
	}
	return d.opts.Router.Route(at)
}
