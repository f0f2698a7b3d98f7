package consume

import (
	"fmt"
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
)

// call is one consume forwarded to another owner. It must end with result or abandon.
type call struct {
	*request
	owner  string
	body   wire.Consume
	began  env.Instant
	budget time.Duration

	older     bool // the call is a [wire.ConsumeOlder] with minWaited
	minWaited time.Duration

	pending *rpc.Pending
	reply   wire.OlderDeliveries // only an older call has Left
	err     error
}

// call sends the request to an owner. body carries the wait or claim, if any.
func (r *request) call(owner string, body wire.Consume, budget time.Duration) *call {
	c := r.newCall(owner, body, budget)
	c.send()
	return c
}

// newCall is like call, but leaves it to the caller to send it.
func (r *request) newCall(owner string, body wire.Consume, budget time.Duration) *call {
	body.Topic = r.topic
	body.Partition = r.client.Partition.Index()
	body.Max = int32(r.count)
	// The owner must know that the topic is tracked before it leases, so it is told which version
	// to wait for. A visibility implies a tracked topic, even if that has since been deleted here.
	if r.client.Visibility > 0 || r.engine.IsTracked(r.topic) {
		body.Version = r.opts.Store.Version()
		body.Visibility = r.client.Visibility
		body.NoIsolation = r.client.NoIsolation
	}
	if r.client.Successors {
		t, _ := r.opts.Store.State().Topic(r.topic)
		body.Successors = t.Ordered && body.Version != 0
	}
	if body.Max > 1 {
		body.Max = r.routes.of(r.topic).limits.apply(owner, body.Max)
	}
	return &call{request: r, owner: owner, body: body, began: r.env.Now(), budget: budget}
}

// send starts the RPC. A call that waits has its own operation, so that it takes none of the
// owner's handler slots.
func (c *call) send() {
	op, body := wire.OpConsume, wire.Message(&c.body)
	switch {
	case c.older:
		op, body = wire.OpConsumeOlder, &wire.ConsumeOlder{MinWaited: c.minWaited, Consume: c.body}
	case c.body.Wait > 0:
		op = wire.OpLongPoll
	}
	c.pending = c.calls.Start(rpc.Call{
		Peer: c.owner, Op: op, Body: body, Budget: c.budget, PlusRoundTrip: true, Late: c.late,
	})
}

// part returns the part of reply that the owner sends.
func (c *call) part(reply *wire.OlderDeliveries) wire.Message {
	if c.older {
		return reply
	}
	return &reply.Deliveries
}

// await reports whether the call finished by until. It is cancelled if the client disconnects.
func (c *call) await(until env.Instant) bool {
	c.onCancel(c.pending.Cancel)
	if !c.pending.Await(until) {
		return false
	}
	c.err = c.pending.Wait(c.part(&c.reply))
	return true
}

// awaitReply is like await, but a reply that has begun to arrive by until may finish.
func (c *call) awaitReply(until env.Instant) bool {
	if c.await(until) {
		return true
	}
	if !c.pending.Receiving() {
		return false
	}
	c.watchClient()
	return c.await(env.Forever)
}

// result returns a finished call's messages. Any that do not fit in the response are first returned
// to their owner (CON-32).
func (c *call) result() (ds []*engine.Delivery, err error) {
	// An owner that was asked only for older messages may have others.
	if hasOthers := c.older && c.err == nil && len(c.reply.Items) == 0; c.onResult != nil && !hasOthers {
		defer func() { c.onResult(c.owner, len(ds), err) }()
	}
	switch {
	case c.client.Cancelled():
		c.giveBack(c.reply.Items)
		return nil, private.ErrCancelled
	case c.err != nil:
		return nil, fromOwner(c.err)
	case len(c.reply.Items) == 0:
		return nil, engine.ErrEmpty
	}
	if c.count > 1 {
		limits := &c.routes.of(c.topic).limits
		limits.note(c.owner, int32(len(c.reply.Items)), c.pending.TransferTime())
	}
	ds = fromWire(c.topic, c.owner, c.reply.Items)
	if c.offerHasLapsed(ds) {
		c.giveBack(c.reply.Items)
		return nil, errLateReply
	}
	var n int
	switch {
	case !c.client.Continues:
		n = c.fitting(ds, 1)
	case !ds[0].Isolated:
		n = c.fitting(ds, 0)
	}
	for _, nack := range c.release(c.reply.Items[n:]) {
		_ = nack.Wait(nil) // if this fails, the lease expires
	}
	if n == 0 {
		return nil, engine.ErrEmpty
	}
	return ds[:n], nil
}

var errLateReply = fmt.Errorf("%w: the owner's reply has come too late", engine.ErrUnavailable)

// offerHasLapsed reports whether the owner may have given one of ds to somebody else, as it does if
// this node is frozen for long. The consumer would take it for a lease of full length. A call that
// has taken long cannot tell how old its reply is, so it asks.
func (c *call) offerHasLapsed(ds []*engine.Delivery) bool {
	if ds[0].DeliveryCount == 0 || c.env.Now().Sub(c.began) < private.DeliveryTimeout/2 {
		return false
	}
	return slices.ContainsFunc(c.opts.Keep(ds), func(err error) bool { return err != nil })
}

// abandon cancels a call whose result has not been consumed.
func (c *call) abandon() {
	c.pending.Cancel()
	if c.pending.Wait(c.part(&c.reply)) == nil {
		c.giveBack(c.reply.Items)
	}
}

// late handles a reply that raced with the cancel, which may arrive too late for the owner to undo.
func (c *call) late(r rpc.Reply) {
	var reply wire.OlderDeliveries
	if r.Decode(c.part(&reply)) == nil {
		c.giveBack(reply.Items)
	}
}

// giveBack starts to release each message. It never blocks.
func (c *call) giveBack(items []wire.Delivery) {
	if len(items) == 0 || items[0].Count == 0 {
		c.release(items)
		return
	}
	c.opts.GiveBack(fromWire(c.topic, c.owner, items))
	for range items {
		c.emit(GivenBack, c.topic, c.owner)
	}
}

// release starts one attempt to release each message at the node that leased it.
func (c *call) release(items []wire.Delivery) (nacks []*rpc.Pending) {
	for _, d := range items {
		h := inflight.Handle{Partition: d.Partition, Offset: d.Offset, Nonce: d.Nonce}
		ack := NewAck(c.topic, h, private.Action{Op: c.engine.GiveBackOp(c.topic, d.Count)})
		nack := rpc.Call{Peer: c.owner, Op: ack.Op, Body: &ack, Budget: CallBudget}
		nacks = append(nacks, c.calls.Start(nack))
		c.emit(GivenBack, c.topic, c.owner)
	}
	return nacks
}
