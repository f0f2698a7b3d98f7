package server

import (
	"narad/cluster"
	"narad/internal/broker"
	"narad/internal/metastore"
)

// singleNode presents a node without peers as a one-member [Cluster] that it leads.
type singleNode struct{ s *Server }

var errOnlyMember = cluster.Refusal{
	{Code: "below_min_voters", Message: "the cluster would have no voters left"},
	{Code: "no_receivers", Message: "no other member could take the partitions"},
}

func (l singleNode) Members() []cluster.MemberView {
	o, status := &l.s.opts, l.s.node.Status()
	status.Producing = l.s.broker.Producing()
	v := cluster.MemberView{
		Member: metastore.Member{ID: o.NodeID, Addr: o.NodeAddr},
		Voter:  true, Leader: !status.Faulty, Status: &status,
	}
	for _, t := range l.s.node.Topics("", 0) {
		v.Owned += int(t.Partitions)
	}
	return []cluster.MemberView{v}
}

func (l singleNode) AskMembers(bool) []cluster.MemberView      { return l.Members() }
func (singleNode) Joining() []metastore.Server                 { return nil }
func (singleNode) Blocked(cluster.MemberView) []cluster.Reason { return nil }
func (singleNode) Moves() []cluster.Move                       { return nil }

func (l singleNode) MayDecommission(id string) error { return l.forSelf(id, errOnlyMember) }

func (l singleNode) Decommission(id string, _ ...metastore.Guard) error { return l.MayDecommission(id) }

func (l singleNode) CancelDecommission(id string, _ ...metastore.Guard) error {
	return l.forSelf(id, nil)
}

func (l singleNode) Forget(id string, _ ...metastore.Guard) (bool, error) {
	return true, l.forSelf(id, errForgetLeader)
}

// forSelf returns result if id names this node, and ErrMemberNotFound otherwise.
func (l singleNode) forSelf(id string, result error) error {
	if id != l.s.opts.NodeID {
		return metastore.ErrMemberNotFound
	}
	return result
}

func (l singleNode) AbortMove(
	topic string, _ int32, _ string, _ ...metastore.Guard,
) (cluster.Move, error) {
	_, err := l.s.node.Topic(topic)
	if err == nil {
		err = rejection(broker.CodeNotFound, "this partition is not being moved")
	}
	return cluster.Move{}, err
}
