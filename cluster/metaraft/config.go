package metaraft

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	hraft "github.com/hashicorp/raft"

	"narad/internal/metastore"
)

// singleNodeAddress is the address that a single node gives hashicorp/raft. It is stored on disk.
const singleNodeAddress = "alone"

// Peer is a node that this one contacts to find its cluster.
type Peer struct {
	ID   string
	Addr string // cluster address, host:port
}

// Config configures a store. Zero fields take their defaults.
type Config struct {
	// NodeID names this node. It must never change in a cluster. A single node keeps its original
	// name regardless of NodeID. Default "node".
	NodeID string
	// Listener accepts authenticated streams from other nodes, and is closed by Close. If it is
	// nil, the store runs in single-node mode and ignores the next six fields.
	Listener net.Listener
	// Dial opens an authenticated stream to another node.
	Dial func(addr string, timeout time.Duration) (net.Conn, error)
	// Sightings, if set, is told where verified peers are, for the benefit of Dial.
	Sightings Sightings
	// Addr is the address this node advertises. Default: its address in Peers.
	Addr string
	// Peers lists some or all of the cluster's nodes, and may include this one.
	Peers []Peer
	// InitialMembers are the peers that bootstrap a cluster if all of them are empty. They must all
	// have the same list. Other nodes only join. Default: all peers.
	InitialMembers []string
	// AutoReplace lets an empty directory replace this node's former volume without
	// [Store.ConfirmLoss], and an older copy do so without [MarkRestored].
	AutoReplace bool
	// SnapshotThreshold is the number of new entries that triggers a snapshot. Default 8192.
	SnapshotThreshold uint64
	// SnapshotInterval is roughly how often the threshold is checked. Default 2 minutes,
	// minimum 5 ms.
	SnapshotInterval time.Duration
	// TrailingLogs is the number of entries retained after a snapshot, for lagging followers.
	// Default 10240. Regardless of these settings, a log of more than 64 MiB is trimmed to half.
	TrailingLogs uint64
	// OpenTimeout limits how long a single node may take to apply its log. Default 1 minute.
	OpenTimeout time.Duration
	// Logger receives the store's and Raft's logs. Default: discard.
	Logger *slog.Logger
	// OnStop is called once, on its own goroutine, if the store fails permanently before Close. The
	// node should then exit.
	OnStop func(error)
	// Stalled, if set, reports whether a disk operation is hanging. A cluster node leaves Raft for
	// as long as one is. Stalled must not block.
	Stalled func() bool
	// MakeRoom, if set, may free disk space. It runs before the store reopens its files.
	MakeRoom func()
	// CheckSpace, if set, may reject a local change that adds a topic or a large record.
	CheckSpace func() error
	// Closing Cancel interrupts Open's wait for peers. Open then returns context.Canceled.
	Cancel <-chan struct{}

	forTests
}

// forTests holds settings that only this package's tests use.
type forTests struct {
	level             int           // feature level of this binary
	commitEvery       time.Duration // hashicorp/raft's CommitTimeout
	noSync            bool
	maxLogBytes       int64
	retryFor          time.Duration // how long a failed write to the replica is retried
	timeouts          time.Duration // heartbeat and election timeouts
	lease             time.Duration // how long a leader keeps its role without hearing from a quorum
	minWriteBackoff   time.Duration
	minRestartBackoff time.Duration
	failWrite         func() error // injects a replica write error
	failLog           func() error // injects an error writing Raft's log, term or vote
	failRead          func(index uint64) error
}

