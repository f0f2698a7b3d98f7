package observe

import (
	"fmt"
	"slices"

	"narad/cluster"
)

// clusterStatus is the cluster-only part of the status page.
type clusterStatus struct {
	Members []memberStatus `json:"members"`
	Moves   []moveStatus   `json:"moves"`
}

type memberStatus struct {
	ID       string `json:"id"`
	APIAddr  string `json:"api_addr"`
	Status   string `json:"status"` // alive, silent or dead
	Draining bool   `json:"draining"`
	Voter    bool   `json:"voter"`
	Leader   bool   `json:"leader"`
	Owned    int    `json:"partitions"`
	Inbound  int    `json:"inbound"`
	Outbound int    `json:"outbound"`
}

type moveStatus struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      string `json:"from"`
	To        string `json:"to"`
	Blocked   string `json:"blocked,omitempty"`
}

// addCluster adds the owners of the chosen topic, and for administrators the members and moves.
func (p *peerMetrics) addCluster(s *status) {
	c := p.source.Load()
	if c == nil {
		return
	}
	if s.Topic != nil {
		assignments := c.State().Assignments(s.Topic.Name)
		for i, a := range assignments[:min(len(assignments), len(s.Topic.Parts))] {
			s.Topic.Parts[i].Owner, s.Topic.Parts[i].Target = a.Owner, a.Target
		}
	}
	if s.Node != nil {
		s.Cluster = c.status()
		s.Node.checkCluster(s.Cluster.Members, p.polled.Load())
	}
}

func (c *Cluster) status() *clusterStatus {
	s := &clusterStatus{Members: []memberStatus{}, Moves: []moveStatus{}}
	for _, v := range c.Members() {
		s.Members = append(s.Members, memberStatus{
			v.ID, v.APIAddr, livenessOf(v), v.Draining, v.Voter, v.Leader,
			v.Owned, v.Inbound, v.Outbound,
		})
	}
	for _, m := range c.Moves() {
		s.Moves = append(s.Moves, moveStatus{m.Topic, m.Partition, m.From.ID, m.To.ID, m.Blocked()})
	}
	return s
}

func livenessOf(v cluster.MemberView) string {
	switch {
	case v.Dead:
		return "dead"
	case v.Unreachable:
		return "silent"
	}
	return "alive"
}

func (n *nodeStatus) checkCluster(members []memberStatus, polled *polledCluster) {
	report := func(severe bool, text string, args ...any) {
		n.Problems = append(n.Problems, problem{severe, fmt.Sprintf(text, args...)})
	}
	if !slices.ContainsFunc(members, func(m memberStatus) bool { return m.Leader }) {
		report(true, "There is no known leader: topics and users cannot be changed.")
	}
	for _, m := range members {
		if m.Status != "alive" {
			report(m.Status == "dead", "Node %s is %s. Its messages are unavailable until it returns.", m.ID, m.Status)
		}
		for _, r := range polled.blocked[m.ID] {
			report(false, "Decommissioning %s is blocked: %s.", m.ID, r.Message)
		}
	}
	if len(polled.Work.Quarantined) > 0 {
		report(false, "This node has quarantined partition copies; narad cluster members --detail lists them.")
	}
}
