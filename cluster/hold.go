package cluster

import (
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/private"
	"narad/internal/metastore"
)

// Hold passes h to every member that responds within two seconds. They all need it: followers
// compact their own files, and a partition may move. One that misses it gets the next renewal.
func (n *Node) Hold(h private.Hold) {
	n.Engine.Hold(h)
	asking := n.env.NewGroup()
	for _, m := range n.State().Members() {
		if m.ID == n.ID() || !m.Alive() || m.Level < metastore.LevelInstants || n.SingleNode() {
			continue
		}
		call := rpc.Call{Peer: m.ID, Op: wire.OpHold, Body: &wire.Report{Value: &h}, Budget: reportWait}
		asking.Go("hold", func() { _ = n.calls.Call(call, nil) })
	}
	asking.Wait()
}

func (n *Node) serveHold(r *rpc.Request) (wire.Message, error) {
	var h private.Hold
	if err := r.Decode(&wire.Report{Value: &h}); err != nil {
		return nil, err
	}
	n.Engine.Hold(h)
	return nil, nil
}
