package raft

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	hraft "github.com/hashicorp/raft"
)

const (
	handshakeTimeout = 2 * time.Second // applies to the dial and to the handshake
	maxMessageBytes  = 2 << 20         // fits the largest entry in base64
)

// Uses of a stream.
const (
	useRaft  = "raft"  // carries hashicorp/raft's RPCs
	useCalls = "calls" // carries requests and replies (calls.go)
	useProbe = "probe" // responds to each further handshake, even while Raft is down
)

// handshake is the first message on a stream, in each direction.
type handshake struct {
	Use     string         `json:"use,omitempty"`
	From    hraft.ServerID `json:"from"`
	Addr    string         `json:"addr,omitempty"`    // the sender's address
	Cluster string         `json:"cluster,omitempty"` // the sender's cluster; empty if it has no entries
	To      hraft.ServerID `json:"to,omitempty"`      // empty: any server at this address
	Seen    mark           `json:"seen"`              // To's progress, as seen by the sender
	Votes   bool           `json:"votes,omitempty"`   // To is a voter in the sender's configuration
	// Restored means that the sender holds messages from a cluster, even if it has no entries.
	Restored bool `json:"restored,omitempty"`

	Instance string `json:"instance,omitempty"` // random for each process
	// DirBirth is the creation time of raft/ in Unix nanoseconds, or 0. A file copy changes it.
	DirBirth int64 `json:"dir_birth,omitempty"`
	// Outlived echoes rejection.Successor, which proves that both processes ran at the same time.
	Outlived string `json:"outlived,omitempty"`
	// MemberAt is the version of the sender's replica if that lists its volume as a member, or 0.
	MemberAt  uint64     `json:"member_at,omitempty"`
	HasLeader bool       `json:"has_leader,omitempty"`
	Lineage   *lineage   `json:"lineage,omitempty"`   // older releases send none
	Rejection *rejection `json:"rejection,omitempty"` // responses only; the stream then closes
}

// stream is a connection to another server. Each message is a 4-byte big-endian length followed by
// JSON. Readers ignore unknown fields, so that newer releases can add them.
type stream struct {
	net.Conn
	peer handshake
	open context.Context // cancelled when the stream is closed
	end  context.CancelFunc
}

// newStream returns a stream that closes when ctx ends.
func newStream(ctx context.Context, c net.Conn) *stream {
	s := &stream{Conn: c}
	s.open, s.end = context.WithCancel(context.Background())
	s.closeWith(ctx)
	return s
}

// closeWith closes the stream when ctx ends.
func (s *stream) closeWith(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { s.Close() })
	context.AfterFunc(s.open, func() { stop() })
}

// Close closes the connection.
func (s *stream) Close() error {
	s.end()
	return s.Conn.Close()
}

func (s *stream) send(v any) error {
	b, err := json.Marshal(v)
	if err == nil {
		_, err = s.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
	}
	return err
}

func (s *stream) receive(v any) error {
	var head [4]byte
	if _, err := io.ReadFull(s, head[:]); err != nil {
		return err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size > maxMessageBytes {
		return fmt.Errorf("message too large: %d bytes", size)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(s, b); err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// exchange sends a message and reads the response. It closes the stream on failure.
func (s *stream) exchange(ctx context.Context, req, resp any) error {
	defer context.AfterFunc(ctx, func() { s.Close() })()
	err := s.send(req)
	if err == nil {
		err = s.receive(resp)
	}
	if err != nil {
		s.Close()
	}
	return err
}

// connect opens a stream that lasts until ctx is cancelled, and performs the handshake.
func connect(ctx context.Context, c Config, addr string, hello handshake) (*stream, error) {
	var s *stream
	dialled := make(chan error, 1)
	go func() {
		conn, err := c.Dial(addr, handshakeTimeout)
		if err == nil {
			s = newStream(ctx, conn)
		}
		dialled <- err
	}()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case err := <-dialled:
		if err != nil {
			return nil, err
		}
	}
	brief, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	return s, s.exchange(brief, hello, &s.peer)
}

// inCluster reports whether a server with log entries is listening at addr.
func inCluster(c Config, addr string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
	defer cancel()
	s, err := connect(ctx, c, addr, handshake{})
	return err == nil && s.peer.Cluster != ""
}

// handshake returns the handshake that this server sends to another.
func (l *instance) handshake(use string, to hraft.ServerID) handshake {
	all := l.configuration()
	g := l.store.identify(all, l.store.State())
	_, leader := l.raft.LeaderWithID()
	g.Use, g.To, g.Seen, g.Votes = use, to, l.contacts.get(to).seen, all.votes(to)
	g.Restored, g.HasLeader = l.store.volume.Restored, leader != ""
	g.Lineage = l.lineage()
	return g
}

// onHandshake processes a vetted server's handshake. After an error the stream must not be used.
func (l *instance) onHandshake(g handshake) error {
	if g.To != "" && g.To != l.id { // V2
		return fmt.Errorf("the stream is meant for %s", g.To)
	}
	if g.To == l.id {
		l.checkAge(g)
	}
	return l.why()
}

// dial opens a stream that lasts until ctx ends. An empty name means any server at the address.
func (l *instance) dial(ctx context.Context, use string, to hraft.ServerID, addr string) (*stream, error) {
	s, err := connect(ctx, l.config, addr, l.handshake(use, to))
	if err != nil {
		return nil, err
	}
	if err = l.vetResponse(s); err == nil {
		err = l.onHandshake(s.peer)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// ask fetches a server's handshake.
func (l *instance) ask(id hraft.ServerID) (handshake, error) {
	ctx, cancel := context.WithTimeout(l.ctx, handshakeTimeout)
	defer cancel()
	s, err := l.dial(ctx, "", id, l.publicAddr(id))
	if err != nil {
		return handshake{}, err
	}
	return s.peer, nil
}

// accept hands each incoming connection to the current instance, until the listener is closed.
func (s *Store) accept() {
	for {
		c, err := s.config.Listener.Accept()
		switch {
		case err == nil:
			s.serving.Go(func() { s.current().serve(c) })
		case errors.Is(err, net.ErrClosed) || s.isClosed():
			return
		default:
			time.Sleep(retryPause)
		}
	}
}

// respond performs the accepting end of the handshake.
func (l *instance) respond(s *stream) error {
	s.SetDeadline(time.Now().Add(handshakeTimeout))
	defer s.SetDeadline(time.Time{})
	if err := s.receive(&s.peer); err != nil {
		return err
	}
	if r := l.vet(s); r != nil {
		return l.reject(s, r)
	}
	if s.peer.Use != useProbe {
		s.closeWith(l.ctx)
		if err := l.onHandshake(s.peer); err != nil {
			return err
		}
	}
	return s.send(l.handshake("", s.peer.From))
}

func (l *instance) serve(c net.Conn) {
	s := newStream(l.store.ctx, c)
	if l.respond(s) != nil {
		s.Close()
		return
	}
	switch s.peer.Use {
	case useProbe:
		for s.receive(new(handshake)) == nil && s.send(l.handshake("", "")) == nil {
		}
	case useRaft:
		select {
		case l.incoming <- s:
			return
		case <-l.closing:
		}
	case useCalls:
		l.serveCalls(s)
	}
	s.Close()
}
