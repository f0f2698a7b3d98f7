package plainhttp

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxPolls is how often a round looks for more requests before it commits. A consumer needs two
	// requests per message and a producer one, so with a single poll the producers would outrun the
	// consumers until the backlog limits them.
	maxPolls = 5
	// The watchdog steps in if the loop has neither polled nor served minServed connections within
	// watchdogInterval. A handler that blocks thus delays others by one to two intervals.
	watchdogInterval = 2 * time.Millisecond
	minServed        = 16
)

// runner serves a queue of connections on one goroutine. If that goroutine has to wait, it keeps
// its connection, and another takes over the runner.
type runner struct {
	loop *loop // nil if the runner ends with its queue

	mu      sync.Mutex // guards the fields below
	turn    uint64     // identifies the goroutine in charge
	queue   []*conn
	next    int   // index in queue
	current *conn // the connection being served, if any
}

// loop is a runner that refills its queue by polling; see the package documentation.
type loop struct {
	runner
	commit func([]Deferred)
	poller poller
	events []event // belongs to the goroutine that polls

	// These are guarded by runner.mu.
	deferred []*conn // waiting for the round's commit
	polls    int     // in this round
	polling  bool
	watchdog *time.Timer
	watched  bool // the watchdog is set
	progress int  // since its last check, in connections served

	slowCommit atomic.Bool // the last commit took longer than watchdogInterval

	socketsMu sync.Mutex // guards the fields below
	sockets   map[int]*socket
	stopping  bool // the loop ends with its last socket
}

func newLoop(p poller, commit func([]Deferred)) *loop {
	l := &loop{commit: commit, poller: p, sockets: map[int]*socket{}}
	l.loop = l
	l.watchdog = time.AfterFunc(time.Hour, l.check)
	l.watchdog.Stop()
	go l.run(0)
	return l
}

// run works until the runner ends or another goroutine takes over. Each step releases r.mu while it
// works.
func (r *runner) run(turn uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.turn == turn {
		switch l := r.loop; {
		case r.next < len(r.queue):
			r.serveNextLocked()
		case l == nil:
			return
		case len(l.deferred) > 0 && l.polls >= maxPolls:
			l.commitLocked()
		case len(l.deferred) == 0 && l.isDone():
			l.polling = true // for good, which stops the watchdog
			l.poller.close()
			return
		default:
			l.pollLocked()
		}
	}
}

func (r *runner) serveNextLocked() {
	c, turn := r.queue[r.next], r.turn
	r.queue[r.next], r.current = nil, c
	if r.next++; r.next == len(r.queue) {
		r.queue, r.next = r.queue[:0], 0
	}
	r.mu.Unlock()
	deferred := c.serve(r)
	r.mu.Lock()
	if r.turn != turn {
		if deferred {
			go r.loop.commitAside([]*conn{c})
		}
		return
	}
	r.current = nil
	if l := r.loop; l != nil {
		if l.progress++; deferred {
			l.deferred = append(l.deferred, c)
		}
	}
}

// pollLocked queues the connections that have input. It waits for one only between rounds.
func (l *loop) pollLocked() {
	between := len(l.deferred) == 0
	l.polling = true
	l.mu.Unlock()
	l.events = l.poller.wait(l.events[:0], between)
	for _, e := range l.events {
		l.socketsMu.Lock()
		s := l.sockets[e.id]
		l.socketsMu.Unlock()
		if s == nil {
			continue
		}
		if c := s.notify(e); c != nil {
			l.queue = append(l.queue, c) // nobody else uses the queue during a poll
		}
	}
	l.mu.Lock()
	l.polling, l.progress = false, minServed
	switch {
	case between:
		l.polls = 1
	case len(l.queue) > 0:
		l.polls++
	default:
		l.polls = maxPolls
	}
	if len(l.queue)+len(l.deferred) > 0 && !l.watched {
		l.watched, l.progress = true, 0
		l.watchdog.Reset(watchdogInterval)
	}
}

// commitLocked ends the round. A fast commit runs on the loop: the requests that arrive meanwhile
// make a larger next round, and no other thread has to be woken.
func (l *loop) commitLocked() {
	round, turn := l.deferred, l.turn
	l.deferred, l.progress = make([]*conn, 0, len(round)), minServed
	if l.slowCommit.Load() {
		go l.commitAside(round)
		return
	}
	l.mu.Unlock()
	l.commitRound(round)
	l.mu.Lock()
	if l.turn != turn {
		go respond(round)
		return
	}
	l.queue = append(l.queue, round...)
}

func (l *loop) commitRound(round []*conn) {
	work := make([]Deferred, len(round))
	for i, c := range round {
		work[i] = c.deferred
	}
	began := time.Now()
	l.commit(work)
	l.slowCommit.Store(time.Since(began) > watchdogInterval)
}

// commitAside commits a round and responds to it outside the loop.
func (l *loop) commitAside(round []*conn) {
	l.commitRound(round)
	respond(round)
}

// respond finishes committed requests with a runner of their own, so that a client that does not
// read its response cannot hold up the rest.
func respond(round []*conn) { (&runner{queue: round}).run(0) }

// detach lets another goroutine take over from the one that is serving c, which is about to wait.
func (r *runner) detach(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == c {
		r.replaceLocked()
	}
}

func (r *runner) replaceLocked() {
	r.turn++
	r.current = nil
	go r.run(r.turn)
}

// check is the watchdog. It replaces a goroutine that is slow without having said so. The rest of
// the queue may be just as slow, so each of those connections gets a goroutine of its own.
func (l *loop) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.progress >= minServed:
	case l.polling:
		l.watched = false
		return
	default:
		if l.current == nil { // it is committing
			l.slowCommit.Store(true)
		}
		for _, c := range l.queue[l.next:] {
			go c.serve(nil)
		}
		l.queue, l.next = nil, 0
		l.replaceLocked()
	}
	l.progress = 0
	l.watchdog.Reset(watchdogInterval)
}

// add turns c into a socket. If it cannot, because there is no spare descriptor or the loop is
// stopping, it returns c.
func (l *loop) add(c net.Conn) net.Conn {
	s := &socket{loop: l, local: c.LocalAddr(), remote: c.RemoteAddr(), out: direction{ready: true}}
	l.socketsMu.Lock() // holds back the first event
	defer l.socketsMu.Unlock()
	if l.stopping {
		return c
	}
	var err error
	if s.id, s.fd, err = l.poller.add(c); err != nil {
		return c
	}
	l.sockets[s.id] = s
	return s
}

// remove closes a socket's descriptor.
func (l *loop) remove(s *socket) {
	l.socketsMu.Lock()
	defer l.socketsMu.Unlock()
	delete(l.sockets, s.id)
	s.fd.close()
	if l.stopping && len(l.sockets) == 0 {
		l.poller.interrupt()
	}
}

// stop makes the loop end once its sockets are closed. It is idempotent.
func (l *loop) stop() {
	l.socketsMu.Lock()
	defer l.socketsMu.Unlock()
	if !l.stopping && len(l.sockets) == 0 {
		l.poller.interrupt()
	}
	l.stopping = true
}

func (l *loop) isDone() bool {
	l.socketsMu.Lock()
	defer l.socketsMu.Unlock()
	return l.stopping && len(l.sockets) == 0
}
