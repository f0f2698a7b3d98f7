package workload

import (
	"errors"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/internal/base"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/model"
)

// This file has what consumers do with a message: they ack it at once, late, twice or never, nack
// or extend it, or try a forged handle. Each outcome goes into the history of that stored message,
// which must be linearizable. A forged handle must never be accepted (INV-06).

// handleAll processes the messages of a response, and may settle many of them with one call.
func (c *consumer) handleAll(got []held) {
	if n := c.node.run.sizeUpTo(ackBatch, 1, len(got)); n > 1 {
		c.settleTogether(got[len(got)-n:])
		got = got[:len(got)-n]
	}
	for _, h := range got {
		c.handle(h)
	}
}

// handle processes a message according to a behaviour drawn from the client mix.
func (c *consumer) handle(h held) {
	r := c.node.run
	if h.delivery.DeliveryCount > 0 && c.retry(h) {
		return
	}

	// The shares of the mix divide the range of the roll between them, in the order of the cases.
	mix := r.plan.Clients
	roll := r.w.Choose(100)
	under := func(share int) bool {
		roll -= share
		return roll < 0
	}
	switch {
	case under(mix.Hold):
		c.held = append(c.held, h)
		if len(c.held) > 1+r.w.Choose(12) {
			c.ackHeld()
		}
	case under(mix.Late):
		r.e.Sleep(c.spec.Visibility + r.duration(0, 2*time.Second))
		c.ack(h)
	case under(mix.Forget):
		// Let the lease expire.
	case under(mix.Nack):
		c.settle(h, model.OpNack, queue.Nack)
	case under(mix.Extend):
		r.e.Sleep(r.duration(0, c.spec.Visibility))
		c.settle(h, model.OpExtend, queue.Extend)
		r.e.Sleep(r.duration(0, c.spec.Visibility))
		c.ack(h)
	case under(mix.Double):
		c.ack(h)
		c.ack(h)
	case under(mix.Forge):
		c.ack(c.forged(h))
		c.ack(h)
	default:
		c.ack(h)
	}
}

// forge returns a handle with a guessed nonce.
func (r *run) forge(h inflight.Handle) inflight.Handle {
	h.Nonce = base.Nonce(1 + int64(r.w.Choose(1<<30)))
	return h
}

func (c *consumer) forged(h held) held {
	h.handle = c.node.run.forge(h.handle)
	return h
}

// ackHeld acks the held messages in random order, one by one or in one batch.
func (c *consumer) ackHeld() {
	r := c.node.run
	for i := len(c.held) - 1; i > 0; i-- {
		j := r.w.Choose(i + 1)
		c.held[i], c.held[j] = c.held[j], c.held[i]
	}
	hs := c.held
	c.held = nil
	if len(hs) > 1 && percent(r.w, r.plan.Clients.Batch) {
		c.settleTogether(hs)
		return
	}
	for _, h := range hs {
		c.ack(h)
	}
}

// settleTogether usually acks a batch, and sometimes nacks it or extends it first.
func (c *consumer) settleTogether(hs []held) {
	r := c.node.run
	switch r.w.Choose(8) {
	case 7:
		c.settleBatch(hs, model.OpNack, private.OpNack)
		return
	case 6:
		c.settleBatch(hs, model.OpExtend, private.OpExtend)
		r.e.Sleep(r.duration(0, c.spec.Visibility))
	}
	c.settleBatch(hs, model.OpAck, private.OpAck)
}

func (c *consumer) ack(h held) { c.settle(h, model.OpAck, queue.Ack) }

// settle acks, extends or nacks a message, and records the response in its history.
func (c *consumer) settle(h held, op model.CopyOp, do func(queue, string, inflight.Handle) error) {
	c.settleAll([]held{h}, op, func(eng queue, topic string, handles []inflight.Handle) []error {
		return []error{do(eng, topic, handles[0])}
	})
}

// settleBatch acks, extends or nacks many messages with one call.
func (c *consumer) settleBatch(hs []held, op model.CopyOp, do private.AckOp) {
	c.settleAll(hs, op, func(eng queue, topic string, handles []inflight.Handle) []error {
		return eng.AckBatch(topic, handles, do)
	})
}

var settleNames = map[model.CopyOp]string{
	model.OpAck: "ack", model.OpNack: "nack", model.OpExtend: "extend",
}

