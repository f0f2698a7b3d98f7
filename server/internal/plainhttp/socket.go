package plainhttp

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// socket is a [net.Conn] that a loop polls in place of the Go runtime. Unlike a net.TCPConn it
// reads only after an event, and it can wait for input without a goroutine; see park.
type socket struct {
	loop          *loop
	id            int
	fd            descriptor // closed by loop.remove
	local, remote net.Addr
	beforeWait    func() // if set, Read and Write call it before they block

	reading, writing sync.Mutex // held throughout Read and Write

	mu       sync.Mutex // guards the fields below
	in, out  direction
	parked   *conn  // served when in is no longer blocked
	watcher  func() // see watch
	anyInput bool   // see watchInput
	hungUp   bool   // the peer may have closed its side
	closed   bool
	calls    int // system calls in progress, during which fd must not be closed and reused
}

// direction is the state of a socket's reads or of its writes.
type direction struct {
	// ready means that a system call may make progress. Events are edge-triggered, so it must stay
	// set until a call shows that the next one would block.
	ready bool
	// unsure means that ready was set by a call that may have exhausted the socket, rather than by
	// an event.
	unsure bool
	noWait bool // see setNoWait

	deadline time.Time
	waiting  bool // a goroutine is blocked on wake
	wake     chan struct{}

	// Deadlines move with every request and rarely expire. The timer is therefore set only while
	// something waits, and is left alone if it fires early.
	timer *time.Timer
	fires time.Time // zero if the timer is not set
}

// notify records an event. It returns the parked connection if the caller must now serve it, and
// reports whether it woke a goroutine in Read instead.
func (s *socket) notify(e event) (c *conn, woke bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.readable {
		s.in.ready = true
		s.in.unsure = false
	}
	s.out.ready = s.out.ready || e.writable
	s.hungUp = s.hungUp || e.hungUp
	s.checkWatchLocked()
	s.wakeLocked(&s.out)
	woke = s.in.waiting && e.readable
	return s.wakeLocked(&s.in), woke
}

// errLocked returns the error with which a call fails before it reaches the kernel, or nil.
func (s *socket) errLocked(d *direction) error {
	switch {
	case s.closed:
		return net.ErrClosed
	case d.noWait && !d.ready:
		return os.ErrDeadlineExceeded
	case !d.noWait && !d.deadline.IsZero() && time.Until(d.deadline) <= 0:
		return os.ErrDeadlineExceeded
	}
	return nil
}

// blocksLocked reports whether a call would have to wait, and if so sets the timer for it.
func (s *socket) blocksLocked(d *direction) bool {
	if d.ready || s.errLocked(d) != nil {
		return false
	}
	s.setTimerLocked(d)
	return true
}

// setTimerLocked makes sure that d is checked again no later than its deadline, if it has one.
func (s *socket) setTimerLocked(d *direction) {
	if d.deadline.IsZero() {
		return
	}
	if !d.fires.IsZero() && !d.deadline.Before(d.fires) {
		return // the timer fires soon enough, and the check then sets it again
	}

	d.fires = d.deadline
	if d.timer != nil {
		d.timer.Reset(time.Until(d.fires))
		return
	}
	d.timer = time.AfterFunc(time.Until(d.fires), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		d.fires = time.Time{}
		s.recheckLocked(d)
	})
}

// wakeLocked wakes the goroutine that waits for d, or returns the parked connection, unless d is
// still blocked.
func (s *socket) wakeLocked(d *direction) (c *conn) {
	switch {
	case d.waiting && !s.blocksLocked(d):
		d.waiting = false
		d.wake <- struct{}{}
	case d == &s.in && s.parked != nil && !s.blocksLocked(d):
		c = s.parked
		s.parked = nil
	}
	return c
}

// recheckLocked is wakeLocked for callers other than the loop. They have no queue, so a parked
// connection gets a goroutine of its own.
func (s *socket) recheckLocked(d *direction) {
	if c := s.wakeLocked(d); c != nil {
		go c.serve(nil)
	}
}

// park arranges for c to be served once Read would not block. It returns false if that is already
// so. After it returns true, c belongs to whoever serves it next.
func (s *socket) park(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.in.unsure && !s.closed { // a read that filled its buffer may have left nothing
		_, err := s.fd.peek()
		s.in.ready = err != syscall.EAGAIN
		s.in.unsure = false
	}
	if !s.blocksLocked(&s.in) {
		return false
	}
	s.parked = c
	return true
}

// watch arranges for fn to be called if the socket is closed, or if the peer closes its side with
// nothing left to read. fn must not block. A nil fn ends the watch.
func (s *socket) watch(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watcher, s.anyInput = fn, false
	s.checkWatchLocked()
}

