package env

import "io"

// Net connects a node to its peers. Package sim provides a simulated Net and cluster/transport/tcp
// the real one. It is safe for concurrent use.
type Net interface {
	// Dial opens a session to the node listening at addr. It fails if that node has a different
	// name, or when the clock reaches until.
	Dial(node, addr string, until Instant) (Session, error)
	// Accept waits for a session from a peer. It fails only after Close.
	Accept() (Session, error)
	// Close interrupts Dial and Accept and rejects new sessions. Open sessions are unaffected.
	Close() error
}

// Session is a bidirectional byte stream, like a TCP connection. Bytes arrive once and in order
// until the session breaks, at which point an unknown suffix is lost and Read fails at both ends. A
// network partition produces no error, only silence.
//
// One task may read while another writes. Write blocks while the peer is far behind, and does not
// retain its argument. Any task may call Close, which returns immediately and interrupts Read and
// Write. The peer can still read what was written before Close, unless it is writing at the time.
type Session interface {
	io.ReadWriteCloser
	// Peer returns the name of the node at the other end.
	Peer() string
}

// ReadySession is a [Session] that can tell when a write will not have to wait. Simulated sessions
// do not implement it.
type ReadySession interface {
	Session
	// Ready reports whether the next Write can take n bytes immediately. It never blocks, and
	// counts as a write for the purpose of concurrency.
	Ready(n int) bool
}