// settleAll sends one request that applies op to the held messages, and records each outcome.
func (c *consumer) settleAll(
	hs []held, op model.CopyOp, do func(queue, string, []inflight.Handle) []error,
) {
	c.node = c.node.next()
	n, r := c.node, c.node.run
	call := int64(r.w.Now())
	handles := make([]inflight.Handle, len(hs))
	for i, h := range hs {
		handles[i] = h.handle
		if err := r.messages.Intact(h.message, h.delivery); err != nil {
			r.w.Fail(err)
		}
	}

	var errs []error
	boot := n.boots
	got := n.call("settle", 20*time.Second, func(eng *engine.Internals) {
		end := n.inBudget(c.spec.Name)
		returned := n.check.SettleBegins()
		errs = do(n.front(eng), c.spec.Name, handles)
		returned()
		if !slices.ContainsFunc(hs, func(h held) bool { return h.needsSetting }) {
			end()
		}
		for i, err := range errs {
			r.logSettled(settleNames[op], c.spec.Name, handles[i], err)
			if err == nil && op == model.OpAck && boot == n.boots {
				n.check.AckReturned(c.spec.Name, handles[i])
			}
		}
	})

	ret := int64(r.w.Now())
	for i, h := range hs {
		var err error
		if got == responded {
			err = errs[i]
		}
		c.settled(h, op, got, err, call, ret)
	}
}

// settled checks the outcome of an ack, nack or extend for one handle, and records it in the
// history of the stored message. A call that definitely had no effect is left out.
func (c *consumer) settled(h held, op model.CopyOp, got callOutcome, err error, call, ret int64) {
	n, r := c.node, c.node.run
	partition := partitionOrAny(h.handle.Partition, h.needsSetting)
	var out model.CopyOutput
	switch {
	case got.neverSent(), got == responded && errors.Is(err, engine.ErrClosed):
		return // the operation certainly did not happen
	case got == unknown:
		out = model.Unknown
	case errors.Is(err, engine.ErrNoDeadLetterTopic), r.stillPlain(c.spec.Name, err):
		return
	case errors.Is(err, engine.ErrInvalid) && h.needsSetting && r.plan.Retention > 0:
		return // a delay beyond the retention was refused, and the lease stays
	case errors.Is(err, engine.ErrTopicNotFound) && r.plan.changes():
		n.notFound(c.spec.Name, env.Instant(call))
		out = model.Gone
	case errors.Is(err, engine.ErrLeaseGone):
		out = model.Gone
	case r.cluster.explains(n, c.spec.Name, partition, err, env.Instant(call)):
		out = model.Unknown
		if isUnavailable(err) {
			// A 503 promises that the call had no effect, so it is left out. If it did have one,
			// the history is not linearizable (INV-27).
			return
		}
	case err != nil && n.check.WaiveDiskError(check.FailedSettle, err):
		out = model.Unknown // the partition could not be opened
	case (r.plan.ReadErrors > 0 || r.plan.LookupErrors) &&
		errors.Is(err, engine.ErrRefused) && sim.IsIOError(err):
		n.check.Waive(check.FailedSettle, check.DiskFault)
		return // the partition could not be opened, and nothing has changed
	case err != nil:
		r.fail("API-04", "%s: settle returned %v", n, err)
		return
	case h.handle != h.delivery.Handle:
		r.fail("INV-06", "%s accepted a forged handle for message %d", n, model.MessageID(h.message))
	}
	n.check.Client(c.id, c.spec.Name, h.handle, op, call, ret, out)
	if op == model.OpAck && out != model.Gone && !h.passedOn {
		r.messages.Acked(h.message, out == model.OK)
	}
}

// localAck is an in-process ack in progress.
type localAck struct {
	consumer *consumer
	held     held
	call     int64
}

// ackLocally acks from inside the node's process. If the process dies first, the outcome is
// unknown.
func (c *consumer) ackLocally(eng *engine.Internals, h held) error {
	n := c.node
	call := int64(n.run.w.Now())
	a := &localAck{c, h, call}
	n.localAcks = append(n.localAcks, a)
	err := n.front(eng).Ack(c.spec.Name, h.handle) // the history ignores a redrive's ack
	at := slices.Index(n.localAcks, a)
	if at < 0 {
		return err // the process has died
	}
	n.localAcks = slices.Delete(n.localAcks, at, at+1)
	if err == nil {
		c.node.check.AckReturned(c.spec.Name, h.handle)
	}
	c.settled(h, model.OpAck, responded, err, call, int64(c.node.run.w.Now()))
	return err
}

// abandonLocalAcks records a dead process's outstanding acks as unknown.
func (n *node) abandonLocalAcks() {
	for _, a := range n.localAcks {
		a.consumer.settled(a.held, model.OpAck, unknown, nil, a.call, int64(n.run.w.Now()))
	}
	n.localAcks = nil
}
