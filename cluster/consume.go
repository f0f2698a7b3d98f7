package cluster

import (
	"narad/cluster/consume"
	"narad/engine"
	"narad/engine/private"
)

func newConsumers(n *Node) *consume.Service {
	if n.SingleNode() {
		return consume.NewLocal(n.env, n.Engine)
	}
	return consume.New(consume.Options{
		Env: n.env, Engine: n.Engine, Store: n.store, Calls: n.calls, Self: n.ID(), Addr: n.addrOf,
		GiveBack: func(ds []*engine.Delivery) { n.report(ds, private.OpGiveBack) },
		Keep:     func(ds []*engine.Delivery) []error { return n.AckDeliveries(ds, private.OpKeep) },
		Listener: func(v consume.Event) { n.Emit(v) },
	})
}

// Consume is [engine.Engine.Consume] across all nodes. A request pinned to a remote partition may
// fail with ErrOwnerSilent, ErrOwnerDead or ErrUnavailable.
func (n *Node) Consume(r *private.ConsumeRequest) (*engine.Delivery, error) {
	if n.SingleNode() && !n.Stalled() {
		return n.Engine.Consume(r)
	}
	ds, err := n.ConsumeBatch(r, 1, nil)
	if err != nil {
		return nil, err
	}
	return ds[0], nil
}

// ConsumeBatch is like [Node.Consume] for up to count messages. A batch never combines messages
// from several remote nodes.
func (n *Node) ConsumeBatch(
	r *private.ConsumeRequest, count int, fit func(*engine.Delivery) bool,
) (ds []*engine.Delivery, err error) {
	if n.Stalled() { // the scan could hang, and the client should use another node
		return nil, engine.ErrDiskStalled
	}
	if n.SingleNode() {
		return n.Engine.ConsumeBatch(r, count, fit)
	}
	deadline := n.env.Now().Add(min(max(r.Wait, 0), engine.MaxWait))
	err = n.withCatchUp(func() (err error) {
		ds, err = n.consumers.Consume(r, count, fit, deadline)
		return err
	})
	if !r.Tentative {
		n.Confirm(ds) // a lease from another node is always tentative; see report.go
	}
	return ds, err
}

// Source is one topic of [Node.ConsumeTopics].
type Source = consume.Source

// ConsumeTopics is like [Node.ConsumeBatch] for several topics; see
// [consume.Service.ConsumeTopics].
func (n *Node) ConsumeTopics(
	r *private.ConsumeRequest, sources []Source, count int, fit func(*engine.Delivery) bool,
) ([]*engine.Delivery, error) {
	if n.Stalled() {
		return nil, engine.ErrDiskStalled
	}
	deadline := n.env.Now().Add(min(max(r.Wait, 0), engine.MaxWait))
	ds, err := n.consumers.ConsumeTopics(r, sources, count, fit, deadline)
	if !r.Tentative {
		n.Confirm(ds)
	}
	return ds, err
}

// Replay is [engine.Engine.Replay] at the partition's owner. It fails like a pinned consume.
func (n *Node) Replay(topic string, partition int32, offset int64) (d *engine.Delivery, err error) {
	if n.SingleNode() {
		return n.Engine.Replay(topic, partition, offset)
	}
	err = n.withCatchUp(func() (err error) {
		d, err = n.consumers.Replay(topic, partition, offset)
		return err
	})
	return d, err
}
