package check

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"

	"narad/engine/event"
	"narad/inflight"
	"narad/sim/model"
)

// This file checks that the leases, acks, extends and nacks of each stored copy are linearizable
// (INV-06).
//
// partition.go compares the engine's own events with the model, but cannot tell whether clients
// were told the truth. So each copy also has a history of the clients' calls and responses,
// together with the engine's leases and the crashes. At the end of the simulation, that history
// must fit the sequential specification model.Copy. A violation prints the whole history.

// copyHistory is the history of one stored copy.
type copyHistory struct {
	offset int64
	ops    []model.CopyOperation
	served bool   // leased in the current run
	grant  *grant // its newest lease, in a cluster
}

// driftPPM is the maximum drift of a simulated machine's clock from true time, in parts per
// million.
const driftPPM = 500

// maxDrift returns how far a machine's clock can drift in a duration.
func maxDrift[D ~int64](d D) D { return d / 1_000_000 * driftPPM }

// leaseEnd returns the earliest and the latest true time at which a lease can expire, if it was
// granted between the true times from and to.
func leaseEnd(from, to int64, visibility time.Duration) (low, high int64) {
	drift := maxDrift(int64(visibility))
	return from + int64(visibility) - drift - 1, to + int64(visibility) + drift + 1
}

func (p *partition) copyOf(offset int64) *copyHistory {
	c := p.copies[offset]
	if c == nil {
		c = &copyHistory{offset: offset}
		p.copies[offset] = c
		p.order = append(p.order, c)
	}
	return c
}

// reserveOp adds a new lease to its copy's history.
func (n *Node) reserveOp(p *partition, v event.Leased) {
	now := n.now()
	c := p.copyOf(v.Lease.Offset)
	c.served = true
	in := model.CopyInput{Op: model.OpReserve, Nonce: int64(v.Lease.Nonce), Call: now, Ret: now}
	in.ExpiryLow, in.ExpiryHigh = leaseEnd(now, now, p.model.Visibility)
	c.add(0, in, model.OK)
}

// instantOp adds an operation that the engine did without a client's call, such as releasing a
// lease. Its call and its return have the same time.
func (n *Node) instantOp(p *partition, offset int64, op model.CopyOp, nonce int64) {
	now := n.now()
	p.copyOf(offset).add(0, model.CopyInput{Op: op, Nonce: nonce, Call: now, Ret: now}, model.OK)
}

// crashCopies adds the crash to the histories of the copies that were leased in this run.
func (p *partition) crashCopies(now int64) {
	for _, c := range p.order {
		if c.served {
			c.served = false
			c.add(0, model.CopyInput{Op: model.OpCrash, Call: now, Ret: now}, model.OK)
		}
	}
}

func (c *copyHistory) add(client int, in model.CopyInput, out model.CopyOutput) {
	if out == model.Unknown {
		in.Ret = math.MaxInt64 / 2 // it may take effect at any later time
	}
	c.ops = append(c.ops, model.CopyOperation{CopyInput: in, Client: int32(client), Output: out})
}

// Client records a client's ack, extend or nack: its handle, its times, and its response.
func (n *Node) Client(
	client int, topic string, h inflight.Handle, op model.CopyOp, call, ret int64, out model.CopyOutput,
) {
	p, _ := n.leaseOf(topic, h)
	if p == nil {
		return // a forged handle belongs to no copy; its rejection is checked at the event
	}
	if out == model.Unknown && n.cluster != nil {
		ret = math.MaxInt64 / 4 // the request may be delayed by a network partition
	}
	in := model.CopyInput{Op: op, Nonce: int64(h.Nonce), Call: call, Ret: ret}
	length := p.model.Visibility
	if t := n.Messages.terms[h.Nonce]; t != nil {
		length = cmp.Or(t.extension, t.action.For, t.length)
	}
	in.ExpiryLow, in.ExpiryHigh = leaseEnd(call, ret, length)
	p.copyOf(h.Offset).add(client, in, out)
}

// AckReturned records that a successful ack returned. Call it from the node's process.
func (n *Node) AckReturned(topic string, h inflight.Handle) {
	if p, alive := n.leaseOf(topic, h); alive {
		p.model.Returned(h.Offset, n.now())
	}
}

// Verdict is the result of checking all histories.
type Verdict struct {
	Checked int
	Unknown int // histories that porcupine could not decide in time
	Illegal error
}

// Histories checks that the history of every stored copy is linearizable. A sequential history is
// checked directly, and any other by porcupine. budget bounds porcupine's time per history; one
// that times out is counted in Unknown, which fails a campaign.
func (n *Node) Histories(budget time.Duration) (v Verdict) {
	defer func() { n.checked[historyCheck] = v.Checked }()
	spec := model.Copy()
	for _, p := range n.order {
		for _, c := range p.order {
			history := c.upTo(p, n.now())
			if legal, sequential := model.Sequential(history); sequential && legal {
				v.Checked++
				continue
			}
			ops := model.Ordered(model.Operations(history))
			switch porcupine.CheckOperationsTimeout(spec, ops, budget) {
			case porcupine.Ok:
				v.Checked++
			case porcupine.Unknown:
				v.Unknown++
			default:
				v.Illegal = model.Violate("INV-06",
					"%s %s/%d offset %d: history is not linearizable:\n%s",
					model.Node(n.name), p.key.Topic, p.key.Partition, model.Offset(c.offset), c.describe())
				return v
			}
		}
	}
	return v
}

// endHistory ends the histories of a partition that was removed or moved. Only the first call
// counts. The time is at least 1, because 0 means that they have not ended.
func (p *partition) endHistory(now int64) { p.judgedTo = cmp.Or(p.judgedTo, now, 1) }

// upTo returns the part of the history that can be checked: all of it, unless the partition was
// removed or moved. Operations in progress at that moment may or may not have taken effect.
func (c *copyHistory) upTo(p *partition, now int64) []model.CopyOperation {
	if p.judgedTo == 0 {
		if c.offset < p.ages.low || c.offset >= p.model.HW {
			// Do not demand that the copy was acked. Retention removed the message, or the offset
			// was only ever leased by a consume that held a previous incarnation's log.
			return c.ops
		}
		_, rotten := p.rotten[c.offset]
		if rotten || p.garbage[c.offset] || p.model.WasDiscarded(c.offset) {
			return c.ops // the engine skipped, dropped or dead-lettered it, so no client acks it
		}
		return c.final(now)
	}
	var ops []model.CopyOperation
	for _, op := range c.ops {
		if op.Call >= p.judgedTo {
			continue
		}
		if op.Ret >= p.judgedTo {
			op.Ret = math.MaxInt64 / 2
			op.Output = model.Unknown
		}
		ops = append(ops, op)
	}
	return ops
}

// final returns the history plus an assertion that the copy ended up settled, without which a lost
// message would pass. The result aliases the history, which must not grow afterwards.
func (c *copyHistory) final(now int64) []model.CopyOperation {
	last := now + 1
	in := model.CopyInput{Op: model.OpFinal, Call: last, Ret: last}
	return append(c.ops, model.CopyOperation{CopyInput: in, Output: model.OK})
}

func (c *copyHistory) describe() string {
	spec := model.Copy()
	text := ""
	for _, op := range c.ops {
		text += fmt.Sprintf("  %12v … %-12v client %d  %s\n", time.Duration(op.Call),
			time.Duration(op.Ret), op.Client, spec.DescribeOperation(op.CopyInput, op.Output))
	}
	return text
}
