package check

import (
	"narad/cluster"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
)

// This file wraps the handlers of the requests between nodes. That tells the other checks what no
// event does: when a heartbeat reached the leader, and when a move's target was last heard.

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
			handler = n.noteHeartbeats(handler)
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

// noteHeartbeats records the true arrival time of each acknowledged heartbeat.
func (n *Node) noteHeartbeats(serve rpc.Handler) rpc.Handler {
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
