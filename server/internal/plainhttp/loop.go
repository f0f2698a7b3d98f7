package plainhttp

import (
	"net"
	"sync"
	"time"
)

const (
	// maxPolls is how often a round looks for more requests before it commits.
	maxPolls = 5
	// The watchdog steps in if the loop has neither polled nor served minServed connections within
	// watchdogInterval. A handler that blocks thus delays others by one to two intervals.
	watchdogInterval = 4 * time.Millisecond
	minServed        = 32
)

// runner serves a queue of connections on one goroutine. If that goroutine has to wait, it keeps
// its connection, and another takes over the runner.
//
// A loop's own runner refills its queue by polling. The others are flushers, which refill theirs
// by committing the loop's deferred requests, and end when there are none.
type runner struct {
	loop *loop

	mu      sync.Mutex // guards the fields below
	turn    uint64     // identifies the goroutine in charge
	queue   []*conn
	next    int   // index in queue
	current *conn // the connection being served, if any
}

// loop is an event loop; see the package documentation.
type loop struct {
	runner
	commit  func([]Deferred)
	poller  poller
	workers *workers
	events  []event // belongs to the goroutine that polls

	// These are guarded by runner.mu.
	deferred  []*conn // waiting for the round's commit
	polls     int     // in this round
	polling   bool
	placement placement
	flushers  int
	watchdog  *time.Timer
	watched   bool // the watchdog is set
	progress  int  // since its last check, in connections served
	taken     bool // since its last check, a round has begun its commit

	socketsMu sync.Mutex // guards the fields below
	sockets   map[int]*socket
	stopping  bool // the loop ends with its last socket
}

func newLoop(p poller, commit func([]Deferred)) *loop {
	l := &loop{commit: commit, poller: p, workers: newWorkers(), sockets: map[int]*socket{}}
	l.loop = l
	l.watchdog = time.AfterFunc(time.Hour, l.check)
	l.watchdog.Stop()
	go l.run(0)
	return l
}

func (r *runner) isFlusher() bool { return r != &r.loop.runner }

// run works until the runner ends or another goroutine takes over. Each step releases r.mu while it
// works.
func (r *runner) run(turn uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for l := r.loop; r.turn == turn; {
		switch {
		case r.next < len(r.queue):
			r.serveNextLocked()
		case r.isFlusher():
			r.mu.Unlock()
			round := l.commitNext()
			r.mu.Lock()
			if r.queue = round; round == nil {
				return
			}
		case len(l.deferred) == 0 || l.flushers > 0 && l.placement.aside(len(l.deferred)):
			if l.isDone() { // the flushers take what is still deferred
				l.polling = true // for good, which stops the watchdog
				l.poller.close()
				l.workers.stop()
				return
			}
			l.pollLocked(true)
		case l.polls < maxPolls:
			l.pollLocked(false)
		case l.placement.aside(len(l.deferred)):
			l.startFlusherLocked(nil)
		default:
			l.commitLocked()
		}
	}
}

func (r *runner) serveNextLocked() {
	c, turn := r.queue[r.next], r.turn
	r.queue[r.next], r.current = nil, c
	if r.next++; r.next == len(r.queue) {
		r.queue, r.next = r.queue[:0], 0
	}
	committed := c.deferred != nil
	r.mu.Unlock()
	deferred := c.serve(r)
	r.mu.Lock()
	l := r.loop
	if deferred { // so r is not a flusher
		l.deferred = append(l.deferred, c)
	}
	if r.turn != turn {
		if deferred { // the loop may be waiting for input
			l.startFlusherLocked(nil)
		}
		return
	}
	r.current = nil
	if !r.isFlusher() {
		if l.progress++; !deferred && !committed {
			l.placement.served()
		}
	}
}

// pollLocked queues the connections that have input. If block is set it waits for one, and starts a
// new round.
func (l *loop) pollLocked(block bool) {
	l.polling = true
	l.mu.Unlock()
	l.events = l.poller.wait(l.events[:0], block)
	others := false
	for _, e := range l.events {
		l.socketsMu.Lock()
		s := l.sockets[e.id]
		l.socketsMu.Unlock()
		if s == nil {
			continue
		}
		c, woke := s.notify(e)
		if c != nil {
			l.queue = append(l.queue, c) // nobody else uses the queue during a poll
		}
		others = others || woke
	}
	l.mu.Lock()
	if others { // such as net/http's requests, which depend on the polls just as much
		l.placement.served()
	}
	l.polling, l.progress = false, minServed
	switch {
	case block:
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

// commitLocked commits the round on the loop.
func (l *loop) commitLocked() {
	round, turn := l.takeRoundLocked(), l.turn
	l.progress = minServed
	l.mu.Unlock()
	l.commitRound(round)
	l.mu.Lock()
	if l.turn != turn {
		l.startFlusherLocked(round)
		return
	}
	l.queue = append(l.queue, round...)
}

func (l *loop) takeRoundLocked() []*conn {
	round := l.deferred
	l.deferred, l.taken = make([]*conn, 0, len(round)), true
	l.placement.begin(len(round))
	return round
}

func (l *loop) commitRound(round []*conn) {
	work := make([]Deferred, len(round))
	for i, c := range round {
		work[i] = c.deferred
	}
	began := time.Now()
	l.commit(work)
	l.placement.slow.Store(time.Since(began) > slowCommit)
}

// startFlusherLocked starts a flusher, which first responds to the given requests.
func (l *loop) startFlusherLocked(committed []*conn) {
	l.flushers++
	r := &runner{loop: l, queue: committed}
	l.workers.start(func() { r.run(0) })
}

// commitNext commits a round for a flusher and returns it. If it returns nil the flusher must
// end.
func (l *loop) commitNext() []*conn {
	l.mu.Lock()
	if len(l.deferred) == 0 {
		l.flushers--
		l.mu.Unlock()
		return nil
	}
	round := l.takeRoundLocked()
	l.mu.Unlock()
	l.commitRound(round)
	return round
}

// detach lets another goroutine take over from the one that is serving c, which is about to wait.
func (r *runner) detach(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == c {
		r.replaceLocked()
	}
}

// record applies one of placement's methods.
func (l *loop) record(note func(*placement)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	note(&l.placement)
}

func (r *runner) replaceLocked() {
	r.turn++
	r.current = nil
	turn := r.turn
	r.loop.workers.start(func() { r.run(turn) })
}

// check is the watchdog. It replaces a goroutine that is slow without having said so. The rest of
// the queue may be just as slow, so each of those connections gets a goroutine of its own.
//
// It also adds a flusher if the others are stuck, so that Options.Commit gets to refuse requests
// while the disk hangs.
func (l *loop) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.flushers > 0 && len(l.deferred) > 0 && !l.taken {
		l.startFlusherLocked(nil)
	}
	switch {
	case l.progress >= minServed, l.polling && len(l.deferred) > 0:
	case l.polling:
		l.watched = false
		return
	default:
		if l.current == nil { // it is committing
			l.placement.slow.Store(true)
		}
		for _, c := range l.queue[l.next:] {
			go c.serve(nil)
		}
		l.queue, l.next = nil, 0
		l.replaceLocked()
	}
	l.progress, l.taken = 0, false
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
