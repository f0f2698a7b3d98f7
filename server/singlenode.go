package server

import (
	"narad/cluster"
	"narad/internal/metastore"
	"narad/server/broker"
)

// singleNode presents a node without peers as a one-member [Cluster] that it leads.
type singleNode struct{ s *Server }

var errOnlyMember = cluster.Refusal{
	{Code: "below_min_voters", Message: "the cluster would have no voters left"},
	{Code: "no_receivers", Message: "no other member could take the partitions"},
}

func (n singleNode) Members() []cluster.MemberView {
	status := n.s.node.Status()
	status.Producing = n.s.broker.Producing()
	v := cluster.MemberView{
		Member: metastore.Member{ID: n.s.opts.NodeID, Addr: n.s.opts.NodeAddr},
		Voter:  true,
		Leader: !status.Faulty,
		Status: &status,
	}
	for _, t := range n.s.node.Topics("", 0) {
		v.Owned += int(t.Partitions)
	}
	return []cluster.MemberView{v}
}

func (n singleNode) AskMembers(bool) []cluster.MemberView      { return n.Members() }
func (singleNode) Joining() []metastore.Server                 { return nil }
func (singleNode) Blocked(cluster.MemberView) []cluster.Reason { return nil }
func (singleNode) Moves() []cluster.Move                       { return nil }

func (singleNode) RecoverGroups(...metastore.Guard) (cluster.Recovery, error) {
	return cluster.Recovery{}, nil
}

func (n singleNode) Scrub() []cluster.ScrubStart {
	starts := n.s.node.Scrub()
	starts[0].Node = n.s.opts.NodeID
	return starts
}

func (n singleNode) MayDecommission(id string) error { return n.forSelf(id, errOnlyMember) }

func (n singleNode) Decommission(id string, _ ...metastore.Guard) error {
	return n.MayDecommission(id)
}

func (n singleNode) CancelDecommission(id string, _ ...metastore.Guard) error {
	return n.forSelf(id, nil)
}

func (n singleNode) Forget(id string, _ ...metastore.Guard) (bool, error) {
	return true, n.forSelf(id, errForgetLeader)
}

func (n singleNode) Replace(id string, _ ...metastore.Guard) error {
	return n.forSelf(id, cluster.Refusal{{Code: "no_empty_volume", Message: "the node is running"}})
}

// forSelf returns result if id names this node, and ErrMemberNotFound otherwise.
func (n singleNode) forSelf(id string, result error) error {
	if id != n.s.opts.NodeID {
		return metastore.ErrMemberNotFound
	}
	return result
}

func (n singleNode) AbortMove(
	topic string, _ int32, _ string, _ ...metastore.Guard,
) (cluster.Move, error) {
	if _, err := n.s.node.Topic(topic); err != nil {
		return cluster.Move{}, err
	}
	return cluster.Move{}, rejection(broker.CodeNotFound, "this partition is not being moved")
}
