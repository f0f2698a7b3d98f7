package rpc

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/cluster/transport/wire"
	"narad/env"
)

const (
	// The dialling node pings a silent peer: quickly while calls are pending, and rarely otherwise.
	busyPing = time.Second
	idlePing = 10 * time.Second
	// ioTimeout bounds the wait for a pong, and the write of one chunk without a pong.
	ioTimeout = 5 * time.Second
	// postTimeout replaces it for the pong of a session of posts. TCP doubles its backoff after
	// each retransmission, so that once a cut link has healed, a new session works seconds sooner.
	postTimeout = 2 * time.Second
	// idleLimit is how long the serving node keeps a silent session.
	idleLimit = 30 * time.Second

	readBuffer = 16 << 10
	chunk      = 256 << 10
	maxBacklog = 4 * wire.MaxBody // bytes that may be queued for the writer
	maxPending = 2 * wire.MaxBody // bytes of replies that may wait for room, if they can be undone
	maxReused  = 1 << 20          // larger buffers are not reused
)

var (
	errSilent  = errors.New("the peer is not responding")
	errStalled = errors.New("the peer is not reading")
)

// conn sends and receives frames on one session, and closes it if the peer appears to be gone.
//
// Frames are queued in out. Usually the writer task is woken to write them. A sender may instead
// hold its frame and then call flush, which writes in the sender's own task. The writing field
// keeps the two from writing at once.
type conn struct {
	e       *Endpoint
	session env.Session
	ready   env.ReadySession      // the session, or nil if only the writer may write to it
	dialled bool                  // this node opened the session, and sends the requests and pings
	timeout time.Duration         // for a pong
	in      *bufio.Reader         // reads through conn.Read
	header  [wire.HeaderSize]byte // the reader's scratch space
	writer  *env.Waiter           // wakes the writer task
	watcher *env.Waiter           // wakes the watcher task
	ended   *env.Event            // set by close
	turn    *env.Mutex            // held from awaitTurn until the large reply is queued
	pending atomic.Int64          // bytes of the large replies that wait for their turn

	inflow    inflow
	movedAt   atomic.Int64  // when a transfer last made progress, in either direction
	receiving atomic.Uint64 // the call of the last large frame that has begun to arrive

	mu        sync.Mutex // guards the fields below
	out       []byte     // frames queued for the writer
	spare     []byte     // the buffer of the last write
	frames    int        // in out
	busy      bool       // the last write carried several frames, so it pays to collect them
	held      bool       // the writer has not been woken for out, because a flush is due
	taken     *env.Event // if not nil, it is set when out is next emptied
	err       error      // why the session has ended
	finishing bool       // the writer closes the session when out is empty
	lastRead  env.Instant
	lastPong  env.Instant
	nextCheck env.Instant // when the watcher next wakes
	// Each of these is the start of a wait, or env.Forever.
	expecting env.Instant // for replies
	pinged    env.Instant // for any byte after a ping
	writing   env.Instant // for the write of a chunk; no other write may start meanwhile
}

// open starts a session's writer and watcher. The caller must read until it gets an error.
func (e *Endpoint) open(s env.Session, dialled bool, timeout time.Duration) *conn {
	c := &conn{
		e: e, session: s, dialled: dialled, timeout: timeout,
		writer: e.env.NewWaiter(), watcher: e.env.NewWaiter(), ended: e.env.NewEvent(),
		turn:     e.env.NewMutex(),
		lastRead: e.env.Now(), expecting: env.Forever, pinged: env.Forever, writing: env.Forever,
	}
	c.lastPong = c.lastRead
	c.inflow = inflow{since: c.lastRead, reportAt: c.lastRead}
	c.movedAt.Store(math.MinInt64) // before any call's start
	c.ready, _ = s.(env.ReadySession)
	c.in = bufio.NewReaderSize(c, readBuffer)
	e.mu.Lock()
	c.finishing = e.closed // Endpoint.Close has missed this session
	e.conns = append(e.conns, c)
	e.mu.Unlock()
	e.tasks.Go("rpc write", c.write)
	e.tasks.Go("rpc watch", c.watch)
	return c
}

