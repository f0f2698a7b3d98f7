package env

import "io"

// Net connects one node with its peers. Package sim provides a simulated one, package
// internal/transport/tcp the real one. Any task may call its methods.
type Net interface {
	// Dial opens a session to the node that listens at addr. It fails if that node has another
	// name, or when the clock reaches until.
	Dial(node, addr string, until Instant) (Session, error)
	// Accept waits for a session that a peer has opened. It fails only after Close.
	Accept() (Session, error)
	// Close ends all calls of Dial and Accept and refuses new sessions. Open sessions go on.
	Close() error
}

// Session is a stream of bytes in both directions, like a TCP connection. Bytes arrive in order and
// once, until the session breaks. Then an unknown suffix is lost, and Read fails at both ends. A
// cut link is silence: the session reports nothing.
//
// A task may read while another one writes. Write waits while the peer is far behind. Any task
// may call Close, which does not wait and ends a Read or Write. The peer still reads the bytes that
// were written before Close, unless it writes at that time.
type Session interface {
	io.ReadWriteCloser
	// Peer returns the name of the node at the other end.
	Peer() string
}
