package metrics

import (
	"context"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster"
	"narad/cluster/transport/rpc"
	"narad/env"
	"narad/internal/certs"
	"narad/internal/metastore"
)

// Member is the subset of [*cluster.Node] that the cluster series read.
type Member interface {
	State() *metastore.State
	Status() cluster.Status
	Members() []cluster.MemberView
	AskMembers(all bool) []cluster.MemberView
	Blocked(v cluster.MemberView) []cluster.Reason
	Moves() []cluster.Move
	Confirmed() (at env.Instant, ok bool)
}

// Cluster holds the sources of the cluster-only series.
type Cluster struct {
	Member
	Refused func() uint64 // counts the connections that failed their handshake
	// Certificate returns the certificate in use. It is nil without mutual TLS.
	Certificate func() *certs.Bundle
}

// peerMetrics are the series of a node with peers.
type peerMetrics struct {
	source atomic.Pointer[Cluster] // nil on a single node
	polled atomic.Pointer[polledCluster]

	calls       callTable
	counted     nodeMetrics // holds only the collectors below
	ackFailures *prometheus.CounterVec
	timeouts    *prometheus.CounterVec
	moves       *prometheus.CounterVec
	moveSeconds *hist
	moveBytes   prometheus.Counter
}

// polledCluster holds the values that may be slow to read.
type polledCluster struct {
	cluster.Status
	self    string
	leads   bool                        // this node is the leader
	blocked map[string][]cluster.Reason // by draining member
}

func newPeerMetrics() *peerMetrics {
	p := &peerMetrics{}
	p.polled.Store(&polledCluster{})
	m := &p.counted
	p.ackFailures = m.counters("cluster_ack_forward_failures_total",
		"Forwarded acks and ack batches that got no response from the owner.", "op", "outcome")
	p.timeouts = m.counters("cluster_peer_timeouts_total",
		"Calls that timed out at a peer that keeps timing out. Rises at most once a minute.", "peer")
	p.moves = m.counters("moves_total", "Partitions that have moved to this node.", "outcome")
	p.moveBytes = m.counter("moves_bytes_total", "Bytes copied to this node by completed moves.")
	p.moveSeconds = m.hist("moves_duration_seconds", "Duration of a move to this node.",
		newSeconds(prometheus.ExponentialBuckets(0.25, 4, 8)))

	// Export both outcomes from the start, so that the first move shows as an increase.
	p.moves.WithLabelValues("completed")
	p.moves.WithLabelValues("force_promoted")
	return p
}

// SetCluster enables the cluster series. Call it before Start.
func (m *Metrics) SetCluster(c Cluster) {
	m.peers.source.Store(&c)
	m.registry.MustRegister(m.peers)
	m.registry.MustRegister(m.peers.counted.collectors...)
}

// clusterLoops returns the loop that polls peers, or nil on a single node.
func (m *Metrics) clusterLoops() []*loop {
	c := m.peers.source.Load()
	if c == nil {
		return nil
	}
	read := func(context.Context) error {
		m.peers.polled.Store(c.poll(m.config.Node))
		return nil
	}
	return []*loop{{
		name: "cluster", every: pollEvery, limit: pollEvery, m: m,
		sources: []*source{{name: "members", read: read}},
	}}
}

// poll reads the cluster's state. It calls the other members only during a decommission.
func (c *Cluster) poll(self string) *polledCluster {
	p := &polledCluster{Status: c.Status(), self: self, blocked: map[string][]cluster.Reason{}}
	draining := false
	for _, v := range c.Members() {
		if v.Leader && v.ID == self {
			p.leads = true
		}
		if v.Draining {
			draining = true
		}
	}
	if draining {
		for _, v := range c.AskMembers(false) {
			p.blocked[v.ID] = c.Blocked(v)
		}
	}
	return p
}

// ListenCluster counts an event of the cluster without blocking.
func (m *Metrics) ListenCluster(v cluster.Event) {
	switch v := v.(type) {
	case cluster.AckGivenUp:
		m.peers.ackFailures.WithLabelValues("ack", "client_gone").Inc()
	case rpc.PeerTimingOut:
		m.peers.timeouts.WithLabelValues(v.Peer).Add(float64(v.Calls))
	case cluster.MoveEnded:
		m.moveEnded(v)
	}
}

func (m *Metrics) moveEnded(v cluster.MoveEnded) {
	outcome := "completed"
	if v.Promoted {
		outcome = "force_promoted"
	}
	m.peers.moves.WithLabelValues(outcome).Inc()
	m.peers.moveBytes.Add(float64(v.Copied))
	m.peers.moveSeconds.took(v.Took)
}
