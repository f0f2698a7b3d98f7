package cluster

import (
	"cmp"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/routing"
)

// Senders implements [routing.Cluster]. It asks every other member what that member may still send.
// A dead member makes the result invalid, because it will resend its messages when it returns.
func (s commitSender) Senders() (reports []routing.Senders, silent string) {
	var peers []string
	for _, m := range s.store.State().Members() {
		switch {
		case m.ID == s.self || m.Removed:
		case m.Dead:
			return nil, m.ID
		default:
			peers = append(peers, m.ID)
		}
	}

	calls := make([]*rpc.Pending, len(peers))
	for i, peer := range peers {
		calls[i] = s.calls.Start(rpc.Call{Peer: peer, Op: wire.OpSenders, Budget: reportWait})
	}
	reports = make([]routing.Senders, len(peers))
	for i, call := range calls {
		if err := call.Wait(&wire.Report{Value: &reports[i]}); err != nil {
			silent = cmp.Or(silent, peers[i])
		}
		reports[i].Node = peers[i]
	}
	return reports, silent
}

func (n *Node) serveSenders(*rpc.Request) (wire.Message, error) {
	report, err := n.Engine.Senders()
	return &wire.Report{Value: &report}, err
}
