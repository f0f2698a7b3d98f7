package raft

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

// loneAddress is the address of a lone node for the library.
const loneAddress = "alone"

// Peer is a node at which this one looks for its cluster.
type Peer struct {
	ID   string
	Addr string // its address for other nodes, host:port
}

// Config configures a store. The zero value of a field means its default.
type Config struct {
	// NodeID names this node. In a cluster it must never change. Default "node". A lone node keeps
	// its first name, whatever NodeID is.
	NodeID string
	// Listener accepts the streams of other nodes, after it has authenticated them. Close closes
	// it. nil makes a lone node, which ignores the next four fields.
	Listener net.Listener
	// Dial opens an authenticated stream to another node.
	Dial func(addr string, timeout time.Duration) (net.Conn, error)
	// Addr is the address of this node for the others. Default: its address in Peers.
	Addr string
	// Peers are some nodes of the cluster. This node may be among them.
	Peers []Peer
	// InitialMembers are the peers that found a cluster if all of them are empty. The list must be
	// equal on all of them. Other nodes only join. Default: all peers.
	InitialMembers []string
	// SnapshotThreshold is the number of new entries that justifies a snapshot. Default 8192.
	SnapshotThreshold uint64
	// SnapshotInterval is roughly the time between two checks of that number. Default 2 minutes, at
	// least 5 ms.
	SnapshotInterval time.Duration
	// TrailingLogs is the number of entries that stay in the log after a snapshot, for voters that
	// are behind. Default 10240.
	TrailingLogs uint64
	// OpenTimeout limits the time that a lone node takes to apply its log. Default 1 minute.
	OpenTimeout time.Duration
	// Logger gets the log lines of Raft. Default: none.
	Logger *slog.Logger
	// OnStop is called once, in a goroutine of its own, if the store stops for good before Close.
	// The node should then end. The error is the reason.
	OnStop func(error)
	// Stalled, if set, reports whether a disk operation is hanging. A node of a cluster leaves Raft
	// for as long as it does. It must not block.
	Stalled func() bool
	// MakeRoom, if set, may free disk space. It runs before the store reopens its files.
	MakeRoom func()
	// CheckSpace, if set, may refuse a local change that adds a topic or a large record.
	CheckSpace func() error
	// Cancel, if closed, ends Open's wait for peers. Open then returns context.Canceled.
	Cancel <-chan struct{}

	forTests
}

// forTests has settings that only tests of this package use.
type forTests struct {
	level       int // of this program
	commitEvery time.Duration
	noSync      bool
	retryFor    time.Duration
	timeouts    time.Duration // heartbeat and election time-outs
	lease       time.Duration // how long a leader goes on without contact to the others
	retryFirst  time.Duration
	mendFirst   time.Duration
	failWrite   func() error // error for a write of the replica
	failLog     func() error // error for a write of Raft's log, term or vote
	failRead    func(index uint64) error
}

func (c Config) withDefaults() Config {
	c.level = cmp.Or(c.level, metastore.Level)
	c.commitEvery = cmp.Or(c.commitEvery, 50*time.Millisecond)
	c.NodeID = cmp.Or(c.NodeID, "node")
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, 8192)
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval, 2*time.Minute)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, 10240)
	c.OpenTimeout = cmp.Or(c.OpenTimeout, time.Minute)
	c.retryFor = cmp.Or(c.retryFor, time.Second)
	c.mendFirst = cmp.Or(c.mendFirst, time.Second)
	c.retryFirst = cmp.Or(c.retryFirst, 100*time.Millisecond)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Stalled == nil {
		c.Stalled = func() bool { return false }
	}
	if c.MakeRoom == nil {
		c.MakeRoom = func() {}
	}
	if c.lone() { // the library checks the lease less often if it is long
		c.timeouts = cmp.Or(c.timeouts, time.Second)
	}
	// Followers notice a crash after 1 to 3 time-outs, and a split vote costs up to 2 more.
	c.timeouts = cmp.Or(c.timeouts, 500*time.Millisecond)
	c.lease = cmp.Or(c.lease, c.timeouts)
	c.Addr = cmp.Or(c.Addr, c.peerAddr(c.NodeID))
	if len(c.InitialMembers) == 0 {
		c.InitialMembers = c.peerIDs()
	}
	return c
}

func (c Config) lone() bool { return c.Listener == nil }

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

// witnesses returns the nodes that must be empty before a cluster is founded. One or two initial
// members are too few: a cluster survives the loss of their volumes.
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
		return fmt.Errorf("SnapshotInterval is %v, allowed is at least 5ms", c.SnapshotInterval)
	case c.lone():
		return nil
	case c.Dial == nil || c.Addr == "" || len(c.Peers) == 0:
		return errors.New("a node of a cluster needs Dial, an address and peers")
	case strings.Contains(c.NodeID, "/"):
		return fmt.Errorf("the name of the node, %q, contains a slash", c.NodeID)
	}
	for i, p := range c.Peers {
		if p.ID == "" || p.Addr == "" {
			return fmt.Errorf("peer %+v lacks its id or address", p)
		}
		if slices.ContainsFunc(c.Peers[:i], func(q Peer) bool { return q.ID == p.ID || q.Addr == p.Addr }) {
			return fmt.Errorf("peer %+v shares its id or address with another", p)
		}
	}
	for _, node := range c.InitialMembers {
		if slices.Contains(c.InitialMembers, c.NodeID) && c.peerAddr(node) == "" {
			return fmt.Errorf("the initial member %q is not among the peers", node)
		}
	}
	return nil
}

// raftConfig returns the configuration of the library.
func (c Config) raftConfig(id hraft.ServerID) *hraft.Config {
	r := hraft.DefaultConfig()
	r.LocalID, r.ShutdownOnRemove, r.CommitTimeout = id, false, c.commitEvery
	r.HeartbeatTimeout, r.ElectionTimeout, r.LeaderLeaseTimeout = c.timeouts, c.timeouts, c.lease
	r.SnapshotThreshold, r.SnapshotInterval, r.TrailingLogs = c.SnapshotThreshold, c.SnapshotInterval, c.TrailingLogs
	r.Logger = newLogger(c.Logger)
	return r
}
