package metaraft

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
func (in streamLayer) Dial(name hraft.ServerAddress, _ time.Duration) (net.Conn, error) {
	<-in.joined // Raft may dial before NewRaft has returned, and the handshake needs its result
	id := hraft.ServerID(name)
	s, err := in.dial(in.ctx, useRaft, id, in.locate(id))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoStream, err)
	}
	return s, nil
}

// Accept returns the next stream that is meant for this server.
func (in streamLayer) Accept() (net.Conn, error) {
	select {
	case s := <-in.incoming:
		return s, nil
	case <-in.closing:
		return nil, net.ErrClosed
	}
}

// Addr returns this server's ID.
func (in streamLayer) Addr() net.Addr { return &net.UnixAddr{Name: string(in.id)} }

// Close does nothing, because all streams close with the instance.
func (streamLayer) Close() error { return nil }

// transport is the set of hashicorp/raft transport interfaces that the store uses.
type transport interface {
	hraft.Transport
	hraft.WithPreVote
	hraft.WithClose
}

func (in *instance) newBaseTransport() transport {
	if in.config.singleNode() {
		_, t := hraft.NewInmemTransport(singleNodeAddress)
		return t
	}
	return hraft.NewNetworkTransportWithConfig(&hraft.NetworkTransportConfig{
		Stream: streamLayer{in}, ServerAddressProvider: streamLayer{in},
		Logger: newLogger(in.config.Logger), MaxPool: idleStreams, Timeout: rpcTimeout,
		MaxRPCsInFlight: 1, // a pipeline would bypass AppendEntries below
	})
}

// trackingTransport is a transport that records the other servers' progress.
type trackingTransport struct {
	transport
	instance *instance
	rpcs     chan hraft.RPC // incoming RPCs, after run has seen them
	// newest is the highest commit index received from any leader. Raft's own is capped by its log,
	// so it does not reveal that this node is behind.
	newest   atomic.Uint64
	finished chan struct{} // closed when run returns
}

func (in *instance) newTransport() *trackingTransport {
	t := &trackingTransport{
		transport: in.newBaseTransport(), instance: in,
		rpcs: make(chan hraft.RPC), finished: make(chan struct{}),
	}
	go t.run()
	return t
}

// run observes incoming RPCs and passes them to Raft, until the instance shuts down.
func (t *trackingTransport) run() {
	defer close(t.finished)
	select {
	case <-t.instance.joined: // note needs Raft, which may fail to start
	case <-t.instance.closing:
		return
	}
	for {
		select {
		case rpc := <-t.transport.Consumer():
			if q, ok := rpc.Command.(*hraft.AppendEntriesRequest); ok {
				t.note(q)
			}
			t.pass(rpc)
		case <-t.instance.closing:
			return
		}
	}
}

// note records a leader's progress, and corrects its RPC before Raft sees it.
func (t *trackingTransport) note(a *hraft.AppendEntriesRequest) {
	t.newest.Store(max(t.newest.Load(), a.LeaderCommitIndex))
	t.instance.contacts.update(hraft.ServerID(a.ID), func(c *contact) {
		c.seen.raise(a.Term, a.LeaderCommitIndex)
	})
	// hashicorp/raft would commit up to the end of its own log, which this RPC does not vouch for.
	a.LeaderCommitIndex = committedBy(a)
	t.instance.matchSnapshot(a)
}

// committedBy returns the last committed entry that a follower holds after accepting a.
func committedBy(a *hraft.AppendEntriesRequest) uint64 {
	return min(a.LeaderCommitIndex, a.PrevLogEntry+uint64(len(a.Entries)))
}

// pass hands an RPC to Raft's main loop.
func (t *trackingTransport) pass(rpc hraft.RPC) {
	select {
	case t.rpcs <- rpc:
	case <-t.instance.closing:
	}
}

// campaign starts an election immediately, using the same RPC as a leadership transfer, so that a
// sole voter or a bootstrapping node need not wait for a timeout.
func (t *trackingTransport) campaign() {
	header := hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax}
	t.pass(hraft.RPC{
		Command: &hraft.TimeoutNowRequest{RPCHeader: header}, RespChan: make(chan hraft.RPCResponse, 1),
	})
}

// Consumer returns the RPCs from other nodes.
func (t *trackingTransport) Consumer() <-chan hraft.RPC { return t.rpcs }