// watchInput is like watch, but also calls fn if there may be something to read.
func (s *socket) watchInput(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watcher, s.anyInput = fn, true
	s.checkWatchLocked()
}

// checkWatchLocked calls the function given to watch, at most once, if its condition holds.
func (s *socket) checkWatchLocked() {
	if s.watcher == nil {
		return
	}
	// Peeking is a system call, so it waits until an event has reported a hang-up.
	if s.closed || (s.anyInput && s.in.ready) || (s.hungUp && s.atEOFLocked()) {
		s.watcher()
		s.watcher = nil
	}
}

// setNoWait makes Read time out exactly if it would have to wait, whatever its deadline.
func (s *socket) setNoWait(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.in.noWait = on
}

// atEOFLocked reports whether the next read would return EOF or an error.
func (s *socket) atEOFLocked() bool {
	n, err := s.fd.peek()
	return n <= 0 && err != syscall.EAGAIN
}

// begin waits until a system call may make progress. Unless it fails, end must follow.
func (s *socket) begin(d *direction) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.blocksLocked(d) {
		d.waiting = true
		if d.wake == nil {
			d.wake = make(chan struct{}, 1)
		}
		s.mu.Unlock()
		if s.beforeWait != nil {
			s.beforeWait()
		}
		<-d.wake
		s.mu.Lock()
	}
	if err := s.errLocked(d); err != nil {
		return err
	}

	// Clear the flags before the call, so that an event during it is not lost.
	d.ready = false
	d.unsure = false
	s.calls++
	return nil
}

// end follows a system call. After a short read the next one would find nothing, except for an EOF
// whose event came with the data.
func (s *socket) end(d *direction, err error, shortRead bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	exhausted := err == syscall.EAGAIN || (shortRead && !s.hungUp)
	if !d.ready && !exhausted {
		d.ready = true
		d.unsure = true
	}

	s.calls--
	if s.calls == 0 && s.closed {
		s.loop.remove(s) // Close had to leave the descriptor open (L3)
	}
}

// Read implements [net.Conn].
func (s *socket) Read(p []byte) (int, error) {
	s.reading.Lock()
	defer s.reading.Unlock()
	for len(p) > 0 {
		if err := s.begin(&s.in); err != nil {
			return 0, s.opError("read", err)
		}
		n, err := s.fd.read(p)
		s.end(&s.in, err, n > 0 && n < len(p))
		switch {
		case n > 0:
			return n, nil
		case err == nil:
			return 0, io.EOF
		case err != syscall.EAGAIN && err != syscall.EINTR:
			return 0, s.opError("read", os.NewSyscallError("read", err))
		}
	}
	return 0, nil
}

// Write implements [net.Conn].
func (s *socket) Write(p []byte) (written int, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	for written < len(p) {
		if err := s.begin(&s.out); err != nil {
			return written, s.opError("write", err)
		}
		n, err := s.fd.write(p[written:])
		s.end(&s.out, err, false)
		if err != nil && err != syscall.EAGAIN && err != syscall.EINTR {
			return written, s.opError("write", os.NewSyscallError("write", err))
		}
		written += max(n, 0)
	}
	return written, nil
}

// opError wraps an error as package net does, because net/http looks at the type.
func (s *socket) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: s.local, Addr: s.remote, Err: err}
}

// CloseWrite half-closes the connection.
func (s *socket) CloseWrite() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return s.opError("close", net.ErrClosed)
	}
	return s.fd.closeWrite()
}

// Close implements [net.Conn].
func (s *socket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return s.opError("close", net.ErrClosed)
	}
	s.closed = true
	s.checkWatchLocked()
	for _, d := range []*direction{&s.in, &s.out} {
		s.recheckLocked(d)
		if d.timer != nil {
			d.timer.Stop()
		}
	}
	// If a system call is in progress, end closes the descriptor instead (L3).
	if s.calls == 0 {
		s.loop.remove(s)
	}
	return nil
}

// LocalAddr implements [net.Conn].
func (s *socket) LocalAddr() net.Addr { return s.local }

// RemoteAddr implements [net.Conn].
func (s *socket) RemoteAddr() net.Addr { return s.remote }

// SetDeadline implements [net.Conn].
func (s *socket) SetDeadline(at time.Time) error {
	s.setDeadline(&s.in, at)
	return s.setDeadline(&s.out, at)
}

// SetReadDeadline implements [net.Conn].
func (s *socket) SetReadDeadline(at time.Time) error { return s.setDeadline(&s.in, at) }

// SetWriteDeadline implements [net.Conn].
func (s *socket) SetWriteDeadline(at time.Time) error { return s.setDeadline(&s.out, at) }

func (s *socket) setDeadline(d *direction, at time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	d.deadline = at
	s.recheckLocked(d)
	return nil
}
