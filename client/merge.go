package client

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// laneWidth is the number of requests that a lane of produces has in flight before calls start
	// to wait. The second one keeps the disk busy. Acks wait for no disk, and merge better behind
	// one.
	laneWidth      = 2
	leaseLaneWidth = 1
	// maxHold is the longest that a call waits for the requests ahead of it. It matters only if
	// they are slow or stuck.
	maxHold = 20 * time.Millisecond

	// maxItemBytes is the encoded size above which a message travels alone, so that it delays no
	// other.
	maxItemBytes = 16 << 10
	// A group leaves at once when it reaches either limit.
	maxGroupItems = maxSettle
	maxGroupBytes = 256 << 10
)

// merger lets concurrent calls share requests. It is safe for concurrent use.
//
// It merges attempts, not operations. Each caller has picked its node and set its deadline, gets
// the response that a request of its own would have got, and then decides by itself whether to
// retry. The merger repeats nothing that may have taken effect.
type merger struct {
	transport roundTripper

	mu    sync.Mutex        // also guards the lanes, and the groups as their comments say
	lanes map[laneKey]*lane // those with requests in flight
}

// laneKey is what calls must have in common to share a request, or to wait for one another.
type laneKey struct {
	node *node
	batchKey
}

// lane tracks the requests for one laneKey.
type lane struct {
	key      laneKey
	inFlight int
	lastSent time.Time // when the newest request left
	waiting  *group    // nil unless the lane is full
}

func (l *lane) full() bool {
	if l.key.leases {
		return l.inFlight >= leaseLaneWidth
	}
	return l.inFlight >= laneWidth
}

// stuck reports whether the lane's requests are too old to be worth waiting for.
func (l *lane) stuck(now time.Time) bool {
	return l.waiting == nil && now.Sub(l.lastSent) >= maxHold
}

// group is the calls that share one request.
type group struct {
	// merger.mu guards these. Only callers changes once the group has left lane.waiting.
	items   [][]byte // slices of encoded or of its earlier arrays; nil if the caller has withdrawn
	encoded *buffer
	callers int                // those who still wait for the result
	hold    *time.Timer        // enforces maxHold
	cancel  context.CancelFunc // aborts the request

	// These may be read once done is closed.
	done      chan struct{}
	responses []response // parallel to items
	refused   bool       // the server refused the request as a whole, and it had no effect
	err       error
}

// roundTrip is like [exchange], but may send op as part of a batch.
func (m *merger) roundTrip(ctx context.Context, n *node, op *call) (response, error) {
	if op.item == nil || ctx.Err() != nil {
		return exchange(ctx, m.transport, n, op)
	}
	key := laneKey{n, op.item.key()}

	// The first pass spares a lone call the encoding, which is too slow to do under the lock.
	l, g, i := m.enter(key, nil)
	if l == nil {
		buf := newBuffer()
		buf.bytes = op.item.appendTo(buf.bytes)
		l, g, i = m.enter(key, buf.bytes)
		buf.free()
	}
	if g == nil {
		defer m.leave(l)
		return exchange(ctx, m.transport, n, op)
	}

	if err := m.await(ctx, l, g, i); err != nil {
		return response{}, err
	}
	if g.refused {
		// The reason may be another caller's message, or the size of the batch.
		return exchange(ctx, m.transport, n, op)
	}
	return g.responses[i], nil
}

// enter admits a call to its lane. If the lane has room, g is nil, and the caller must send its own
// request and then call leave. Otherwise a copy of the encoded item becomes g.items[i], or if it is
// nil, enter does nothing and returns no lane.
func (m *merger) enter(key laneKey, encoded []byte) (l *lane, g *group, i int) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	l = m.lanes[key]
	if l == nil || l.stuck(now) {
		l = &lane{key: key}
		m.lanes[key] = l
	}
	if !l.full() {
		l.inFlight++
		l.lastSent = now
		return l, nil, 0
	}
	if encoded == nil {
		return nil, nil, 0
	}

	if l.waiting == nil {
		l.waiting = m.newGroup(l)
	}
	g = l.waiting
	begin := len(g.encoded.bytes)
	g.encoded.bytes = append(g.encoded.bytes, encoded...)
	g.items = append(g.items, g.encoded.bytes[begin:])
	g.callers++
	if len(g.items) >= maxGroupItems || len(g.encoded.bytes) >= maxGroupBytes {
		m.dispatchLocked(l)
	}
	return l, g, len(g.items) - 1
}

func (m *merger) newGroup(l *lane) *group {
	g := &group{encoded: newBuffer(), done: make(chan struct{})}
	g.hold = time.AfterFunc(maxHold, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if l.waiting == g {
			m.dispatchLocked(l)
			m.retireLocked(l) // later calls should not wait for the same requests
		}
	})
	return g
}

// leave ends one of a lane's requests, and sends the calls that have been waiting.
func (m *merger) leave(l *lane) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l.inFlight--
	if l.waiting != nil {
		m.dispatchLocked(l)
	}
	if l.inFlight == 0 {
		m.retireLocked(l)
	}
}

// retireLocked makes later calls start a new lane. No group may be waiting in l.
func (m *merger) retireLocked(l *lane) {
	if m.lanes[l.key] == l {
		delete(m.lanes, l.key)
	}
}

// dispatchLocked sends the lane's waiting group. The request belongs to no single caller, and lasts
// until the last of them gives up.
func (m *merger) dispatchLocked(l *lane) {
	g := l.waiting
	l.waiting = nil
	l.inFlight++
	l.lastSent = time.Now()
	g.hold.Stop()
	ctx, cancel := context.WithCancel(context.Background())
	g.cancel = cancel
	go func() {
		defer cancel()
		m.send(ctx, l.key, g)
		close(g.done)
		m.leave(l)
	}()
}

// send makes a group's request and records the result.
func (m *merger) send(ctx context.Context, key laneKey, g *group) {
	withdrawn := func(item []byte) bool { return item == nil }
	items := slices.DeleteFunc(slices.Clone(g.items), withdrawn)
	body := newBuffer()
	defer body.free()
	op := key.call(body, items)
	g.encoded.free()
	a, err := exchange(ctx, m.transport, key.node, &op)

	var responses []response
	switch {
	case err != nil:
	case a.ok:
		responses = split(&op, a, len(items))
	case a.asError().NotDone(), a.asError().noRoute():
		g.refused = true
		return
	default:
		for range items {
			own := a
			own.body = slices.Clone(a.body) // it becomes the caller's Error.Body
			responses = append(responses, own)
		}
	}
	if err != nil {
		g.err = err
		return
	}

	g.responses = make([]response, len(g.items))
	for i, item := range g.items {
		if !withdrawn(item) {
			g.responses[i] = responses[0]
			responses = responses[1:]
		}
	}
}

// await waits for the result of the group that holds the caller's item at index i. If ctx ends
// before the group leaves, the item is never sent.
func (m *merger) await(ctx context.Context, l *lane, g *group, i int) error {
	select {
	case <-g.done:
		return g.err
	case <-ctx.Done():
	}
	select {
	case <-g.done: // a known result is worth more than the context's error
		return g.err
	default:
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	g.callers--
	if l.waiting != g {
		if g.callers == 0 {
			g.cancel()
		}
		return ctx.Err()
	}
	g.items[i] = nil
	if g.callers == 0 {
		g.hold.Stop()
		l.waiting = nil
	}
	return unsentError{ctx.Err()}
}
