package server

import (
	"net/http"

	"narad/cluster"
)

// maxQuarantineListed is the maximum number of quarantined copies listed per node.
const maxQuarantineListed = 100

// memberBody is the wire form of a member.
type memberBody struct {
	ID                  string              `json:"id"`
	Addr                string              `json:"addr"`
	APIAddr             string              `json:"api_addr,omitempty"`
	Status              string              `json:"status"`
	Draining            bool                `json:"draining"`
	OwnedPartitions     int                 `json:"owned_partitions"`
	OutboundMoves       int                 `json:"outbound_moves"`
	Voter               bool                `json:"voter"`
	Leader              bool                `json:"leader"`
	Level               int                 `json:"level,omitempty"`
	HeartbeatAge        int64               `json:"heartbeat_age_seconds"`
	DecommissionBlocked []cluster.Reason    `json:"decommission_blocked"`
	StuckMoves          []cluster.StuckMove `json:"stuck_moves,omitempty"`
	NodeStatus          *nodeStatusBody     `json:"node_status,omitempty"`
	StatusError         string              `json:"status_error,omitempty"`
	EmptyVolume         bool                `json:"empty_volume,omitempty"`
}

// joiningBody is a node that is known to the metastore but is not yet a member.
type joiningBody struct {
	ID     string `json:"id"`
	Addr   string `json:"addr"`
	Status string `json:"status"`
	Voter  bool   `json:"voter"`
}

// nodeStatusBody is the status that a member reports.
type nodeStatusBody struct {
	Node            string                     `json:"node"`
	Version         string                     `json:"version,omitempty"`
	Draining        bool                       `json:"draining"`
	NotReady        string                     `json:"not_ready,omitempty"`
	Faulty          bool                       `json:"faulty,omitempty"`
	Degraded        []string                   `json:"degraded,omitempty"`
	Refused         int                        `json:"partitions_refused,omitempty"`
	Groups          []cluster.GroupStatus      `json:"groups,omitempty"`
	BrokenLinks     []cluster.BrokenLink       `json:"broken_links,omitempty"`
	Forked          []string                   `json:"forked_from,omitempty"`
	StalledChildren []cluster.StalledChild     `json:"stalled_children,omitempty"`
	Limits          []cluster.ReachedLimit     `json:"limits_reached,omitempty"`
	StuckMessages   []cluster.StuckMessage     `json:"stuck_messages,omitempty"`
	Missing         []cluster.MissingPartition `json:"missing_partitions,omitempty"`
	ProduceInFlight int64                      `json:"produce_in_flight"`
	DispatchBacklog uint64                     `json:"dispatch_backlog"`
	Quarantine      quarantineBody             `json:"quarantine"`
	Kept            []cluster.QuarantinedCopy  `json:"kept,omitempty"`
	Scrub           *cluster.ScrubStatus       `json:"scrub,omitempty"`
	Moves           []cluster.MoveProgress     `json:"moves"`
}

type quarantineBody struct {
	Copies int                       `json:"copies"`
	Bytes  int64                     `json:"bytes"`
	List   []cluster.QuarantinedCopy `json:"list"`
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
		Members []memberBody  `json:"members"`
		Joining []joiningBody `json:"joining,omitempty"`
	}{Members: []memberBody{}}
	for _, v := range s.opts.Cluster.AskMembers(detail) {
		body.Members = append(body.Members, s.newMemberBody(v, detail))
	}
	for _, j := range s.opts.Cluster.Joining() {
		joining := joiningBody{ID: j.Node, Addr: j.Addr, Status: "joining", Voter: j.Voter}
		body.Joining = append(body.Joining, joining)
	}
	return x.value(http.StatusOK, body)
}

func (s *Server) newMemberBody(v cluster.MemberView, detail bool) memberBody {
	m := memberBody{
		ID:                  v.ID,
		Addr:                v.Addr,
		APIAddr:             v.APIAddr,
		Status:              "alive",
		Draining:            v.Draining,
		OwnedPartitions:     v.Owned,
		OutboundMoves:       v.Outbound,
		Voter:               v.Voter,
		Leader:              v.Leader,
		Level:               v.Level,
		HeartbeatAge:        int64(v.Silence.Seconds()),
		DecommissionBlocked: listOf(s.opts.Cluster.Blocked(v)),
		StuckMoves:          v.Stuck,
		EmptyVolume:         v.Empty,
	}
	if v.Dead {
		m.Status = "dead"
	}
	if !detail {
		return m
	}
	if v.StatusErr != nil {
		m.StatusError = v.StatusErr.Error()
	} else {
		m.NodeStatus = newNodeStatusBody(v)
	}
	return m
}

func newNodeStatusBody(v cluster.MemberView) *nodeStatusBody {
	work := v.Status.Work
	listed := min(len(work.Quarantined), maxQuarantineListed)
	return &nodeStatusBody{
		Node:            v.ID,
		Version:         v.Status.Release,
		Draining:        v.Draining,
		NotReady:        v.Status.NotReady,
		Faulty:          v.Status.Faulty,
		Degraded:        v.Status.Degraded,
		Refused:         v.Status.Refused,
		Groups:          v.Status.Groups,
		BrokenLinks:     v.BrokenLinks,
		Forked:          v.Status.Forked,
		StalledChildren: v.Status.StalledChildren,
		Limits:          v.Status.Limits,
		StuckMessages:   v.Status.StuckMessages,
		Missing:         v.Status.Missing,
		ProduceInFlight: v.Status.Producing,
		DispatchBacklog: v.Status.Backlog,
		Moves:           listOf(work.Moves),
		Scrub:           v.Status.Scrub,
		Kept:            v.Status.Kept,
		Quarantine: quarantineBody{
			Copies: len(work.Quarantined),
			Bytes:  work.QuarantinedBytes(),
			List:   listOf(work.Quarantined[:listed]),
		},
	}
}
