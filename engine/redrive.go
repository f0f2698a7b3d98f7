package engine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/inflight"
	"narad/internal/metastore"
	"narad/internal/private"
	"narad/segment"
)

// MaxRedrive is the maximum, and the default, of [RedriveRequest.Max].
const MaxRedrive = 1000

const (
	redriveBudget = 10 * time.Second // after this a redrive starts no further batch
	redriveLease  = time.Minute      // outlasts the call, so that it sees no message twice
)

// RedriveRequest describes one call to [Engine.Redrive]. Only Topic is required.
type RedriveRequest struct {
	Topic     string            // the dead-letter topic
	Partition PartitionSelector // of Topic; default: all partitions
	// To is the tracked topic that gets the messages. Default: the topic that each one failed in.
	To string
	// Max limits the number of messages that are moved or refused.
	Max int
	// Allow, if set, reports whether d may go to a topic. An error ends the redrive. The engine
	// checks neither grants nor schemas, so this is the place for them.
	Allow func(to Topic, d *Delivery) (bool, error)

	redriveInternals
}

// allows asks the caller whether d may go to a topic.
func (r *RedriveRequest) allows(to *metastore.Topic, d *Delivery) (bool, error) {
	switch {
	case r.AllowRecord != nil:
		return r.AllowRecord(to, d)
	case r.Allow != nil:
		return r.Allow(topicOf(*to), d)
	}
	return true, nil
}

// RedriveResult counts the messages of a redrive.
type RedriveResult struct{ Moved, Refused int }

// Redrive implements [Engine.Redrive].
func (e *core) Redrive(r RedriveRequest) (RedriveResult, error) {
	return e.RedriveThrough(e, r)
}

// redriveQueue is the data path that a redrive uses: an engine's, or a whole cluster's.
type redriveQueue interface {
	ConsumeBatch(r *private.ConsumeRequest, count int, fit func(*Delivery) bool) ([]*Delivery, error)
	ProduceBatch(topic string, messages []Message) error
	AckBatch(topic string, handles []inflight.Handle, op private.AckOp) []error
}

// RedriveThrough is [Engine.Redrive] on q.
func (e *core) RedriveThrough(q redriveQueue, request RedriveRequest) (_ RedriveResult, err error) {
	r := redrive{RedriveRequest: request, engine: e, queue: q}
	r.Max = cmp.Or(r.Max, MaxRedrive)
	if err := r.check(); err != nil {
		return RedriveResult{}, err
	}
	until := e.env.Now().Add(redriveBudget)
	for err == nil && r.left() > 0 && e.env.Now() < until {
		err = r.batch()
	}
	if errors.Is(err, ErrEmpty) {
		err = nil
	}
	q.AckBatch(r.Topic, r.refused, private.OpRequeue) // if this fails, the leases expire
	return RedriveResult{r.moved, len(r.refused)}, err
}

// redrive is the state of one call.
type redrive struct {
	RedriveRequest
	engine  *core
	queue   redriveQueue
	moved   int
	refused []inflight.Handle // leased until the end, so that each is counted once
}

func (r *redrive) left() int { return r.Max - r.moved - len(r.refused) }

func (r *redrive) check() error {
	switch {
	case r.Max < 1 || r.Max > MaxRedrive:
		return outOfRange("max", r.Max, fmt.Sprintf("1 to %d", MaxRedrive))
	case r.To == r.Topic:
		return fmt.Errorf("%w: a redrive must go to another topic", ErrInvalid)
	}
	for _, name := range []string{r.Topic, cmp.Or(r.To, r.Topic)} {
		t, err := r.engine.topic(name)
		if err == nil {
			err = t.needsTracked("a redrive")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// batch consumes one batch, and moves or refuses its messages. After an error it releases the rest.
func (r *redrive) batch() error {
	// No consumer gets these messages, so their leases are never confirmed.
	request := &private.ConsumeRequest{Topic: r.Topic, Partition: r.Partition, Visibility: redriveLease, Tentative: true}
	ds, err := r.queue.ConsumeBatch(request, r.left(), nil)
	for err == nil && len(ds) > 0 {
		name := r.destination(ds[0])
		var group []*Delivery
		ds = slices.DeleteFunc(ds, func(d *Delivery) bool {
			same := r.destination(d) == name
			if same {
				group = append(group, d)
			}
			return same
		})
		if err = r.move(name, group); err != nil {
			ds = append(ds, group...) // those that were acked have no lease to release
		}
	}
	r.queue.AckBatch(r.Topic, slices.DeleteFunc(handlesOf(ds), func(h inflight.Handle) bool {
		return slices.Contains(r.refused, h)
	}), private.OpGiveBack)
	return err
}

// destination returns the name of the topic that d should go to, or "".
func (r *redrive) destination(d *Delivery) string {
	if r.To == "" && d.DeadLetter != nil {
		return d.DeadLetter.Topic
	}
	return r.To
}

// move moves or refuses messages that have the same destination.
func (r *redrive) move(name string, ds []*Delivery) error {
	e := r.engine
	if e.isProvisional() { // the destination may have been deleted
		return errUnconfirmedMember
	}
	state := e.meta.State()
	to, _ := state.Topic(name)
	link, _ := state.Link(state.Parent(name), name)
	var messages []Message
	var handles []inflight.Handle
	for _, d := range ds {
		allowed := to.Tracked && link.DelayMs == 0 && name != r.Topic
		if allowed {
			var err error
			if allowed, err = r.allows(&to, d); err != nil {
				return err
			}
		}
		if !allowed {
			r.refused = append(r.refused, d.Handle)
			continue
		}
		// Without a hash, it is not taken for a duplicate of the original.
		a := segment.Attributes{
			ID: d.ID, SentMs: private.UnixMilli(d.SentAt), Headers: d.Headers,
			Redriven: d.DeadLetter != nil && d.DeadLetter.Topic == name,
		}
		m := Message{Key: d.Key, Payload: d.Payload, Incarnation: to.ID}
		m.Fields = a.Append(nil)
		messages = append(messages, m)
		handles = append(handles, d.Handle)
	}
	if len(messages) == 0 {
		return nil
	}
	err := r.queue.ProduceBatch(name, messages)
	e.env.Point("engine: redriven, not acked")
	if now, _ := e.meta.Get(name); now.ID != to.ID { // anything stored went with that incarnation
		r.refused = append(r.refused, handles...)
		return nil
	}
	if err != nil {
		return err
	}
	r.moved += len(handles)
	return cmp.Or(r.queue.AckBatch(r.Topic, handles, private.OpAck)...)
}

func handlesOf(ds []*Delivery) []inflight.Handle {
	handles := make([]inflight.Handle, len(ds))
	for i, d := range ds {
		handles[i] = d.Handle
	}
	return handles
}