func (c Config) withDefaults() Config {
	c.level = cmp.Or(c.level, metastore.Level)
	c.commitEvery = cmp.Or(c.commitEvery, 50*time.Millisecond)
	c.NodeID = cmp.Or(c.NodeID, "node")
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, 8192)
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval, 2*time.Minute)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, 10240)
	c.maxLogBytes = cmp.Or(c.maxLogBytes, maxLogBytes)
	c.OpenTimeout = cmp.Or(c.OpenTimeout, time.Minute)
	c.retryFor = cmp.Or(c.retryFor, time.Second)
	c.minRestartBackoff = cmp.Or(c.minRestartBackoff, time.Second)
	c.minWriteBackoff = cmp.Or(c.minWriteBackoff, 100*time.Millisecond)

	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Stalled == nil {
		c.Stalled = func() bool { return false }
	}
	if c.MakeRoom == nil {
		c.MakeRoom = func() {}
	}

	if c.singleNode() { // a longer lease makes hashicorp/raft check it less often
		c.timeouts = cmp.Or(c.timeouts, time.Second)
	}
	// Followers detect a crash after 1 to 3 timeouts, and a split vote costs up to 2 more.
	c.timeouts = cmp.Or(c.timeouts, 500*time.Millisecond)
	c.lease = cmp.Or(c.lease, c.timeouts)

	c.Addr = cmp.Or(c.Addr, c.peerAddr(c.NodeID))
	if len(c.InitialMembers) == 0 {
		c.InitialMembers = c.peerIDs()
	}
	return c
}

func (c Config) singleNode() bool { return c.Listener == nil }

// peerAddr returns the address of a peer, or "".
func (c Config) peerAddr(node string) string {
	for _, p := range c.Peers {
		if p.ID == node {
			return p.Addr
		}
	}
	return ""
}

func (c Config) peerIDs() (all []string) {
	for _, p := range c.Peers {
		all = append(all, p.ID)
	}
	return all
}

// witnesses returns the nodes that must be empty before a cluster is bootstrapped. One or two
// initial members are not enough, because a cluster can outlive the loss of their volumes.
func (c Config) witnesses() []string {
	if len(c.InitialMembers) < 3 {
		return c.peerIDs()
	}
	return slices.Clone(c.InitialMembers)
}

// validate returns an error for the first invalid setting.
func (c Config) validate() error {
	switch {
	case c.SnapshotInterval < 5*time.Millisecond:
		return fmt.Errorf("SnapshotInterval is %v, must be at least 5ms", c.SnapshotInterval)
	case c.singleNode():
		return nil
	case c.Dial == nil || c.Addr == "" || len(c.Peers) == 0:
		return errors.New("a cluster node needs Dial, an address and peers")
	case strings.Contains(c.NodeID, "/"):
		return fmt.Errorf("node name %q contains a slash", c.NodeID)
	}
	for i, p := range c.Peers {
		if p.ID == "" || p.Addr == "" {
			return fmt.Errorf("peer %+v is missing its id or address", p)
		}
		clashes := func(q Peer) bool { return q.ID == p.ID || q.Addr == p.Addr }
		if slices.ContainsFunc(c.Peers[:i], clashes) {
			return fmt.Errorf("peer %+v shares its id or address with another", p)
		}
	}

	// Only an initial member needs to reach the other initial members.
	isInitial := slices.Contains(c.InitialMembers, c.NodeID)
	for _, node := range c.InitialMembers {
		if isInitial && c.peerAddr(node) == "" {
			return fmt.Errorf("the initial member %q is not among the peers", node)
		}
	}
	return nil
}

// raftConfig returns the hashicorp/raft configuration.
func (c Config) raftConfig(id hraft.ServerID) *hraft.Config {
	r := hraft.DefaultConfig()
	r.LocalID = id
	r.Logger = newLogger(c.Logger)
	r.ShutdownOnRemove = false // only the store shuts an instance down

	r.CommitTimeout = c.commitEvery
	r.HeartbeatTimeout = c.timeouts
	r.ElectionTimeout = c.timeouts
	r.LeaderLeaseTimeout = c.lease

	r.SnapshotThreshold = c.SnapshotThreshold
	r.SnapshotInterval = c.SnapshotInterval
	r.TrailingLogs = c.TrailingLogs
	return r
}

// Sightings keeps the IP addresses at which peers were seen. Package tcp implements it.
type Sightings interface {
	// Saw records the other end of a connection with the node that advertises addr.
	Saw(addr, node string, at net.Addr)
	// Report returns what a peer may pass to its Hear.
	Report() map[string]string
	Hear(report map[string]string)
}
