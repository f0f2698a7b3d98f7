package workload

import (
	"errors"
	"strings"
	"syscall"
	"time"

	"narad/engine"
	"narad/env"
	"narad/inflight"
	"narad/internal/record"
	"narad/sim/model"
)

// The clients of a cluster are the clients of a lone node. This file has the differences: they
// change their node, and they get errors that need a fault of another node as their cause.

// queue takes the requests of clients: a lone engine, or a member of a cluster.
type queue interface {
	Produce(engine.Message) error
	ProduceBatch(topic string, messages []engine.Message) error
	Consume(*engine.ConsumeRequest) (*engine.Delivery, error)
	ConsumeBatch(req *engine.ConsumeRequest, count int) ([]*engine.Delivery, error)
	Replay(topic string, partition int32, offset int64) (*engine.Delivery, error)
	Ack(topic string, h inflight.Handle) error
	Nack(topic string, h inflight.Handle) error
	Extend(topic string, h inflight.Handle) error
	AckBatch(topic string, handles []inflight.Handle, op engine.AckOp) []error
}

// front returns the queue of an engine, from within its process.
func (n *node) front(eng *engine.Engine) queue {
	if n.member == nil {
		return eng
	}
	return n.member
}

// site names the place in which the topics of the node exist.
func (n *node) site() string {
	if n.run.fleet != nil {
		return "the cluster"
	}
	return n.name
}

// next returns the node for the next call of a client whose last call went to n.
func (n *node) next() *node {
	f := n.run.fleet
	if f != nil && (n.engine == nil || !f.staying && percent(f.w, f.plan.Cluster.Roam)) {
		return f.anyNode()
	}
	return n
}

// sweep consumes one batch and acks it. It reports whether there was a message.
func (c *consumer) sweep(wait time.Duration) bool {
	c.node = c.node.next()
	q := c.question(wait)
	q.count = 30
	if c.node.call("consume", wait+time.Minute, q.ask) != answered {
		return false
	}
	got := c.accept(q)
	if len(got) > 0 {
		c.settleBatch(got, model.OpAck, engine.OpAck)
	}
	return len(got) > 0
}

// knows reports whether a member needs no leader for a request. It runs within the process. The
// result is true if the member knew the topic at the call of knows, and has seen no change since.
func (n *node) knows(topic string) (still func() bool) {
	if n.member == nil {
		return func() bool { return false }
	}
	state := n.member.State()
	_, known := state.Topic(topic)
	known = known && n.member.Followed() == state.Sequence()
	return func() bool { return known && n.member.State() == state }
}

// producePatience is the time of a few syncs of a prompt disk.
const producePatience = 100 * time.Millisecond

// accept produces from within the process. A member that knows the topic answers 202 at once,
// whatever has happened to the others (INV-31, AVL-02, AVL-03).
func (n *node) accept(eng *engine.Engine, ids []int, messages []engine.Message) error {
	f, topic := n.run.fleet, messages[0].Topic
	if f == nil {
		return send(eng, messages)
	}
	start, sure, knew, sending := f.e.Now(), n.member.Sure(), n.knows(topic), n.check.Sending(topic)
	err := send(n.member, messages)
	took := f.e.Now().Sub(start)
	if err == nil {
		sending.Accepted(ids, sure && n.member.Sure() && took < time.Second)
		f.orphaned = f.orphaned || 2*f.serving() <= len(f.present())
	}
	me, _ := n.member.State().Member(n.name)
	slow := took > producePatience && n.check.Runs(start) && !n.troubled
	if knew() && !me.Draining && !me.Removed && (slow || errors.Is(err, engine.ErrUnavailable)) {
		f.fail("INV-31", "%s: a produce to a known topic took %v and returned %v", n.name, took, err)
	}
	return err
}

func (f *fleet) serving() (count int) {
	for _, n := range f.nodes {
		if n.engine != nil {
			count++
		}
	}
	return count
}

// consumed checks the end of a consume, from within the process. An absent owner fails no consume
// of a whole topic (INV-31, CON-18).
func (f *fleet) consumed(q *question, knew bool) {
	f.check.Returned(q.node.check, q.answers)
	if knew && !q.req.Partition.Pinned() && isAway(q.err) {
		f.fail("INV-31", "%s: a consume of all of %s failed: %v", q.node.name, q.req.Topic, q.err)
	}
}

// ackBudget is the time within which a forwarded ack is answered (INV-27, FWD-08).
const ackBudget = 2*time.Second + 10*time.Millisecond

// inBudget begins to time an ack, from within the process.
func (n *node) inBudget(topic string) (end func()) {
	r := n.run
	start, knew := r.e.Now(), n.knows(topic)
	return func() {
		// a node asks the leader about a partition that it does not know
		if took := r.e.Now().Sub(start); took > ackBudget && knew() && r.plan.Churn == 0 && n.check.Runs(start) {
			r.fail("INV-27", "%s: an ack was answered after %v", n.name, took)
		}
	}
}

// isUnavailable reports whether a request certainly had no effect, and may be repeated (503).
func isUnavailable(err error) bool { return errors.Is(err, engine.ErrUnavailable) }

func isAway(err error) bool { return isUnavailable(err) || errors.Is(err, engine.ErrOwnerSilent) }

// explains reports whether an error is one that a fault of another node can cause. It fails the
// world if there was no such fault (CHK-01). A lone node has a nil fleet.
func (f *fleet) explains(n *node, err error, asked env.Instant) bool {
	if f == nil || err == nil || !isAway(err) && !f.ofADisk(err) {
		return false
	}
	if f.check.Calm(asked) && f.check.Agreed(asked) {
		f.fail("INV-31", "%s: a request failed, and there was no fault: %v", n.name, err)
	}
	return true
}

// ofADisk is ioError for the error of a peer, of which only the text arrives.
func (f *fleet) ofADisk(err error) bool {
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC, record.ErrChecksum, record.ErrMagic, engine.ErrNotPlaced} {
		if f.diskFailed && strings.Contains(err.Error(), cause.Error()) {
			return true
		}
	}
	return false
}

// leaver is a client that leaves after a while.
type leaver struct {
	node  *node
	after time.Duration
}

// OnLeave implements cluster.Client.
func (l leaver) OnLeave(fn func()) (stop func() bool) {
	e := l.node.proc.Env()
	stopped := e.NewEvent()
	e.Go("leaver", func() {
		if !stopped.WaitUntil(e.Now().Add(l.after)) {
			fn()
		}
	})
	return func() bool { stopped.Set(); return true }
}
