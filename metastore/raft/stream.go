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
}

// stream is a connection to another server. A message is its length, as 4 bytes in big-endian, and
// JSON. A reader ignores unknown fields, so that newer programs can add some.
type stream struct {
	net.Conn
	peer   greeting
	forget func() bool
}

// newStream returns a stream that closes when ctx ends.
func newStream(ctx context.Context, c net.Conn) *stream {
	return &stream{Conn: c, forget: context.AfterFunc(ctx, func() { c.Close() })}
}

// Close closes the connection.
func (s *stream) Close() error {
	s.forget()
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
	return greeting{
		Use: use, From: l.id, Addr: l.config.Addr, Cluster: all.cluster(), To: to,
		Seen: l.contacts.get(to).seen, Votes: all.votes(to), Restored: l.store.volume.Restored,
	}
}

// hear checks the greeting of another server. After an error the stream must not be used.
func (l *life) hear(g greeting) error {
	if g.To != "" && g.To != l.id { // V2
		return fmt.Errorf("the stream is meant for %s", g.To)
	}
	if l.isTwin(g) {
		return fmt.Errorf("%s answers at another address", g.From)
	}
	l.contacts.update(g.From, func(c *contact) { c.addr = g.Addr })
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
	if err := l.hear(s.peer); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// ask returns the greeting of a server.
func (l *life) ask(id hraft.ServerID) (greeting, error) {
	ctx, cancel := context.WithTimeout(l.ctx, greetingTime)
	defer cancel()
	s, err := l.dial(ctx, "", id, l.locate(id))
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

func (l *life) serve(c net.Conn) {
	s := newStream(l.ctx, c)
	s.SetDeadline(time.Now().Add(greetingTime))
	if s.receive(&s.peer) != nil || l.hear(s.peer) != nil || s.send(l.greeting("", s.peer.From)) != nil {
		s.Close()
		return
	}
	s.SetDeadline(time.Time{})
	switch s.peer.Use {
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
