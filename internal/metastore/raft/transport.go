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
	callTime    = 5 * time.Second // for one call of the library
	idleStreams = 4               // for each peer
)

// layer gives the library's transport its streams. The transport sees the name of a server in the
// place of each address. So a stream names its server (V2), and a vote names its candidate.
type layer struct{ *life }

// ServerAddr returns the text that Dial gets.
func (layer) ServerAddr(id hraft.ServerID) (hraft.ServerAddress, error) {
	return hraft.ServerAddress(id), nil
}

// Dial opens a stream to the named server.
func (l layer) Dial(name hraft.ServerAddress, _ time.Duration) (net.Conn, error) {
	<-l.joined
	id := hraft.ServerID(name)
	s, err := l.dial(l.ctx, useRaft, id, l.locate(id))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoStream, err)
	}
	return s, nil
}

// Accept returns the next stream that is meant for this server.
func (l layer) Accept() (net.Conn, error) {
	select {
	case s := <-l.incoming:
		return s, nil
	case <-l.closing:
		return nil, net.ErrClosed
	}
}

// Addr returns the name of this server.
func (l layer) Addr() net.Addr { return &net.UnixAddr{Name: string(l.id)} }

// Close does nothing, because all streams end with the life.
func (layer) Close() error { return nil }

// carrier is a transport of the library.
type carrier interface {
	hraft.Transport
	hraft.WithPreVote
	hraft.WithClose
}

func (l *life) newCarrier() carrier {
	if l.config.lone() {
		_, t := hraft.NewInmemTransport(loneAddress)
		return t
	}
	return hraft.NewNetworkTransportWithConfig(&hraft.NetworkTransportConfig{
		Stream: layer{l}, ServerAddressProvider: layer{l}, Logger: newLogger(l.config.Logger),
		MaxPool: idleStreams, Timeout: callTime,
		MaxRPCsInFlight: 1, // a pipeline would bypass AppendEntries below
	})
}

// watched is a transport that notes the progress of the other servers.
type watched struct {
	carrier
	life *life
	rpcs chan hraft.RPC
	// newest is the highest commit index of any leader. Raft's own is limited by its log, so it
	// does not show whether this node is behind.
	newest   atomic.Uint64
	finished chan struct{}
}

func (l *life) newTransport() *watched {
	w := &watched{
		carrier: l.newCarrier(), life: l, rpcs: make(chan hraft.RPC), finished: make(chan struct{}),
	}
	go w.run()
	return w
}

func (w *watched) run() {
	defer close(w.finished)
	for {
		select {
		case rpc := <-w.carrier.Consumer():
			if a, ok := rpc.Command.(*hraft.AppendEntriesRequest); ok {
				w.note(a)
			}
			w.pass(rpc)
		case <-w.life.closing:
			return
		}
	}
}

func (w *watched) note(a *hraft.AppendEntriesRequest) {
	w.newest.Store(max(w.newest.Load(), a.LeaderCommitIndex))
	w.life.contacts.update(hraft.ServerID(a.ID), func(c *contact) {
		c.seen.raise(a.Term, a.LeaderCommitIndex)
	})
	// The library would commit up to the end of its own log, which this call does not vouch for.
	a.LeaderCommitIndex = committedBy(a)
}

// committedBy returns the last committed entry that a follower has after it has accepted a call.
func committedBy(a *hraft.AppendEntriesRequest) uint64 {
	return min(a.LeaderCommitIndex, a.PrevLogEntry+uint64(len(a.Entries)))
}

// pass gives a request to the main loop of the library.
func (w *watched) pass(rpc hraft.RPC) {
	select {
	case w.rpcs <- rpc:
	case <-w.life.closing:
	}
}

// stand makes this node stand for election at once. A leader that passes on its role sends the same
// request. So an only voter and a founder need not wait for a time-out.
func (w *watched) stand() {
	header := hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax}
	w.pass(hraft.RPC{
		Command: &hraft.TimeoutNowRequest{RPCHeader: header}, RespChan: make(chan hraft.RPCResponse, 1),
	})
}

