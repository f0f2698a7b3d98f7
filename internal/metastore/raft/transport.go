package raft

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
)

const (
	rpcTimeout  = 5 * time.Second // for one Raft RPC
	idleStreams = 4               // per peer
)

// streamLayer supplies streams to hashicorp/raft's transport. The transport sees server IDs in
// place of addresses, so that a stream names its server (V2) and a vote names its candidate.
type streamLayer struct{ *instance }

// ServerAddr returns the ID as the address to pass to Dial.
func (streamLayer) ServerAddr(id hraft.ServerID) (hraft.ServerAddress, error) {
	return hraft.ServerAddress(id), nil
}

// Dial opens a stream to the named server.
func (l streamLayer) Dial(name hraft.ServerAddress, _ time.Duration) (net.Conn, error) {
	<-l.joined
	id := hraft.ServerID(name)
	s, err := l.dial(l.ctx, useRaft, id, l.locate(id))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoStream, err)
	}
	return s, nil
}

// Accept returns the next stream that is meant for this server.
func (l streamLayer) Accept() (net.Conn, error) {
	select {
	case s := <-l.incoming:
		return s, nil
	case <-l.closing:
		return nil, net.ErrClosed
	}
}

// Addr returns this server's ID.
func (l streamLayer) Addr() net.Addr { return &net.UnixAddr{Name: string(l.id)} }

// Close does nothing, because all streams close with the instance.
func (streamLayer) Close() error { return nil }

// transport is the set of hashicorp/raft transport interfaces that the store uses.
type transport interface {
	hraft.Transport
	hraft.WithPreVote
	hraft.WithClose
}

func (l *instance) newBaseTransport() transport {
	if l.config.singleNode() {
		_, t := hraft.NewInmemTransport(singleNodeAddress)
		return t
	}
	return hraft.NewNetworkTransportWithConfig(&hraft.NetworkTransportConfig{
		Stream: streamLayer{l}, ServerAddressProvider: streamLayer{l}, Logger: newLogger(l.config.Logger),
		MaxPool: idleStreams, Timeout: rpcTimeout,
		MaxRPCsInFlight: 1, // a pipeline would bypass AppendEntries below
	})
}

// trackingTransport is a transport that records the other servers' progress.
type trackingTransport struct {
	transport
	instance *instance
	rpcs     chan hraft.RPC
	// newest is the highest commit index received from any leader. Raft's own is capped by its log,
	// so it does not reveal that this node is behind.
	newest   atomic.Uint64
	finished chan struct{}
	// snapshotSender is the lineage of the server that sent the latest snapshot, or nil if unknown.
	snapshotSender atomic.Pointer[lineage]
}

func (l *instance) newTransport() *trackingTransport {
	w := &trackingTransport{
		transport: l.newBaseTransport(), instance: l, rpcs: make(chan hraft.RPC), finished: make(chan struct{}),
	}
	go w.run()
	return w
}

func (w *trackingTransport) run() {
	defer close(w.finished)
	for {
		select {
		case rpc := <-w.transport.Consumer():
			switch q := rpc.Command.(type) {
			case *hraft.AppendEntriesRequest:
				w.note(q)
			case *hraft.InstallSnapshotRequest:
				w.snapshotSender.Store(w.instance.contacts.get(hraft.ServerID(q.ID)).lineage)
			}
			w.pass(rpc)
		case <-w.instance.closing:
			return
		}
	}
}

func (w *trackingTransport) note(a *hraft.AppendEntriesRequest) {
	w.newest.Store(max(w.newest.Load(), a.LeaderCommitIndex))
	w.instance.contacts.update(hraft.ServerID(a.ID), func(c *contact) {
		c.seen.raise(a.Term, a.LeaderCommitIndex)
	})
	// hashicorp/raft would commit up to the end of its own log, which this RPC does not vouch for.
	a.LeaderCommitIndex = committedBy(a)
}

// committedBy returns the last committed entry that a follower holds after accepting a.
func committedBy(a *hraft.AppendEntriesRequest) uint64 {
	return min(a.LeaderCommitIndex, a.PrevLogEntry+uint64(len(a.Entries)))
}

// pass hands an RPC to Raft's main loop.
func (w *trackingTransport) pass(rpc hraft.RPC) {
	select {
	case w.rpcs <- rpc:
	case <-w.instance.closing:
	}
}

// campaign starts an election immediately, using the same RPC as a leadership transfer, so that a
// sole voter or a bootstrapping node need not wait for a timeout.
func (w *trackingTransport) campaign() {
	header := hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax}
	w.pass(hraft.RPC{
		Command: &hraft.TimeoutNowRequest{RPCHeader: header}, RespChan: make(chan hraft.RPCResponse, 1),
	})
}

