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
	greetingTime    = 2 * time.Second // to connect and to exchange greetings
	messageBytesMax = 2 << 20         // the largest entry fits, in base64
)

// Uses of a stream.
const (
	useRaft  = "raft"  // the calls of the library follow
	useCalls = "calls" // requests and replies follow (calls.go)
	useProbe = "probe" // each further greeting gets a response, even while Raft is down
)

// greeting is the first message of a stream, in both directions.
type greeting struct {
	Use     string         `json:"use,omitempty"`
	From    hraft.ServerID `json:"from"`
	Addr    string         `json:"addr,omitempty"`    // of the sender
	Cluster string         `json:"cluster,omitempty"` // of the sender; empty: it has no entries
	To      hraft.ServerID `json:"to,omitempty"`      // empty: any server at this address
	Seen    mark           `json:"seen"`              // progress that To has shown to the sender
	Votes   bool           `json:"votes,omitempty"`   // To is a voter in the sender's configuration
	// Restored means that the sender has messages of a cluster, with or without entries.
	Restored bool `json:"restored,omitempty"`

	// Older releases send none of the fields below.

	Instance string `json:"instance,omitempty"` // random for each process
	// DirBirth is the creation time of raft/ in Unix nanoseconds, or 0. A file copy changes it.
	DirBirth int64 `json:"dir_birth,omitempty"`
	// Outlived echoes rejection.Successor, which proves that both processes ran at the same time.
	Outlived string `json:"outlived,omitempty"`
	// MemberAt is the version of the sender's replica if that lists its volume as a member, or 0.
	MemberAt  uint64     `json:"member_at,omitempty"`
	HasLeader bool       `json:"has_leader,omitempty"`
	Rejection *rejection `json:"rejection,omitempty"` // in a response; the stream then ends
}

// stream is a connection to another server. A message is its length, as 4 bytes in big-endian, and
// JSON. A reader ignores unknown fields, so that newer programs can add some.
type stream struct {
	net.Conn
	peer greeting
	open context.Context // ends when the stream is closed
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
	if size > messageBytesMax {
		return fmt.Errorf("a message of %d bytes", size)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(s, b); err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// exchange sends a message and reads the answer. It closes the stream after a failure.
func (s *stream) exchange(ctx context.Context, question, answer any) error {
	defer context.AfterFunc(ctx, func() { s.Close() })()
	err := s.send(question)
	if err == nil {
		err = s.receive(answer)
	}
	if err != nil {
		s.Close()
	}
	return err
}

// greet opens a stream that lasts until ctx ends, and exchanges the greetings.
func greet(ctx context.Context, c Config, addr string, hello greeting) (*stream, error) {
	var s *stream
	dialled := make(chan error, 1)
	go func() {
		conn, err := c.Dial(addr, greetingTime)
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
	brief, cancel := context.WithTimeout(ctx, greetingTime)
	defer cancel()
	return s, s.exchange(brief, hello, &s.peer)
}

// inCluster reports whether a server with entries answers at an address.
func inCluster(c Config, addr string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), greetingTime)
	defer cancel()
	s, err := greet(ctx, c, addr, greeting{})
	return err == nil && s.peer.Cluster != ""
}

// greeting returns the greeting of this server for another one.
func (l *life) greeting(use string, to hraft.ServerID) greeting {
	all := l.seats()
	g := l.store.identify(all, l.store.State())
	_, leader := l.raft.LeaderWithID()
	g.Use, g.To, g.Seen, g.Votes = use, to, l.contacts.get(to).seen, all.votes(to)
	g.Restored, g.HasLeader = l.store.volume.Restored, leader != ""
	return g
}

// hear acts on the greeting of a vetted server. After an error the stream must not be used.
func (l *life) hear(g greeting) error {
	if g.To != "" && g.To != l.id { // V2
		return fmt.Errorf("the stream is meant for %s", g.To)
	}
	if g.To == l.id {
		l.checkAge(g)
	}
	return l.why()
}

// dial opens a stream that lasts until ctx ends. An empty name means any server at the address.
func (l *life) dial(ctx context.Context, use string, to hraft.ServerID, addr string) (*stream, error) {
	s, err := greet(ctx, l.config, addr, l.greeting(use, to))
	if err != nil {
		return nil, err
	}
	if err = l.vetResponse(s); err == nil {
		err = l.hear(s.peer)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// ask returns the greeting of a server.
func (l *life) ask(id hraft.ServerID) (greeting, error) {
	ctx, cancel := context.WithTimeout(l.ctx, greetingTime)
	defer cancel()
	s, err := l.dial(ctx, "", id, l.publish(id))
	if err != nil {
		return greeting{}, err
	}
	return s.peer, nil
}

// accept gives each incoming connection to the current life, until the listener is closed.
func (s *Store) accept() {
	for {
		c, err := s.config.Listener.Accept()
		switch {
		case err == nil:
			s.serving.Go(func() { s.now().serve(c) })
		case errors.Is(err, net.ErrClosed) || s.isClosed():
			return
		default:
			time.Sleep(retryPause)
		}
	}
}

// respond is the accepting end's part of the exchange of greetings.
func (l *life) respond(s *stream) error {
	s.SetDeadline(time.Now().Add(greetingTime))
	defer s.SetDeadline(time.Time{})
	if err := s.receive(&s.peer); err != nil {
		return err
	}
	if r := l.vet(s); r != nil {
		return l.reject(s, r)
	}
	if s.peer.Use != useProbe {
		s.closeWith(l.ctx)
		if err := l.hear(s.peer); err != nil {
			return err
		}
	}
	return s.send(l.greeting("", s.peer.From))
}

func (l *life) serve(c net.Conn) {
	s := newStream(l.store.ctx, c)
	if l.respond(s) != nil {
		s.Close()
		return
	}
	switch s.peer.Use {
	case useProbe:
		for s.receive(new(greeting)) == nil && s.send(l.greeting("", "")) == nil {
		}
	case useRaft:
		select {
		case l.incoming <- s:
			return
		case <-l.closing:
		}
	case useCalls:
		l.answerCalls(s)
	}
	s.Close()
}
