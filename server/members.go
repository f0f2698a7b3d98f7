package server

import (
	"net/http"

	"narad/cluster/health"
)

// joiningBody is a node that is known to the metastore but is not yet a member.
type joiningBody struct {
	ID     string `json:"id"`
	Addr   string `json:"addr"`
	Status string `json:"status"`
	Voter  bool   `json:"voter"`
}

// members lists the cluster's members. With detail=true it adds the status that each one reports.
func (s *Server) members(x *exchange) error {
	detail, err := x.flagParam("detail")
	if err != nil {
		return err
	}
	if err := x.call.ReserveRead(clusterReadBytes); err != nil {
		return err
	}
	body := struct {
		Members []health.Member `json:"members"`
		Joining []joiningBody   `json:"joining,omitempty"`
	}{Members: []health.Member{}}
	for _, v := range s.opts.Cluster.AskMembers(detail) {
		blocked := listOf(s.opts.Cluster.Blocked(v))
		if !detail {
			v.Status, v.StatusErr = nil, nil
		}
		m := health.MemberOf(v)
		m.Blocked = blocked
		body.Members = append(body.Members, m)
	}
	for _, j := range s.opts.Cluster.Joining() {
		joining := joiningBody{ID: j.Node, Addr: j.Addr, Status: "joining", Voter: j.Voter}
		body.Joining = append(body.Joining, joining)
	}
	return x.value(http.StatusOK, body)
}
