// Package console serves the web console at /status: its static files, and the JSON that they
// display.
//
// This package is not a stable API.
//
// Each node can report on its own partitions and vitals, which it reads from package metrics. While
// a console is open, the node that serves it asks its peers for their reports, at most once a
// second however many users there are. That is one call per peer, where describing each topic would
// take one per topic and give no history. A scrape asks in the same way, for the verdicts that the
// alerts read.
//
// For each request the node adds up the topics that the user may read; other topics count nowhere.
// The package changes nothing. To see or change messages and topics, the page calls the public
// API, which checks the grants.
package console

import (
	"sync"
	"sync/atomic"
	"time"

	"narad/cluster"
	"narad/cluster/remote"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/internal/metastore"
	"narad/server/observe/metrics"
)

// Config configures a console.
type Config struct {
	// Version and Node are the node's release and ID.
	Version, Node string
	// Started is the process start time.
	Started time.Time
	// CommitInterval is the interval at which the engine syncs consumer state.
	CommitInterval time.Duration
	// HasLeader reports, without blocking, whether the metastore has a leader. If nil, it has one.
	HasLeader func() bool
	// Limits, if set, is cluster.Options.Limits. A single node has no member status to carry them.
	Limits func() []cluster.ReachedLimit
}

// Console is the console of one node. All methods may be called concurrently.
type Console struct {
	config  Config
	metrics *metrics.Metrics
	peers   atomic.Pointer[Cluster] // nil on a single node
	remotes atomic.Pointer[remote.Remotes]

	rates          *rates
	fresh          freshViews
	pages, scrapes rounds

	stopping chan struct{}
	stop     sync.Once
	running  sync.WaitGroup
}

// New returns a console that shows the figures in m, and adds its verdicts to them.
func New(m *metrics.Metrics, config Config) *Console {
	c := &Console{config: config, metrics: m, rates: newRates(m), stopping: make(chan struct{})}
	c.scrapes.brief = true
	m.WatchVerdicts(c.verdicts)
	return c
}

// Member is the subset of [*cluster.Node] that the console reads.
type Member interface {
	State() *metastore.State
	Members() []cluster.MemberView
	AskMembers(all bool) []cluster.MemberView
	AskStatuses() []cluster.MemberView
	Blocked(v cluster.MemberView) []cluster.Reason
	Joining() []metastore.Server
	Moves() []cluster.Move
}

// Caller is the subset of [*rpc.Endpoint] with which the console asks peers for their reports.
type Caller interface {
	Call(c rpc.Call, response wire.Message) error
}

// Cluster holds the sources of the cluster's totals.
type Cluster struct {
	Member
	Calls Caller
}

// SetCluster makes the console show all members instead of this node alone.
func (c *Console) SetCluster(peers Cluster) { c.peers.Store(&peers) }

// WatchRemotes lets the console of a single node show stalled remote children.
func (c *Console) WatchRemotes(r *remote.Remotes) { c.remotes.Store(r) }

// Start takes samples for the charts until Close.
func (c *Console) Start() {
	c.running.Go(func() { c.rates.run(c.stopping) })
}

// Close stops taking samples.
func (c *Console) Close() {
	c.stop.Do(func() { close(c.stopping) })
	c.running.Wait()
}
