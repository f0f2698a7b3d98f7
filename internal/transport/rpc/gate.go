package rpc

import (
	"math"
	"sync"

	"narad/env"
	"narad/internal/transport/wire"
)

// Class decides where a handler runs. Each class has a bound of its own, so a probe never waits
// behind the syncs of commits.
type Class uint8

// The classes of handlers. All but Inline run in a task of their own.
const (
	Inline    Class = iota // in the task that reads the session; for work in memory only
	Messaging              // short work for consumers
	Commits                // writes and syncs
	Transfers              // copies of partitions
	Unbounded              // long polls, and handlers that call other nodes
	classes
)

const (
	minSlots      = 64
	transferSlots = 8
	// maxWaiting bounds the memory of the requests that wait at one gate, in bytes.
	maxWaiting  = 256 << 20
	requestCost = 1 << 10 // counted for a request beside its body
)

var (
	errDraining = wire.Errorf(wire.NotRun, "the peer is stopping")
	errBusy     = wire.Errorf(wire.NotRun, "too many requests wait at the peer")
	errExpired  = wire.Errorf(wire.NotRun, "the request waited too long at the peer")
)

func (c Class) slots(configured int) int {
	switch c {
	case Transfers:
		return transferSlots
	case Unbounded:
		return math.MaxInt
	}
	return max(configured, minSlots)
}

// gate bounds the running handlers of one class. Further requests wait in order.
type gate struct {
	slots int

	mu      sync.Mutex // guards the fields below
	running int
	waiting []*Request
	cost    int        // of waiting
	drained *env.Event // not nil: the gate admits no request
}

// Drain refuses new requests of a class other than [Inline]; their callers get [ErrNotSent]. It
// reports whether the requests under way were answered before the clock reached until.
func (e *Endpoint) Drain(class Class, until env.Instant) bool {
	g := &e.gates[class]
	g.mu.Lock()
	if g.drained == nil {
		g.drained = e.env.NewEvent()
	}
	idle := g.running == 0
	g.mu.Unlock()
	return idle || g.drained.WaitUntil(until)
}

func (g *gate) enter(r *Request) {
	var refusal error
	g.mu.Lock()
	switch {
	case g.drained != nil:
		refusal = errDraining
	case g.running < g.slots:
		g.running++
		r.from.e.tasks.Go("rpc handler", func() { g.work(r) })
	case g.cost > maxWaiting:
		refusal = errBusy
	default:
		g.waiting = append(g.waiting, r)
		g.cost += requestCost + len(r.body)
	}
	g.mu.Unlock()
	if refusal != nil {
		r.reply(nil, refusal)
	}
}

// work serves r, and then the requests that wait.
func (g *gate) work(r *Request) {
	for ; r != nil; r = g.next() {
		if r.Cancelled() || r.from.e.env.Now() >= r.Deadline {
			r.reply(nil, errExpired)
		} else {
			r.reply(r.handler.run(r))
		}
	}
}

// next returns the first waiting request, or frees the slot.
func (g *gate) next() *Request {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) == 0 {
		if g.running--; g.running == 0 && g.drained != nil {
			g.drained.Set()
		}
		return nil
	}
	r := g.waiting[0]
	g.waiting[0], g.waiting = nil, g.waiting[1:]
	g.cost -= requestCost + len(r.body)
	return r
}