// SetHeartbeatHandler lets heartbeats bypass the main loop, which may be blocked on the disk. A
// heartbeat that changes the term or role would race with that loop, so it takes the normal path.
func (t *trackingTransport) SetHeartbeatHandler(handle func(hraft.RPC)) {
	t.transport.SetHeartbeatHandler(func(rpc hraft.RPC) {
		r := t.instance.raft
		a, ok := rpc.Command.(*hraft.AppendEntriesRequest)
		if ok && a.Term == r.CurrentTerm() && r.State() == hraft.Follower {
			handle(rpc)
		} else {
			t.pass(rpc)
		}
	})
}

// AppendEntries calls a follower. After a failure it blocks until the follower responds to
// heartbeats again, because hashicorp/raft would otherwise keep backing off and could ignore the
// returning follower for up to 10 s.
func (t *trackingTransport) AppendEntries(
	id hraft.ServerID, _ hraft.ServerAddress, a *hraft.AppendEntriesRequest, r *hraft.AppendEntriesResponse,
) error {
	err := t.appendOnce(id, a, r)
	if err != nil && !isHeartbeat(a) {
		t.awaitReturn(id, a.Term)
	}
	return err
}

func isHeartbeat(a *hraft.AppendEntriesRequest) bool {
	return a.PrevLogEntry == 0 && len(a.Entries) == 0
}

// InstallSnapshot sends a snapshot. After a failure it waits like AppendEntries.
func (t *trackingTransport) InstallSnapshot(
	id hraft.ServerID, to hraft.ServerAddress,
	q *hraft.InstallSnapshotRequest, r *hraft.InstallSnapshotResponse, data io.Reader,
) error {
	err := t.instance.compareOnce(id, q.Term)
	if err == nil {
		err = t.transport.InstallSnapshot(id, to, q, r, data)
	}
	if err != nil {
		t.awaitReturn(id, q.Term)
	}
	return err
}

// awaitReturn waits until a follower responds again, or this server no longer replicates to it.
func (t *trackingTransport) awaitReturn(id hraft.ServerID, term uint64) {
	in := t.instance
	_ = in.until(in.ctx, func() bool {
		_, inConfig := in.configuration().find(id)
		return in.follows(id) || !inConfig || !in.leads(term)
	})
}

// appendOnce sends one AppendEntries RPC, and records the result in the follower's contact.
func (t *trackingTransport) appendOnce(
	id hraft.ServerID, a *hraft.AppendEntriesRequest, r *hraft.AppendEntriesResponse,
) error {
	var err error
	if !isHeartbeat(a) {
		err = t.instance.compareOnce(id, a.Term)
	}
	ticket := t.instance.contacts.tickets.Add(1)
	if err == nil {
		err = retryStaleStreams(func() error { return t.transport.AppendEntries(id, "", a, r) })
	}

	t.instance.contacts.update(id, func(c *contact) {
		switch {
		case err != nil:
			c.at = time.Time{}
		case r.Success:
			c.seen.raise(a.Term, committedBy(a))
			c.at = time.Now()
			if ticket > c.ticket { // concurrent RPCs may complete out of order
				c.term, c.ticket = a.Term, ticket
			}
		}
	})
	t.instance.moved.wake()
	return err
}

// RequestPreVote asks whether a server would vote for this one.
func (t *trackingTransport) RequestPreVote(
	id hraft.ServerID, to hraft.ServerAddress,
	q *hraft.RequestPreVoteRequest, r *hraft.RequestPreVoteResponse,
) error {
	return retryStaleStreams(func() error { return t.transport.RequestPreVote(id, to, q, r) })
}

// RequestVote asks a server for its vote.
func (t *trackingTransport) RequestVote(
	id hraft.ServerID, to hraft.ServerAddress, q *hraft.RequestVoteRequest, r *hraft.RequestVoteResponse,
) error {
	return retryStaleStreams(func() error { return t.transport.RequestVote(id, to, q, r) })
}

// errNoStream means that an RPC failed to connect.
var errNoStream = errors.New("no stream to the server")

// retryStaleStreams retries an RPC that fails on pooled streams left over from before the peer
// restarted. A lost vote request would cost a whole election.
func retryStaleStreams(call func() error) (err error) {
	for range idleStreams + 1 {
		began := time.Now()
		err = call()
		// A stale stream fails at once. A failed dial or a timeout would only repeat.
		if err == nil || errors.Is(err, errNoStream) || time.Since(began) >= rpcTimeout {
			break
		}
	}
	return err
}

// Close closes the transport.
func (t *trackingTransport) Close() error {
	<-t.finished
	return t.transport.Close()
}
