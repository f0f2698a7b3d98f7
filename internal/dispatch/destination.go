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

// Address names the partition of one incarnation of a topic that a message was accepted for. The
// zero Address stands for records that this program cannot read.
type Address struct {
	Topic       string
	Incarnation base.Incarnation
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
// means that there is no destination yet: the dispatcher keeps the messages and asks again. It
// reports them with [RecordHeld], unless the error wraps [ErrLater].
//
// The dispatcher holds its lock during each call. So a router does no I/O and does not call the
// dispatcher, and two calls never overlap.
type Router interface {
	Route(Address) (Destination, error)
	// Partitions returns the number of partitions of the incarnation, or 0 if it is not in service.
	Partitions(Address) int32
}

// ErrDiscard reports an address that no message will ever reach. See [Router].
var ErrDiscard = errors.New("the topic was deleted")

// errUnreadable reports an accepted record of the ingress log that this program cannot read.
var errUnreadable = errors.New("dispatch: this program cannot read the record")

// An error of a destination may wrap one of these. Both mean that the call has stored nothing.
var (
	ErrNotStored = errors.New("nothing was stored")
	// ErrLater is no failure of the partition, and so no reason to reroute.
	ErrLater = errors.New("the partition takes no commits for a moment")
)

// Reach is the location of a destination.
type Reach uint8

// The places of a destination.
const (
	Here        Reach = iota // on this node
	Remote                   // on another node
	Unreachable              // on a node that the last attempt to connect did not reach
	Dead                     // on a node that is marked dead
)

// Destination takes the messages for one partition, of this node or of another one. Destinations
// are compared with ==, so a router returns the same one each time. Commit and Find may be called
// by several tasks at once. The other methods are called under the dispatcher's lock and must not
// block.
type Destination interface {
	// Commit stores records of one ingress log in their order, except those whose origin it has
	// already. After a nil error they are fsynced, read back and visible (LOG-05). After an error
	// they may or may not have been stored. The dispatcher reuses their memory afterwards. A commit
	// without records finds out whether the destination takes any.
	Commit(records []segment.Record) (segment.Receipt, error)
	// Find returns the records that the destination has already, ordered by place.
	Find(records []segment.Record) ([]segment.Stored, error)
	// Reach returns where the destination is now.
	Reach() Reach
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

// lookUp is route for a caller without the lock.
func (d *Dispatcher) lookUp(at Address) (Destination, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.route(at)
}
