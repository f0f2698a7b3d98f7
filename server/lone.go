package server

import (
	"net/http"

	"narad/cluster"
	"narad/internal/metastore"
)

// lone presents a node without peers as a one-member [Cluster] that it leads.
type lone struct{ s *Server }

var errOnlyMember = cluster.Refusal{
	{Code: "below_min_voters", Message: "the cluster would have no voters left"},
	{Code: "no_receivers", Message: "no other member could take the partitions"},
}

func (l lone) Members() []cluster.MemberView {
	o, status := &l.s.opts, l.s.queue.Status()
	status.Producing = l.s.producing.Load()
	v := cluster.MemberView{
		Member: metastore.Member{ID: o.NodeID, Addr: o.NodeAddr},
		Voter:  true, Leader: !status.Faulty, Status: &status,
	}
	for _, t := range l.s.queue.Topics("", 0) {
		v.Owned += int(t.Partitions)
	}
	return []cluster.MemberView{v}
}

func (l lone) AskMembers(bool) []cluster.MemberView      { return l.Members() }
func (lone) Joining() []metastore.Server                 { return nil }
func (lone) Blocked(cluster.MemberView) []cluster.Reason { return nil }
func (lone) Moves() []cluster.Move                       { return nil }

func (l lone) MayDecommission(id string) error { return l.answer(id, errOnlyMember) }

func (l lone) Decommission(id string, _ ...metastore.Guard) error { return l.MayDecommission(id) }

func (l lone) CancelDecommission(id string, _ ...metastore.Guard) error { return l.answer(id, nil) }

func (l lone) Forget(id string, _ ...metastore.Guard) (bool, error) {
	return true, l.answer(id, errForgetLeader)
}

// answer returns result if id names this node, and ErrMemberNotFound otherwise.
func (l lone) answer(id string, result error) error {
	if id != l.s.opts.NodeID {
		return metastore.ErrMemberNotFound
	}
	return result
}

func (l lone) AbortMove(
	topic string, _ int32, _ string, _ ...metastore.Guard,
) (cluster.Move, error) {
	_, err := l.s.queue.Topic(topic)
	if err == nil {
		err = &Error{Status: http.StatusNotFound, Text: "this partition is not being moved"}
	}
	return cluster.Move{}, err
}
