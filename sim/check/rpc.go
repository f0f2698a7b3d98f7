package check

import (
	"narad/cluster"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/sim/model"
)

// This file wraps the handlers of the requests between nodes. That tells the other checks what no
// event does: when a heartbeat reached the leader, and when a move's target was last heard. Its
// one check is that an owner does not deny having a partition (WAL-21).

// Serves wraps the RPC handlers of the node's new process, so that the checks see the actual
// requests and responses.
func (n *Node) Serves(member *cluster.Node) {
	n.node = member

	calls := member.Calls()
	for op := range wire.Op(255) {
		class, handler := calls.Handler(op)
		if handler == nil {
			continue
		}
		switch op {
		case wire.OpHeartbeat:
			handler = n.checkHeartbeats(handler)
		case wire.OpCommit:
			handler = n.checkCommits(handler)
		case wire.OpManifest, wire.OpSeal, wire.OpChunk, wire.OpDigest:
			handler = n.noteTarget(handler)
		}
		calls.Handle(op, class, func(r *rpc.Request) (wire.Message, error) {
			n.cluster.RPCs++
			n.Responds()
			return handler(r)
		})
	}
}

// checkHeartbeats records the true arrival time of each acknowledged heartbeat.
func (n *Node) checkHeartbeats(serve rpc.Handler) rpc.Handler {
	return func(r *rpc.Request) (wire.Message, error) {
		arrived := n.World.Now()
		reply, err := serve(r)
		if beat := new(wire.Heartbeat); err == nil && r.Decode(beat) == nil {
			from := n.cluster.withVolume(beat.Volume)
			from.heardAt = max(from.heardAt, arrived)
		}
		return reply, err
	}
}

// checkCommits checks that an owner does not deny having a partition. The sender would count that
// as a failure and reroute the messages out of order (WAL-21).
func (n *Node) checkCommits(serve rpc.Handler) rpc.Handler {
	return func(r *rpc.Request) (wire.Message, error) {
		var m wire.Commit
		owned := r.Decode(&m) == nil && n.hosts(&m)
		reply, err := serve(r)
		if wire.StatusOf(err) == wire.Elsewhere && owned && n.hosts(&m) {
			n.fail(model.Violate("WAL-21",
				"the owner of %s/%d told %s that the partition is elsewhere: %v",
				m.Topic, m.Partition, r.Peer, err))
		}
		return reply, err
	}
}

// hosts reports whether the commit's partition is in service on this node, and the node is at least
// as current as the sender.
func (n *Node) hosts(m *wire.Commit) bool {
	at := incKey{engine.Key{Topic: m.Topic, Partition: m.Partition}, m.Incarnation}
	p := n.cycle.all[at]
	h := n.cluster.homes[at]
	return p != nil && h != nil && h.Epoch == m.Epoch && n.node.Engine.AppliedVersion() >= m.Version &&
		!n.closing && !p.left && !p.refused && p.hereIn == n.run &&
		!n.isGone(topicKey{m.Topic, m.Incarnation})
}
