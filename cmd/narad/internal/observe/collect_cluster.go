package observe

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster"
	"narad/env"
	"narad/internal/metastore"
)

var (
	descMemberAlive    = describe("member_alive", "0 while a member is marked dead.", "node")
	descMemberLeader   = describe("member_leader", "1 for the member that leads.", "node")
	descMemberDraining = describe("member_draining", "1 while a member is decommissioned.", "node")
	descMemberOwned    = describe("member_partitions", "Partitions that a member owns.", "node")
	descBeatFailures   = describe("member_heartbeat_failures",
		"Failed heartbeats of this node since the last answered one.")
	descBeatSuccess = describe("member_heartbeat_last_success_timestamp_seconds",
		"Time of this node's last answered heartbeat; 0 before the first.")
	descStrangers = describe("cluster_handshakes_refused_total",
		"Connections to the cluster port that did not prove to come from a member.")
	descCertEnd = describe("raft_tls_cert_not_after_seconds",
		"End of a certificate for mutual TLS, as Unix time.", "kind")
	descMoving       = describe("moves_inflight", "Partitions that are moving to this node.")
	descMovesBlocked = describe("moves_blocked", "Moves that cannot go on.", "reason")
	descAsides       = describe("quarantined_copies", "Copies that are set aside for the operator.")
	descAsideBytes   = describe("quarantined_bytes", "Size of the copies that are set aside.")
	descLeaveBlocked = describe("decommission_blocked",
		"1 for each reason that delays a decommission. Only the leader has it.", "node", "reason")
	descVerdict = describe("dead_marking_refused",
		"1 while so many voters are silent that none is marked dead. Only the leader has it.")
	descColocated = describe("colocated_child_partitions",
		"Partitions of children on the node of their parent's partition. Only the leader has it.")
)

var moveObstacles = [...]string{
	"source_dead_copy_behind", "source_dead", "target_dead", cluster.CopyUnverifiable,
	cluster.TargetFull, cluster.TargetFailing, cluster.SourceFailing, cluster.MoveStalled,
}

// Describe implements prometheus.Collector. It names no series, because they come and go.
func (p *peerMetrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector. It waits for no other node.
func (p *peerMetrics) Collect(to chan<- prometheus.Metric) {
	c, polled := p.source.Load(), p.polled.Load()
	p.calls.collect(to)
	for _, m := range c.Members() {
		level(to, descMemberAlive, truth(!m.Dead), m.ID)
		level(to, descMemberLeader, truth(m.Leader), m.ID)
		level(to, descMemberDraining, truth(m.Draining), m.ID)
		level(to, descMemberOwned, float64(m.Owned), m.ID)
	}
	level(to, descBeatFailures, float64(polled.FailedBeats))
	level(to, descBeatSuccess, c.lastBeat())
	count(to, descStrangers, c.Refused())
	if !c.CertNotAfter.IsZero() {
		level(to, descCertEnd, float64(c.CertNotAfter.Unix()), "leaf")
		level(to, descCertEnd, float64(c.AuthorityNotAfter.Unix()), "ca")
	}
	polled.collectMoves(to, c.Moves())
	if polled.leads {
		polled.collectLeader(to, c.State())
	}
}

// lastBeat returns the Unix time of the last answered heartbeat, or 0.
func (c *Cluster) lastBeat() float64 {
	at, ok := c.Confirmed()
	if !ok {
		return 0
	}
	return float64(time.Now().Add(at.Sub(env.OS().Now())).Unix())
}

// collectMoves leaves stuck moves and dead members to the leader, so that one node counts them.
func (p *polledCluster) collectMoves(to chan<- prometheus.Metric, all []cluster.Move) {
	blocked := map[string]float64{}
	for _, m := range p.Work.Moves {
		blocked[m.Blocked] += truth(m.Blocked != cluster.CopyUnverifiable)
	}
	for _, m := range p.Stuck {
		blocked[m.Code]++
	}
	for _, m := range all {
		blocked[m.Blocked()] += truth(p.leads)
	}
	for _, reason := range moveObstacles {
		level(to, descMovesBlocked, blocked[reason], reason)
	}
	level(to, descMoving, float64(len(p.Work.Moves)))
	level(to, descAsides, float64(len(p.Work.Asides)))
	level(to, descAsideBytes, float64(p.Work.AsideBytes()))
}

func (p *polledCluster) collectLeader(to chan<- prometheus.Metric, s *metastore.State) {
	for member, reasons := range p.blocked {
		for _, r := range reasons {
			level(to, descLeaveBlocked, 1, member, r.Code)
		}
	}
	level(to, descVerdict, truth(p.VerdictRefused))
	level(to, descColocated, float64(colocated(s)))
}

// colocated counts the partitions of children that one lost disk would take with their originals.
func colocated(s *metastore.State) (n int) {
	for _, parent := range s.TopicNames() {
		originals := s.Assignments(parent)
		for _, link := range s.Children(parent) {
			for i, a := range s.Assignments(link.Child) {
				if i < len(originals) && a.Owner == originals[i].Owner {
					n++
				}
			}
		}
	}
	return n
}