// close ends the session. It returns the first cause that it was given.
func (c *conn) close(cause error) error {
	c.mu.Lock()
	if c.err != nil {
		defer c.mu.Unlock()
		return c.err
	}
	c.err = cause
	c.out = nil
	c.noteTakenLocked()
	c.mu.Unlock()
	c.session.Close()
	c.writer.Unpark()
	c.watcher.Unpark()
	c.ended.Set()
	c.e.mu.Lock()
	defer c.e.mu.Unlock()
	c.e.conns = slices.DeleteFunc(c.e.conns, func(other *conn) bool { return other == c })
	return cause
}

// finish ends the session once the queued frames are written.
func (c *conn) finish() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finishing = true
	c.writer.Unpark()
}

// send queues a frame without blocking. On error, no part of the frame is sent. If hold is set, the
// frame may wait for [conn.flush].
func (c *conn) send(h wire.Header, body []byte, hold bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.err != nil:
		return c.err
	case c.finishing:
		return ErrClosed
	case len(c.out) > maxBacklog && h.Kind != wire.FrameCancel: // at most one cancel per call
		return errStalled
	}
	c.appendLocked(h, body, hold)
	return nil
}

// awaitTurn waits until the writer has little queued, or the session has ended. Large replies thus
// cannot overflow the backlog, and small frames overtake them. The caller must unlock c.turn.
func (c *conn) awaitTurn(size int) {
	c.pending.Add(int64(size))
	defer c.pending.Add(-int64(size))
	c.turn.Lock()
	c.mu.Lock()
	if len(c.out) >= chunk {
		c.taken = c.e.env.NewEvent()
	}
	taken := c.taken
	c.mu.Unlock()
	if taken != nil {
		taken.Wait()
	}
}

// noteTakenLocked wakes the reply that waits in awaitTurn, if there is one.
func (c *conn) noteTakenLocked() {
	if c.taken != nil {
		c.taken.Set()
		c.taken = nil
	}
}

// appendLocked queues a frame, and wakes the writer unless the frame is held for a flush.
func (c *conn) appendLocked(h wire.Header, body []byte, hold bool) {
	writerWoken := len(c.out) > 0 && !c.held // for an earlier frame
	if !writerWoken {
		c.held = hold && c.ready != nil && !c.busy
		if !c.held {
			c.writer.Unpark()
		}
	}
	c.out = wire.AppendFrame(c.out, h, body)
	c.frames++
}

// signal sends a frame with no body, ignoring errors.
func (c *conn) signal(kind wire.FrameKind, call uint64) {
	_ = c.send(wire.Header{Kind: kind, Call: call}, nil, false)
}

// flush writes the held frames in the calling task, or wakes the writer if that could block. On a
// quiet node, waking a task also wakes a thread, which costs more than the write.
func (c *conn) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.held {
		return
	}
	c.held = false
	if c.writing == env.Forever && c.ready.Ready(len(c.out)) {
		c.writeLocked()
	}
	if len(c.out) > 0 || c.finishing || c.err != nil {
		c.writer.Unpark()
	}
}

// write is the writer task.
func (c *conn) write() {
	for {
		c.mu.Lock()
		flushing := c.writing != env.Forever // flush wakes the writer if it leaves any work
		finished := c.finishing && !flushing
		over := c.err != nil || finished
		idle := flushing || len(c.out) == 0
		if !idle {
			c.writeLocked()
		}
		c.mu.Unlock()
		if over {
			c.close(ErrClosed)
			return
		}
		if idle {
			c.writer.Park()
			c.e.env.Yield() // let runnable tasks add their frames to this write
		}
	}
}

// writeLocked writes the queued frames, and closes the session if that fails. It releases c.mu
// during each write.
func (c *conn) writeLocked() {
	batch := c.out
	c.out, c.spare = c.spare, nil
	c.held = false
	c.busy = c.frames > 1
	c.frames = 0
	c.noteTakenLocked()

	// Each chunk has its own timeout, so that a slow link is not taken for a stalled one.
	for part := range slices.Chunk(batch, chunk) {
		c.writing = c.e.env.Now()
		c.checkByLocked(c.writing.Add(ioTimeout))
		c.mu.Unlock()
		_, err := c.session.Write(part)
		if err != nil {
			c.close(err)
		}
		c.mu.Lock()
		if err != nil {
			break
		}
	}
	c.spare = reusable(batch)
	c.writing = env.Forever
}

