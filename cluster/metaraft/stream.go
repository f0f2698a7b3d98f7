package metaraft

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
	Seen    raftPosition   `json:"seen"`              // To's progress, as seen by the sender
	Votes   bool           `json:"votes,omitempty"`   // To is a voter in the sender's configuration
	Level   int            `json:"level,omitempty"`   // the sender's feature level; see isUnsupported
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
	History   *history   `json:"lineage,omitempty"`
	Rejection *rejection `json:"rejection,omitempty"` // responses only; the stream then closes

	Sightings map[string]string `json:"sightings,omitempty"` // see [Sightings.Report]
	Members   []string          `json:"members,omitempty"`   // the nodes that have not been removed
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
	if err != nil {
		return err
	}
	head := binary.BigEndian.AppendUint32(nil, uint32(len(b)))
	_, err = s.Write(append(head, b...))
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
	stop := context.AfterFunc(ctx, func() { s.Close() })
	defer stop()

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
	// Config.Dial takes no context. If ctx ends first, newStream closes the late connection.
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

// MembersAt asks the node at addr for the names of its cluster's members. The caller does not
// introduce itself, so the node takes no notice of it. dial is as in [Config].
func MembersAt(
	ctx context.Context, dial func(string, time.Duration) (net.Conn, error), addr string,
) ([]string, error) {
	ctx, cancel := context.WithCancel(ctx) // which closes the stream
	defer cancel()
	s, err := connect(ctx, Config{Dial: dial}, addr, handshake{})
	if err != nil {
		return nil, err
	}
	return s.peer.Members, nil
}

// handshake returns the handshake that this server sends to another.
func (in *instance) handshake(use string, to hraft.ServerID) handshake {
	all := in.configuration()
	hs := in.store.introduction(all, in.store.State())
	_, leader := in.raft.LeaderWithID()
	hs.Use = use
	hs.To = to
	hs.Seen = in.contacts.get(to).seen
	hs.Votes = all.votes(to)
	hs.Restored = in.store.volume.Restored
	hs.HasLeader = leader != ""
	hs.History = in.history()
	if in.config.Sightings != nil {
		hs.Sightings = in.config.Sightings.Report()
	}
	for _, m := range in.store.State().Members() {
		if !m.Removed {
			hs.Members = append(hs.Members, m.ID)
		}
	}
	return hs
}

// onHandshake processes a handshake that has passed checkHandshake. After an error the stream must
// not be used.
func (in *instance) onHandshake(hs handshake) error {
	if hs.To != "" && hs.To != in.id { // V2
		return fmt.Errorf("the stream is meant for %s", hs.To)
	}
	if hs.To == in.id {
		in.stopIfRolledBack(hs)
	}
	return in.why()
}

// dial opens a stream that lasts until ctx ends. An empty name means any server at the address.
func (in *instance) dial(ctx context.Context, use string, to hraft.ServerID, addr string) (*stream, error) {
	s, err := connect(ctx, in.config, addr, in.handshake(use, to))
	if err != nil {
		return nil, err
	}
	err = in.checkResponse(s)
	if err == nil {
		err = in.onHandshake(s.peer)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// ask fetches a server's handshake.
func (in *instance) ask(id hraft.ServerID) (handshake, error) {
	ctx, cancel := context.WithTimeout(in.ctx, handshakeTimeout)
	defer cancel()
	s, err := in.dial(ctx, "", id, in.publicAddr(id))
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
			time.Sleep(retryBackoff)
		}
	}
}

// respond performs the accepting end of the handshake.
func (in *instance) respond(s *stream) error {
	s.SetDeadline(time.Now().Add(handshakeTimeout))
	defer s.SetDeadline(time.Time{})
	if err := s.receive(&s.peer); err != nil {
		return err
	}
	if s.peer.Use != "" && s.peer.isUnsupported() {
		return in.reject(s, in.refuseUnsupported(s.peer))
	}
	if r := in.checkHandshake(s); r != nil {
		return in.reject(s, r)
	}
	// A probe asks about the process, so its stream outlives this instance.
	if s.peer.Use != useProbe {
		s.closeWith(in.ctx)
		if err := in.onHandshake(s.peer); err != nil {
			return err
		}
	}
	return s.send(in.handshake("", s.peer.From))
}

// serve handles an incoming connection according to its use.
func (in *instance) serve(c net.Conn) {
	s := newStream(in.store.ctx, c)
	if in.respond(s) != nil {
		s.Close()
		return
	}
	switch s.peer.Use {
	case useProbe:
		in.serveProbes(s)
	case useRaft:
		select {
		case in.incoming <- s:
			return // hashicorp/raft now owns the stream
		case <-in.closing:
		}
	case useCalls:
		in.serveCalls(s)
	}
	s.Close()
}

// serveProbes responds to each handshake until the stream fails.
func (in *instance) serveProbes(s *stream) {
	for {
		if err := s.receive(new(handshake)); err != nil {
			return
		}
		if err := s.send(in.handshake("", "")); err != nil {
			return
		}
	}
}