// Consumer returns the RPCs from other nodes.
func (w *trackingTransport) Consumer() <-chan hraft.RPC { return w.rpcs }

// SetHeartbeatHandler lets heartbeats bypass the main loop, which may be blocked on the disk. A
// heartbeat that changes the term or role would race with that loop, so it takes the normal path.
func (w *trackingTransport) SetHeartbeatHandler(handle func(hraft.RPC)) {
	w.transport.SetHeartbeatHandler(func(rpc hraft.RPC) {
		r := w.instance.raft
		a, ok := rpc.Command.(*hraft.AppendEntriesRequest)
		if ok && a.Term == r.CurrentTerm() && r.State() == hraft.Follower {
			handle(rpc)
		} else {
			w.pass(rpc)
		}
	})
}

// AppendEntries calls a follower. After a failure it blocks until the follower responds to
// heartbeats again, because hashicorp/raft would otherwise keep backing off and could ignore the
// returning follower for up to 10 s.
func (w *trackingTransport) AppendEntries(
	id hraft.ServerID, _ hraft.ServerAddress, a *hraft.AppendEntriesRequest, r *hraft.AppendEntriesResponse,
) error {
	err := w.appendOnce(id, a, r)
	if err != nil && !isHeartbeat(a) {
		w.awaitReturn(id, a.Term)
	}
	return err
}

func isHeartbeat(a *hraft.AppendEntriesRequest) bool {
	return a.PrevLogEntry == 0 && len(a.Entries) == 0
}

// InstallSnapshot sends a snapshot. After a failure it waits like AppendEntries.
func (w *trackingTransport) InstallSnapshot(
	id hraft.ServerID, to hraft.ServerAddress,
	q *hraft.InstallSnapshotRequest, r *hraft.InstallSnapshotResponse, data io.Reader,
) error {
	err := w.instance.compareOnce(id, q.Term)
	if err == nil {
		err = w.transport.InstallSnapshot(id, to, q, r, data)
	}
	if err != nil {
		w.awaitReturn(id, q.Term)
	}
	return err
}

func (w *trackingTransport) awaitReturn(id hraft.ServerID, term uint64) {
	l := w.instance
	_ = l.until(l.ctx, func() bool {
		_, inConfig := l.configuration().find(id)
		return l.follows(id) || !inConfig || !l.leads(term)
	})
}

func (w *trackingTransport) appendOnce(
	id hraft.ServerID, a *hraft.AppendEntriesRequest, r *hraft.AppendEntriesResponse,
) error {
	var err error
	if !isHeartbeat(a) {
		err = w.instance.compareOnce(id, a.Term)
	}
	ticket := w.instance.contacts.tickets.Add(1)
	if err == nil {
		err = retryStaleStreams(func() error { return w.transport.AppendEntries(id, "", a, r) })
	}
	w.instance.contacts.update(id, func(c *contact) {
		switch {
		case err != nil:
			c.at = time.Time{}
		case r.Success:
			c.seen.raise(a.Term, committedBy(a))
			if c.at = time.Now(); ticket > c.ticket {
				c.term, c.ticket = a.Term, ticket
			}
		}
	})
	w.instance.moved.wake()
	return err
}

// RequestPreVote asks whether a server would vote for this one.
func (w *trackingTransport) RequestPreVote(
	id hraft.ServerID, to hraft.ServerAddress, q *hraft.RequestPreVoteRequest, r *hraft.RequestPreVoteResponse,
) error {
	return retryStaleStreams(func() error { return w.transport.RequestPreVote(id, to, q, r) })
}

// RequestVote asks a server for its vote.
func (w *trackingTransport) RequestVote(
	id hraft.ServerID, to hraft.ServerAddress, q *hraft.RequestVoteRequest, r *hraft.RequestVoteResponse,
) error {
	return retryStaleStreams(func() error { return w.transport.RequestVote(id, to, q, r) })
}

// errNoStream means that an RPC failed to connect.
var errNoStream = errors.New("no stream to the server")

// retryStaleStreams retries an RPC that fails on pooled streams left over from before the peer
// restarted. A lost vote request would cost a whole election.
func retryStaleStreams(call func() error) (err error) {
	for range idleStreams + 1 {
		began := time.Now()
		if err = call(); err == nil || errors.Is(err, errNoStream) || time.Since(began) >= rpcTimeout {
			break
		}
	}
	return err
}

// Close closes the transport.
func (w *trackingTransport) Close() error {
	<-w.finished
	return w.transport.Close()
}
