package metrics

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster"
	"narad/env"
	"narad/internal/metastore"
)

var (
	descMemberAlive    = describe("member_alive", "0 while a member is marked dead.", "node")
	descMemberLeader   = describe("member_leader", "1 for the current leader.", "node")
	descMemberDraining = describe("member_draining",
		"1 while a member is being decommissioned.", "node")
	descMemberOwned  = describe("member_partitions", "Partitions that a member owns.", "node")
	descBeatFailures = describe("member_heartbeat_failures",
		"Consecutive failed heartbeats from this node.")
	descBeatSuccess = describe("member_heartbeat_last_success_timestamp_seconds",
		"Time of this node's last acknowledged heartbeat; 0 before the first.")
	descHandshakesRefused = describe("cluster_handshakes_refused_total",
		"Connections to the cluster port that failed to authenticate.")
	descCertEnd = describe("raft_tls_cert_not_after_seconds",
		"Expiry of this node's certificate, and the earliest among its issuers, as Unix time.", "kind")
	descMoving           = describe("moves_inflight", "Partitions that are moving to this node.")
	descMovesBlocked     = describe("moves_blocked", "Moves that cannot make progress.", "reason")
	descQuarantined      = describe("quarantined_copies", "Quarantined partition copies.")
	descQuarantinedBytes = describe("quarantined_bytes", "Total size of quarantined partition copies.")
	descLeaveBlocked     = describe("decommission_blocked",
		"1 for each reason blocking a decommission. Leader only.", "node", "reason")
	descVerdict = describe("dead_marking_refused",
		"1 while so many voters are silent that none is marked dead. Leader only.")
	descColocated = describe("colocated_child_partitions",
		"Child partitions on the same node as their parent partition. Leader only.")

	descGroupHasLeader = describe("replication_has_leader",
		"0 while this node knows no live leader of a replication group.", "group")
	descGroupLeads   = describe("replication_leader", "1 if this node leads the group.", "group")
	descGroupFailing = describe("replication_copy_failing",
		"1 while this node cannot write, apply or refill its copy.", "group")
	descGroupMissing = describe("replication_missing_copies",
		"Copies that are absent or not current. Only from the group's leader.", "group")
	descGroupLag = describe("replication_lag_entries",
		"Log entries that the slowest copy lacks. Only from the group's leader.", "group")
)

// moveObstacles are the values of the reason label on moves_blocked.
var moveObstacles = [...]string{
	"source_dead_copy_behind", "source_dead", "target_dead", cluster.CopyUnverifiable,
	cluster.TargetFull, cluster.TargetFailing, cluster.SourceFailing, cluster.MoveStalled,
}

// Describe implements prometheus.Collector. The collector is unchecked, because its series come and
// go.
func (p *peerMetrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector. It never waits for a peer.
func (p *peerMetrics) Collect(to chan<- prometheus.Metric) {
	c := p.source.Load()
	polled := p.polled.Load()

	p.calls.collect(to)
	for _, m := range c.Members() {
		gauge(to, descMemberAlive, boolValue(!m.Dead), m.ID)
		gauge(to, descMemberLeader, boolValue(m.Leader), m.ID)
		gauge(to, descMemberDraining, boolValue(m.Draining), m.ID)
		gauge(to, descMemberOwned, float64(m.Owned), m.ID)
	}
	gauge(to, descBeatFailures, float64(polled.FailedBeats))
	gauge(to, descBeatSuccess, c.lastBeat())
	count(to, descHandshakesRefused, c.Refused())
	if c.Certificate != nil {
		current := c.Certificate()
		gauge(to, descCertEnd, float64(current.NotAfter.Unix()), "leaf")
		gauge(to, descCertEnd, float64(current.IssuerNotAfter.Unix()), "ca")
	}

	polled.collectMoves(to, c.Moves())
	polled.collectGroups(to)
	if polled.leads {
		polled.collectLeader(to, c.State())
	}
}

// lastBeat returns the Unix time of the last acknowledged heartbeat, or 0.
func (c *Cluster) lastBeat() float64 {
	at, ok := c.Confirmed()
	if !ok {
		return 0
	}
	ago := env.OS().Now().Sub(at) // at is a monotonic instant, not a wall-clock time
	return float64(time.Now().Add(-ago).Unix())
}

// collectMoves exports the series for moves. Each blocked move must be counted by only one node, so
// a move that is stuck or involves a dead member is left to the leader.
func (p *polledCluster) collectMoves(to chan<- prometheus.Metric, all []cluster.Move) {
	blocked := map[string]float64{}
	for _, m := range p.Work.Moves {
		if m.Blocked != cluster.CopyUnverifiable {
			blocked[m.Blocked]++
		}
	}
	for _, m := range p.Stuck {
		blocked[m.Code]++
	}
	if p.leads {
		for _, m := range all {
			blocked[m.Blocked()]++
		}
	}

	for _, reason := range moveObstacles {
		gauge(to, descMovesBlocked, blocked[reason], reason)
	}
	gauge(to, descMoving, float64(len(p.Work.Moves)))
	gauge(to, descQuarantined, float64(len(p.Work.Quarantined)))
	gauge(to, descQuarantinedBytes, float64(p.Work.QuarantinedBytes()))
}

// collectGroups exports the series of the replication groups, if the cluster has any.
func (p *polledCluster) collectGroups(to chan<- prometheus.Metric) {
	for _, g := range p.Groups {
		number, leads := strconv.Itoa(g.Group), g.Leader == p.self
		gauge(to, descGroupHasLeader, boolValue(g.Leader != ""), number)
		gauge(to, descGroupLeads, boolValue(leads), number)
		gauge(to, descGroupFailing, boolValue(g.Error != ""), number)
		if leads {
			gauge(to, descGroupMissing, float64(len(g.Missing)), number)
			gauge(to, descGroupLag, float64(g.Lag), number)
		}
	}
}

// collectLeader exports the series that only the leader has.
func (p *polledCluster) collectLeader(to chan<- prometheus.Metric, s *metastore.State) {
	for member, reasons := range p.blocked {
		for _, r := range reasons {
			gauge(to, descLeaveBlocked, 1, member, r.Code)
		}
	}
	gauge(to, descVerdict, boolValue(p.VerdictRefused))
	gauge(to, descColocated, float64(s.Colocated()))
}