// Consumer returns the requests of the other nodes.
func (w *watched) Consumer() <-chan hraft.RPC { return w.rpcs }

// SetHeartbeatHandler lets heartbeats bypass a main loop that waits for the disk. A heartbeat that
// changes the term or the role would race with that loop, so it takes the ordinary way.
func (w *watched) SetHeartbeatHandler(handle func(hraft.RPC)) {
	w.carrier.SetHeartbeatHandler(func(rpc hraft.RPC) {
		r := w.life.raft
		a, ok := rpc.Command.(*hraft.AppendEntriesRequest)
		if ok && a.Term == r.CurrentTerm() && r.State() == hraft.Follower {
			handle(rpc)
		} else {
			w.pass(rpc)
		}
	})
}

// AppendEntries calls a follower. After a failure it waits until the follower answers heartbeats
// again. The library would count failures meanwhile, and pause for up to 10 s after the return.
func (w *watched) AppendEntries(
	id hraft.ServerID, _ hraft.ServerAddress, a *hraft.AppendEntriesRequest, r *hraft.AppendEntriesResponse,
) error {
	err := w.appendOnce(id, a, r)
	if heartbeat := a.PrevLogEntry == 0 && len(a.Entries) == 0; err != nil && !heartbeat {
		w.awaitReturn(id, a.Term)
	}
	return err
}

// InstallSnapshot sends a snapshot. After a failure it waits like AppendEntries.
func (w *watched) InstallSnapshot(
	id hraft.ServerID, to hraft.ServerAddress,
	q *hraft.InstallSnapshotRequest, r *hraft.InstallSnapshotResponse, data io.Reader,
) error {
	err := w.carrier.InstallSnapshot(id, to, q, r, data)
	if err != nil {
		w.awaitReturn(id, q.Term)
	}
	return err
}

func (w *watched) awaitReturn(id hraft.ServerID, term uint64) {
	l := w.life
	_ = l.until(l.ctx, func() bool {
		_, seated := l.seats().find(id)
		return l.follows(id) || !seated || !l.leads(term)
	})
}

func (w *watched) appendOnce(
	id hraft.ServerID, a *hraft.AppendEntriesRequest, r *hraft.AppendEntriesResponse,
) error {
	ticket := w.life.contacts.tickets.Add(1)
	err := pastIdleStreams(func() error { return w.carrier.AppendEntries(id, "", a, r) })
	w.life.contacts.update(id, func(c *contact) {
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
	w.life.moved.wake()
	return err
}

// RequestPreVote asks whether a server would vote for this one.
func (w *watched) RequestPreVote(
	id hraft.ServerID, to hraft.ServerAddress, q *hraft.RequestPreVoteRequest, r *hraft.RequestPreVoteResponse,
) error {
	return pastIdleStreams(func() error { return w.carrier.RequestPreVote(id, to, q, r) })
}

// RequestVote asks a server for its vote.
func (w *watched) RequestVote(
	id hraft.ServerID, to hraft.ServerAddress, q *hraft.RequestVoteRequest, r *hraft.RequestVoteResponse,
) error {
	return pastIdleStreams(func() error { return w.carrier.RequestVote(id, to, q, r) })
}

// errNoStream means that a call failed before it had a stream.
var errNoStream = errors.New("no stream to the server")

// pastIdleStreams repeats a call that fails on idle streams from before the peer's restart. A lost
// request for a vote would cost a whole election.
func pastIdleStreams(call func() error) (err error) {
	for range idleStreams + 1 {
		began := time.Now()
		if err = call(); err == nil || errors.Is(err, errNoStream) || time.Since(began) >= callTime {
			break
		}
	}
	return err
}

// Close ends the transport.
func (w *watched) Close() error {
	<-w.finished
	return w.carrier.Close()
}
