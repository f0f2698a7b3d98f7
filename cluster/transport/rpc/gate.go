package rpc

import (
	"math"
	"sync"

	"narad/cluster/transport/wire"
	"narad/env"
)

// Class determines where a handler runs. Each class has its own concurrency limit, so a probe never
// waits for commit syncs.
type Class uint8

// Handler classes. All but Inline run in their own task.
const (
	Inline    Class = iota // on the session's reader; for in-memory work only
	Messaging              // short work for consumers
	Commits                // writes and syncs
	Transfers              // partition copies
	Unbounded              // long polls, and handlers that call other nodes
	classes
)

const (
	minSlots      = 64
	transferSlots = 8
	// maxWaiting limits the bytes of requests queued at one gate.
	maxWaiting  = 256 << 20
	requestCost = 1 << 10 // per-request overhead, in addition to its body
)

var (
	errDraining = wire.Errorf(wire.NotRun, "the peer is stopping")
	errBusy     = wire.Errorf(wire.NotRun, "too many requests are queued at the peer")
	errExpired  = wire.Errorf(wire.NotRun, "the request waited too long at the peer")
)

// slots returns the class's concurrency limit, given [Options.Slots].
func (c Class) slots(configured int) int {
	switch c {
	case Transfers:
		return transferSlots
	case Unbounded:
		return math.MaxInt
	}
	return max(configured, minSlots)
}

// gate limits one class's concurrent handlers. Further requests queue in order within a topic,
// and topics take turns, so that one tenant's reads do not delay other tenants' reads.
type gate struct {
	slots int

	mu      sync.Mutex // guards the fields below
	running int
	waiting map[string][]*Request // by [wire.TopicOf]
	turns   []string              // the keys of waiting, least recently served first
	cost    int                   // of waiting
	drained *env.Event            // if set, the gate admits no requests
}

// Drain rejects new requests of a class other than [Inline]; their callers get [ErrNotSent]. It
// reports whether the in-flight requests finished by until.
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

// enter starts a task for r if a slot is free, and otherwise queues or refuses it. It never blocks,
// because it runs on the session's reader.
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
		topic := wire.TopicOf(r.op, r.body)
		g.waiting[topic] = append(g.waiting[topic], r)
		if len(g.waiting[topic]) == 1 {
			g.turns = append(g.turns, topic)
		}
		g.cost += requestCost + len(r.body)
	}
	g.mu.Unlock()
	if refusal != nil {
		r.reply(nil, refusal)
	}
}

// work serves r and then any queued requests.
func (g *gate) work(r *Request) {
	for ; r != nil; r = g.next() {
		if r.Cancelled() || r.from.e.env.Now() >= r.Deadline {
			r.reply(nil, errExpired)
		} else {
			r.serve()
		}
	}
}

// next returns the next queued request, or frees the slot.
func (g *gate) next() *Request {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) == 0 {
		g.running--
		if g.running == 0 && g.drained != nil {
			g.drained.Set()
		}
		return nil
	}

	topic := g.turns[0]
	g.turns = g.turns[1:]
	queue := g.waiting[topic]
	r := queue[0]
	queue[0] = nil // the queue's array must not keep the request alive
	if len(queue) > 1 {
		g.waiting[topic] = queue[1:]
		g.turns = append(g.turns, topic)
	} else {
		delete(g.waiting, topic)
	}
	g.cost -= requestCost + len(r.body)
	return r
}
