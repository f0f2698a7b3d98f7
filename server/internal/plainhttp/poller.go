package plainhttp

import (
	"bytes"
	"io"
	"net"
	"sync"
	"syscall"
)

// poller reports changes in the state of a set of connections, like an edge-triggered epoll.
type poller interface {
	// add takes c over, unless it fails, and polls it until the descriptor is closed. Its events
	// carry id.
	add(c net.Conn) (id int, d descriptor, err error)
	// wait appends pending events to dst. If block is set it waits for one, but may return early.
	wait(dst []event, block bool) []event
	// interrupt makes the current or next wait return.
	interrupt()
	close()
}

// descriptor is a non-blocking connection. Its methods behave like the system calls, and fail with
// EAGAIN instead of waiting.
type descriptor interface {
	read(p []byte) (int, error)
	write(p []byte) (int, error)
	peek() (int, error) // like a read of one byte, which it leaves unread
	peer() Peer
	closeWrite() error
	close()
}

// event reports a change in the state of a descriptor. It may be stale, or even meant for an
// earlier descriptor with the same ID, so it is only ever a reason to try a call.
type event struct {
	id                         int
	readable, writable, hungUp bool
}

// emulator polls connections that have no file descriptor, with a goroutine for each read and
// write. It is slow. Its purpose is to let the loop run in virtual time, on the in-memory networks
// of the timeout tests and the whole-node tests.
type emulator struct {
	wake chan struct{}

	mu     sync.Mutex // guards the fields below, and the state of the descriptors
	events []event
	lastID int
}

func newEmulator() (poller, error) { return &emulator{wake: make(chan struct{}, 1)}, nil }

func (p *emulator) add(c net.Conn) (int, descriptor, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastID++
	d := &emulated{Conn: c, poller: p, id: p.lastID}
	go d.fill(make([]byte, 8*bufferSize))
	return d.id, d, nil
}

func (p *emulator) wait(dst []event, block bool) []event {
	if block {
		<-p.wake
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	dst = append(dst, p.events...)
	p.events = p.events[:0]
	return dst
}

func (p *emulator) interrupt() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (*emulator) close() {}

// post applies a change to a descriptor and reports it.
func (p *emulator) post(e event, change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.events = append(p.events, e)
	p.interrupt()
}

// emulated is a descriptor of an emulator.
type emulated struct {
	net.Conn
	poller *emulator
	id     int

	buf     []byte // nil while a Read is in progress
	unread  []byte // the part of buf that read has not returned yet
	readErr error

	writing  bool // a Write is in progress
	written  int  // by the last Write, and not yet reported
	writeErr error
}

// fill makes one blocking Read and posts its result.
func (d *emulated) fill(buf []byte) {
	n, err := d.Read(buf)
	d.poller.post(event{id: d.id, readable: true, hungUp: err != nil}, func() {
		d.buf = buf
		d.unread = buf[:n]
		d.readErr = err
	})
}

func (d *emulated) read(p []byte) (int, error) {
	d.poller.mu.Lock()
	defer d.poller.mu.Unlock()
	n := copy(p, d.unread)
	d.unread = d.unread[n:]
	if len(d.unread) == 0 && d.buf != nil && d.readErr == nil {
		go d.fill(d.buf)
		d.buf = nil
	}
	return d.result(n)
}

// result returns what the read system call would, given that n bytes were available. An EOF is 0
// bytes without an error.
func (d *emulated) result(n int) (int, error) {
	switch {
	case n > 0, d.readErr == io.EOF:
		return n, nil
	case d.readErr != nil:
		return 0, d.readErr
	}
	return 0, syscall.EAGAIN
}

// write has no buffer: it starts a Write, and reports the result when it is called again.
func (d *emulated) write(p []byte) (n int, err error) {
	d.poller.mu.Lock()
	defer d.poller.mu.Unlock()
	n = d.written
	d.written = 0
	if n > 0 || d.writeErr != nil {
		return n, d.writeErr
	}
	if !d.writing {
		d.writing = true
		go d.flush(bytes.Clone(p[:min(len(p), 64<<10)]))
	}
	return 0, syscall.EAGAIN
}

// flush makes one blocking Write and posts its result.
func (d *emulated) flush(p []byte) {
	n, err := d.Write(p)
	d.poller.post(event{id: d.id, writable: true}, func() {
		d.writing = false
		d.written = n
		d.writeErr = err
	})
}

func (d *emulated) peek() (int, error) {
	d.poller.mu.Lock()
	defer d.poller.mu.Unlock()
	return d.result(min(len(d.unread), 1))
}

func (d *emulated) peer() Peer {
	d.poller.mu.Lock()
	defer d.poller.mu.Unlock()
	return Peer{HungUp: d.readErr != nil}
}

func (d *emulated) closeWrite() error { return closeWrite(d.Conn) }
func (d *emulated) close()            { d.Close() }
