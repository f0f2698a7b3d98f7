package observe

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster"
	"narad/cluster/move"
	"narad/env"
	"narad/internal/metastore"
)

// Member is a node with peers. A [*cluster.Node] is one. The methods are described there.
type Member interface {
	State() *metastore.State
	Status() cluster.Status
	Members() []cluster.MemberView
	AskMembers(all bool) []cluster.MemberView
	Blocked(v cluster.MemberView) []cluster.Reason
	Moves() []cluster.Move
	Confirmed() (at env.Instant, ok bool)
}

// Cluster holds the sources of the series that only a node with peers has.
type Cluster struct {
	Member
	Refused func() uint64 // counts the connections that failed their handshake
	// The ends of the certificates for mutual TLS; zero without it.
	CertNotAfter, AuthorityNotAfter time.Time
}

// peerMetrics are the series of a node with peers.
type peerMetrics struct {
	source atomic.Pointer[Cluster] // nil on a lone node
	polled atomic.Pointer[polledCluster]

	calls       callTable
	counted     nodeMetrics // only collects the four below
	ackFailures *prometheus.CounterVec
	moves       *prometheus.CounterVec
	moveSeconds *hist
	moveBytes   prometheus.Counter
}

// polledCluster has the figures that may take long to read.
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
		"Forwarded acks and batches of acks without an answer of their owner.", "op", "outcome")
	p.moves = m.counters("moves_total", "Partitions that have moved to this node.", "outcome")
	p.moveBytes = m.counter("moves_bytes_total", "Bytes that finished moves copied to this node.")
	p.moveSeconds = m.hist("moves_duration_seconds", "Time of a move to this node.",
		newSeconds(prometheus.ExponentialBuckets(0.25, 4, 8)))
	p.moves.WithLabelValues("completed")
	p.moves.WithLabelValues("force_promoted")
	return p
}

// SetCluster adds the series and the status of a node with peers. Call it before Start.
func (o *Observer) SetCluster(c Cluster) {
	o.peers.source.Store(&c)
	o.registry.MustRegister(o.peers)
	o.registry.MustRegister(o.peers.counted.collectors...)
}

// clusterLoops returns the loop that asks other nodes, if there are any.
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

// ListenCluster takes an event and never blocks. Pass it as cluster.Options.Listener.
func (o *Observer) ListenCluster(v cluster.Event) {
	switch v := v.(type) {
	case cluster.AckGivenUp:
		o.peers.ackFailures.WithLabelValues("ack", "client_gone").Inc()
	case cluster.MemberChanged:
		level, text := memberNews(v.Before, v.After)
		o.say(level, text, "member", v.After.ID, "addr", v.After.Addr)
	case cluster.VerdictRefused:
		o.say(slog.LevelError, "most voters send no heartbeats, so none is marked dead; "+
			"check the links of this node", "silent", v.Silent)
	case cluster.StuckMove:
		o.say(slog.LevelWarn, "a partition move is stuck", "topic", v.Topic, "partition", v.Partition,
			"from", v.From, "to", v.To, "reason", v.Code, "error", v.Message)
	case cluster.MoveEnded:
		o.moveEnded(v)
	case move.Reproducing:
		o.say(slog.LevelWarn, "messages of an old copy are produced again, because the owner may lack them",
			"topic", v.Place.Topic, "partition", v.Place.Partition, "messages", len(v.Messages))
	case move.CopySetAside:
		if v.Damage != nil {
			o.say(slog.LevelError, "an old copy of a partition is damaged and set aside; "+
				"it may hold messages that the owner lacks", "dir", v.Dir, "error", v.Damage)
		} else {
			o.say(slog.LevelWarn, "an old copy of a partition is set aside for you to remove", "dir", v.Dir)
		}
	}
}

func (o *Observer) moveEnded(v cluster.MoveEnded) {
	outcome, level, text := "completed", slog.LevelInfo, "a partition has moved to this node"
	if v.Promoted {
		outcome, level = "force_promoted", slog.LevelWarn
		text = "the source of a move is dead; this node now serves its copy of the partition"
	}
	o.peers.moves.WithLabelValues(outcome).Inc()
	o.peers.moveBytes.Add(float64(v.Copied))
	o.peers.moveSeconds.took(v.Took)
	o.say(level, text, "topic", v.Topic, "partition", v.Partition, "from", v.Source,
		"bytes", v.Copied, "took", v.Took.String(), "frozen", v.Frozen.String())
}

// say queues a line for the log.
func (o *Observer) say(level slog.Level, text string, attrs ...any) {
	o.log.Listen(line{level, text, attrs})
}

// IsEvent lets a finished line wait in the queue of the log.
func (line) IsEvent() {}

func memberNews(before, after metastore.Member) (slog.Level, string) {
	switch {
	case after.Removed:
		return slog.LevelInfo, "a member has left the cluster"
	case before.Volume == "" || before.Removed:
		return slog.LevelInfo, "a member has joined the cluster"
	case before.Volume != after.Volume:
		return slog.LevelWarn, "a member is back with a new or restored data directory"
	case after.Dead && !before.Dead:
		return slog.LevelWarn, "a member is marked dead; its messages wait for its return"
	case before.Dead && !after.Dead:
		return slog.LevelInfo, "a member is alive again"
	case after.Draining && !before.Draining:
		return slog.LevelInfo, "the decommission of a member has begun"
	case before.Draining && !after.Draining:
		return slog.LevelInfo, "the decommission of a member is cancelled"
	}
	return slog.LevelDebug, "the record of a member has changed"
}