// reusable returns b emptied, unless it is too large to keep.
func reusable(b []byte) []byte {
	if cap(b) > maxReused {
		return nil
	}
	return b[:0]
}

// Read fills the read buffer and records that the peer is alive. It first sends the replies to the
// requests that were in the buffer.
func (c *conn) Read(p []byte) (int, error) {
	if !c.dialled {
		c.flush()
	}
	n, err := c.session.Read(p)
	now := c.e.env.Now()
	c.noteInflow(n, now)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastRead = now
	c.pinged = env.Forever // any byte shows that the peer is alive
	return n, err
}

// read returns the next frame. The body is valid until the next read, unless it is passed to
// [keep]. On error the session is closed.
func (c *conn) read() (h wire.Header, body []byte, err error) {
	if _, err := io.ReadFull(c.in, c.header[:]); err != nil {
		return h, nil, c.close(err)
	}
	h, size, err := wire.ParseHeader(&c.header)
	if err == nil {
		body, err = c.readBody(h, size)
	}
	if err != nil {
		return h, nil, c.close(err)
	}
	if h.Kind == wire.FramePong {
		c.notePong(h)
	}
	return h, body, nil
}

// readBody returns a small body in place, in the read buffer. A larger one gets its own allocation,
// and is timed.
func (c *conn) readBody(h wire.Header, size int) ([]byte, error) {
	if size <= readBuffer {
		c.inflow.took = 0
		body, err := c.in.Peek(size)
		if err == nil {
			_, err = c.in.Discard(size)
		}
		return body, err
	}
	body := make([]byte, size)
	c.inflow.large = size >= transferBytes
	c.receiving.Store(h.Call)
	began := c.e.env.Now()
	if c.inflow.large {
		c.noteTransfer(began)
	}
	_, err := io.ReadFull(c.in, body)
	c.inflow.large = false
	c.inflow.took = c.e.env.Now().Sub(began)
	return body, err
}

// keep returns a frame body that does not alias the read buffer.
func keep(body []byte) []byte {
	if len(body) > readBuffer {
		return body
	}
	return bytes.Clone(body)
}

// expect records since when calls have been waiting for replies, or env.Forever if none are.
func (c *conn) expect(since env.Instant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expecting = since
	c.checkByLocked(since.Add(busyPing))
}

// checkByLocked makes sure that the watcher runs no later than at.
func (c *conn) checkByLocked(at env.Instant) {
	if at < c.nextCheck {
		c.nextCheck = at
		c.watcher.Unpark()
	}
}

// watch is the watcher task.
func (c *conn) watch() {
	for {
		next, err := c.check(c.e.env.Now())
		if err != nil {
			c.close(err)
			return
		}
		c.watcher.ParkUntil(next)
	}
}

// check sends a ping if one is due. It returns the time of the next check, or a reason to close.
func (c *conn) check(now env.Instant) (env.Instant, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	silentAt := min(c.lastRead.Add(idleLimit), c.pinged.Add(c.timeout))
	stalledAt := max(c.writing, c.lastPong).Add(ioTimeout)
	switch {
	case c.err != nil:
		return 0, c.err
	case now >= silentAt:
		return 0, errSilent
	case now >= stalledAt:
		return 0, errStalled
	}
	next := min(silentAt, stalledAt)
	if c.dialled {
		next = min(next, c.pingLocked(now))
	}
	// Keep an earlier scheduled check, or every call would wake the watcher again.
	if c.nextCheck <= now || next < c.nextCheck {
		c.nextCheck = next
	}
	return c.nextCheck, nil
}

// pingLocked sends a ping if one is due, and returns when to check again.
func (c *conn) pingLocked(now env.Instant) env.Instant {
	idleDue := c.lastRead.Add(idlePing)
	busyDue := max(c.lastRead, c.expecting).Add(busyPing) // Forever if no call is waiting
	due := min(idleDue, busyDue)
	if now < due {
		return due
	}
	if c.pinged == env.Forever {
		c.pinged = now
		c.appendLocked(wire.Header{Kind: wire.FramePing}, nil, false)
	}
	return now.Add(busyPing)
}
