package cluster

import (
	"errors"
	"iter"
	"time"

	"narad/engine"
	"narad/engine/private"
)

// In a tracked topic, the owner at first only offers a lease: the lease is tentative, and expires
// after about 10 s. A response that gets lost thus does not hide its message for a whole visibility
// timeout. The node that sends the response then reports to the owner whether the messages have
// reached the consumer.
//
// No client retries such a report, and the lease may meanwhile have passed to a new owner in a
// handover. So the node retries the report until an owner responds, or the offer has expired
// (RTY-16).

const (
	// Backoff between the attempts at a report.
	minReportBackoff = 25 * time.Millisecond
	maxReportBackoff = 500 * time.Millisecond
	// reportDrain is how long a graceful stop waits for the reports from and to this node.
	reportDrain = time.Second
)

// Confirm reports that the messages of one tentative consume have reached their consumer. Their
// leases get their full length, and from then on an expiry counts as a failure of the message
// (RTY-08). Confirm waits for no other node.
func (n *Node) Confirm(ds []*engine.Delivery) { n.report(ds, private.OpConfirm) }

// Keep is like [Node.Confirm], except that an expiry still does not count as a failure.
func (n *Node) Keep(ds []*engine.Delivery) { n.report(ds, private.OpKeep) }

// GiveBack releases a message that never reached its consumer. That does not count as a failure of
// the message (RTY-08).
func (n *Node) GiveBack(d *engine.Delivery) error {
	ds := []*engine.Delivery{d}
	err := n.AckDeliveries(ds, n.Engine.GiveBackOp(d.Topic, d.DeliveryCount))[0]
	if d.DeliveryCount > 0 && ownerMissed(err) {
		n.report(ds, private.OpGiveBack)
		return nil
	}
	return err
}

// report applies op to the tracked leases among ds. In a cluster it does not block. It may go on
// reading the deliveries' handles after it returns.
func (n *Node) report(ds []*engine.Delivery, op private.AckOp) {
	for run := range TopicRuns(ds) {
		n.reportTopic(run, op)
	}
}

// TopicRuns splits ds into runs of adjacent deliveries that have the same topic.
func TopicRuns(ds []*engine.Delivery) iter.Seq[[]*engine.Delivery] {
	return func(yield func([]*engine.Delivery) bool) {
		for len(ds) > 0 {
			n := 1
			for n < len(ds) && ds[n].Topic == ds[0].Topic {
				n++
			}
			if !yield(ds[:n]) {
				return
			}
			ds = ds[n:]
		}
	}
}

func (n *Node) reportTopic(ds []*engine.Delivery, op private.AckOp) {
	var rest []*engine.Delivery
	for _, d := range ds {
		if d.DeliveryCount == 0 {
			continue
		}
		if d.Peer != "" || ownerMissed(n.Engine.Apply(d.Topic, d.Handle, private.Action{Op: op})) {
			rest = append(rest, d)
		}
	}
	if len(rest) == 0 || n.SingleNode() {
		return
	}
	n.reporting.Add(1)
	n.env.Go("report", func() {
		defer n.reporting.Add(-1)
		n.repeatReport(rest, op)
	})
}

// repeatReport applies op to each of ds until its owner responds.
func (n *Node) repeatReport(ds []*engine.Delivery, op private.AckOp) {
	deadline := n.env.Now().Add(private.DeliveryTimeout)
	for backoff := minReportBackoff; ; backoff = min(2*backoff, maxReportBackoff) {
		var missed []*engine.Delivery
		for i, err := range n.AckDeliveries(ds, op) {
			if ownerMissed(err) {
				missed = append(missed, ds[i])
			}
		}
		next := n.env.Now().Add(backoff)
		if ds = missed; len(ds) == 0 || next > deadline || n.reportsEnded.WaitUntil(next) {
			return
		}
	}
}

// ownerMissed reports whether a call on a lease may have failed to reach the partition's owner.
func ownerMissed(err error) bool {
	return errors.Is(err, engine.ErrUnavailable) || errors.Is(err, private.ErrElsewhere) ||
		errors.Is(err, private.ErrOwnerSilent) || errors.Is(err, private.ErrOwnerDead)
}

// drainReports is called at a graceful stop. It stops offering leases to peers, and waits briefly
// for the reports that this node has yet to send or receive. If a report were lost, the lease would
// expire as an unconfirmed offer, although its job is running.
func (n *Node) drainReports() {
	n.consumers.StopOffers()
	until := n.env.Now().Add(reportDrain)
	for (n.reporting.Load() > 0 || n.Engine.HasOffers()) && n.env.Now() < until {
		n.env.Sleep(minReportBackoff)
	}
	n.reportsEnded.Set()
}
