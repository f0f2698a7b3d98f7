package waitqueue

import (
	"sync"

	"narad/env"
	"narad/internal/fifo"
)

// Source is the topic whose messages a queue waits for.
type Source interface {
	// ServeQueue pops and serves entries while messages are available. Only the pump calls it.
	ServeQueue()
	// Available returns how many messages consumers could lease at this moment. It may read files.
	Available() int
	// Observe receives token and hold events. It is called with the queue's lock held.
	Observe(Event)
}

// Pump is the single task that serves all topics' queues (PUMP-02).
type Pump struct {
	env  *env.Env
	loop *env.Loop
	// lastHold is the ID of the newest hold. Only the pump's task uses it.
	lastHold HoldID

	mu    sync.Mutex         // guards dirty and Queue.marked
	dirty fifo.Queue[*Queue] // queues to serve, without duplicates
}

// NewPump returns a pump that has not started.
func NewPump(e *env.Env) *Pump { return &Pump{env: e, loop: e.NewLoop()} }

// Start starts the task.
func (p *Pump) Start() { p.loop.Start("pump", p.round) }

// Stop ends the task and waits for it.
func (p *Pump) Stop() { p.loop.Stop() }

// Backlog returns the number of queues waiting for the pump.
func (p *Pump) Backlog() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.dirty.Len()
}

// round serves one queue, and returns when the loop should call it again.
func (p *Pump) round() env.Instant {
	q := p.next()
	if q == nil {
		return env.Forever
	}
	q.source.ServeQueue()
	return env.Again
}

// next takes a queue to serve. It clears the mark first, so that a later change sets it again.
func (p *Pump) next() *Queue {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dirty.Len() == 0 {
		return nil
	}
	q := p.dirty.Pop()
	q.marked = false
	return q
}

// Init sets the queue's pump and message source.
func (q *Queue) Init(p *Pump, s Source) { q.pump, q.source = p, s }

// Notify schedules a pass if the queue may have entries. Otherwise it costs one atomic load
// (PUMP-08, PUMP-09).
func (q *Queue) Notify() {
	if q.Present() {
		q.Mark()
	}
}

// Mark schedules a pass over the queue unconditionally.
func (q *Queue) Mark() {
	p := q.pump
	p.mu.Lock()
	newlyMarked := !q.marked
	if newlyMarked {
		q.marked = true
		p.dirty.Push(q)
	}
	p.mu.Unlock()
	if newlyMarked {
		p.loop.Wake()
	}
}
