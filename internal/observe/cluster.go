package observe

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster"
	"narad/cluster/move"
	"narad/env"
	"narad/internal/certs"
	"narad/internal/metastore"
	"narad/internal/transport/rpc"
	"narad/internal/transport/wire"
)

// Member is the subset of [*cluster.Node] that the observer reads.
type Member interface {
	State() *metastore.State
	Status() cluster.Status
	Members() []cluster.MemberView
	AskMembers(all bool) []cluster.MemberView
	Blocked(v cluster.MemberView) []cluster.Reason
	Joining() []metastore.Server
	Moves() []cluster.Move
	Confirmed() (at env.Instant, ok bool)
}

// Caller is the subset of [*rpc.Endpoint] with which the console asks peers for their reports.
type Caller interface {
	Call(c rpc.Call, response wire.Message) error
}

// Cluster holds the sources of the cluster-only series and of the console's cluster totals.
type Cluster struct {
	Member
	Calls   Caller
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
	leads   bool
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
	p.moves.WithLabelValues("completed")
	p.moves.WithLabelValues("force_promoted")
	return p
}

// SetCluster enables the cluster series and status. Call it before Start.
func (o *Observer) SetCluster(c Cluster) {
	o.peers.source.Store(&c)
	o.registry.MustRegister(o.peers)
	o.registry.MustRegister(o.peers.counted.collectors...)
}

// clusterLoops returns the loop that polls peers, or nil on a single node.
func (o *Observer) clusterLoops() []*loop {
	c := o.peers.source.Load()
	if c == nil {
		return nil
	}
	read := func(context.Context) error {
		o.peers.polled.Store(c.poll(o.config.Node))
		return nil
	}
	return []*loop{{
		name: "cluster", every: o.config.poll, limit: pollEvery, o: o,
		sources: []*source{{name: "members", read: read}},
	}}
}

func (c *Cluster) poll(self string) *polledCluster {
	p := &polledCluster{Status: c.Status(), blocked: map[string][]cluster.Reason{}}
	draining := false
	for _, v := range c.Members() {
		p.leads = p.leads || v.Leader && v.ID == self
		draining = draining || v.Draining
	}
	if draining {
		for _, v := range c.AskMembers(false) {
			p.blocked[v.ID] = c.Blocked(v)
		}
	}
	return p
}

// ListenCluster receives an event without blocking. Pass it as cluster.Options.Listener.
func (o *Observer) ListenCluster(v cluster.Event) {
	switch v := v.(type) {
	case cluster.AckGivenUp:
		o.peers.ackFailures.WithLabelValues("ack", "client_gone").Inc()
	case rpc.PeerTimingOut:
		o.peers.timeouts.WithLabelValues(v.Peer).Add(float64(v.Calls))
		o.report(slog.LevelWarn, "calls to a peer keep timing out; check the node and the link to it",
			"peer", v.Peer, "timeouts", v.Calls, "op", v.Op.String())
	case cluster.MemberChanged:
		level, text := memberLine(v.Before, v.After)
		o.report(level, text, "member", v.After.ID, "addr", v.After.Addr)
	case cluster.VerdictRefused:
		o.report(slog.LevelError, "no heartbeats from most voters, so none is being marked dead; "+
			"check this node's connectivity", "silent", v.Silent)
	case cluster.StuckMove:
		o.report(slog.LevelWarn, "partition move is stuck", "topic", v.Topic, "partition", v.Partition,
			"from", v.From, "to", v.To, "reason", v.Code, "error", v.Message)
	case cluster.MoveEnded:
		o.moveEnded(v)
	case move.Reingesting:
		o.report(slog.LevelWarn, "re-ingesting messages from an old copy because the owner may lack them",
			"topic", v.Place.Topic, "partition", v.Place.Partition, "messages", len(v.Messages))
	case move.CopyQuarantined:
		if v.Damage != nil {
			o.report(slog.LevelError, "quarantined a corrupt old copy of a partition; "+
				"it may hold messages that the owner lacks", "dir", v.Dir, "error", v.Damage)
		} else {
			o.report(slog.LevelWarn, "quarantined an old copy of a partition; remove it when no longer needed", "dir", v.Dir)
		}
	}
}

func (o *Observer) moveEnded(v cluster.MoveEnded) {
	outcome, level, text := "completed", slog.LevelInfo, "partition moved to this node"
	if v.Promoted {
		outcome, level = "force_promoted", slog.LevelWarn
		text = "move source is dead; this node now serves its copy of the partition"
	}
	o.peers.moves.WithLabelValues(outcome).Inc()
	o.peers.moveBytes.Add(float64(v.Copied))
	o.peers.moveSeconds.took(v.Took)
	o.report(level, text, "topic", v.Topic, "partition", v.Partition, "from", v.Source,
		"bytes", v.Copied, "took", v.Took.String(), "frozen", v.Frozen.String())
}

// report queues a log line.
func (o *Observer) report(level slog.Level, text string, attrs ...any) {
	o.log.Listen(line{level, text, attrs})
}

// IsEvent lets a formatted line pass through the event queue.
func (line) IsEvent() {}

func memberLine(before, after metastore.Member) (slog.Level, string) {
	switch {
	case after.Removed:
		return slog.LevelInfo, "member left the cluster"
	case before.Volume == "" || before.Removed:
		return slog.LevelInfo, "member joined the cluster"
	case before.Volume != after.Volume:
		return slog.LevelWarn, "member returned with a new or restored data directory"
	case after.Dead && !before.Dead:
		return slog.LevelWarn, "member marked dead; its messages are unavailable until it returns"
	case before.Dead && !after.Dead:
		return slog.LevelInfo, "member is alive again"
	case after.Draining && !before.Draining:
		return slog.LevelInfo, "member decommission started"
	case before.Draining && !after.Draining:
		return slog.LevelInfo, "member decommission cancelled"
	}
	return slog.LevelDebug, "member updated"
}
