package cluster

import (
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
)

// pingTimeout is the timeout of each ping in checkLinks. It is shorter than reportWait, so that the
// result still reaches the node that has asked for the check.
const pingTimeout = reportWait * 3 / 4

// BrokenLink names a live member that a node cannot reach.
type BrokenLink struct {
	Peer  string `json:"peer"`
	Error string `json:"error"`
}

// checkLinks pings every live peer. Heartbeats only cover the links to the leader.
func (n *Node) checkLinks() (broken []BrokenLink) {
	peers := n.livePeers()
	// Every node has applied version 0, so the request is a plain ping.
	for i, err := range n.askToFollow(peers, 0, pingTimeout) {
		if err != nil {
			broken = append(broken, BrokenLink{peers[i], err.Error()})
		}
	}
	return broken
}

func (n *Node) serveLinks(*rpc.Request) (wire.Message, error) {
	return &wire.Report{Value: new(n.checkLinks())}, nil
}

// brokenLinksOf asks a member to check its links. It returns nil if the member does not respond,
// which the status request reports.
func (n *Node) brokenLinksOf(id string) (broken []BrokenLink) {
	if id == n.ID() {
		return n.checkLinks()
	}
	call := rpc.Call{Peer: id, Op: wire.OpLinks, Budget: reportWait}
	_ = n.calls.Call(call, &wire.Report{Value: &broken})
	return broken
}
