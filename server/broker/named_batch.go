package broker

import (
	"errors"
	"fmt"
	"slices"

	"narad/engine"
	"narad/engine/private"
)

// An action on a filter may have more names than fit in a request. The client keeps the list that
// its user has confirmed, and each response tells it which part to send next. So the CLI, the
// console and any other client share the rules in this file, and any node can serve any request.
//
// Removing a message of an ordered topic lets the next of its key run. So such an action goes
// from the end of the list, and leaves a partition alone once a message in it has stayed (MSG-05).
// All others go from the start: a redrive must, and a plain topic remembers few other deletions.

// Batch is the position of an action in its list. A client begins with only Total and Stopped.
type Batch struct {
	Total int `json:"total"` // the length of the list
	// The request has those names of [From, To) that are not done yet.
	From int `json:"from"`
	To   int `json:"to"`

	Backward bool `json:"backward,omitempty"`
	// Stopped has the partitions in which a later message stays, or is missing from the list.
	Stopped []int32 `json:"stopped_partitions,omitempty"`
}

var errStopped = fmt.Errorf("%w: later messages of its partition could not be listed or removed, "+
	"and might run in its place", private.ErrWrongState)

// ActOnBatch is [Call.ActOnMessages] for the names of b. It also returns the next batch, or nil at
// the end. The first call has no names. A call may be repeated for the names that have failed.
func (c *Call) ActOnBatch(
	topic string, a private.NamedAction, to string, b Batch,
) (results []error, next *Batch, err error) {
	inRange := 0 <= b.From && b.From <= b.To && b.To <= b.Total
	if !inRange || len(a.Names) > b.To-b.From || len(b.Stopped) > engine.MaxPartitions {
		return nil, nil, fmt.Errorf("%w: the batch is not one that a response has asked for", engine.ErrInvalid)
	}
	isStopped := func(n private.MessageName) bool { return b.Backward && slices.Contains(b.Stopped, n.Partition) }
	allowed := a
	allowed.Names = slices.DeleteFunc(slices.Clone(a.Names), isStopped)
	if results, err = c.ActOnMessages(topic, allowed, to); err != nil {
		return nil, nil, err
	}
	for i, name := range a.Names {
		if isStopped(name) {
			results = slices.Insert(results, i, errStopped)
		}
	}
	for i, err := range results {
		// A leased message has started already, so nothing that is removed before it leaves a gap.
		stays := err != nil && !errors.Is(err, private.ErrNotOpen) && !errors.Is(err, private.ErrLeased)
		if stays && b.Backward && !isStopped(a.Names[i]) {
			b.Stopped = append(b.Stopped, a.Names[i].Partition)
		}
	}

	t, found := c.b.state().Topic(topic)
	if b.To == 0 && !found {
		return nil, nil, engine.ErrTopicNotFound
	}
	if b.To == 0 && t.Ordered && a.Verb.Removes() {
		b.Backward, b.From = true, b.Total
	}
	return results, b.next(t.DeliveryPaused), nil
}

// next returns the batch after b, or nil.
func (b Batch) next(paused bool) *Batch {
	switch {
	case b.Backward && b.From > 0:
		b.From, b.To = max(b.From-private.MaxNamed, 0), b.From
	case b.Backward && paused && len(b.Stopped) > 0:
		// The end of a deep backlog is out of reach until its start is gone. Nothing runs now, so a
		// second pass can go forward.
		return Batch{Total: b.Total}.next(paused)
	case !b.Backward && b.To < b.Total:
		b.From, b.To = b.To, b.To+min(private.MaxNamed, b.Total-b.To)
	default:
		return nil
	}
	return &b
}
