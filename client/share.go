package client

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"
)

// Concurrent calls share their first attempt. They are gathered before a node or a timeout is
// chosen, so that a batch pays for those once. A call whose shared attempt fails goes on alone, so
// nothing here repeats a request that may have taken effect.

const (
	// A call waits for the newest request of its lane until that is holdStep old, times the number
	// of requests in flight, and at most maxHold. A fast server thus gets one large request at a
	// time, while requests overlap on a slow disk or link, and pass one that is stuck.
	holdStep = 2 * time.Millisecond
	maxHold  = 20 * time.Millisecond

	// maxItemBytes is the size above which a message travels alone, so that it delays no other.
	maxItemBytes = 16 << 10
	// A group leaves at once when it reaches either limit.
	maxGroupItems = maxSettle
	maxGroupBytes = 256 << 10
)

// lanes holds the lanes that have requests in flight.
type lanes struct {
	mu     sync.Mutex // also guards each lane, and the groups as their comments say
	byKey  map[batchKey]*lane
	mixing mixing
}

// lane tracks the requests of the calls that could share one.
type lane struct {
	key batchKey
	// Requests are numbered from 1. One that a later request has overtaken counts as finished.
	sent, finished int
	lastSent       time.Time
	waiting        *group // nil unless a request is in flight
}

// hold returns how much longer calls should wait for the requests in flight.
func (l *lane) hold(now time.Time) time.Duration {
	return min(time.Duration(l.sent-l.finished)*holdStep, maxHold) - now.Sub(l.lastSent)
}

// begin returns the number of a request that leaves now.
func (l *lane) begin(now time.Time) int {
	l.sent++
	l.lastSent = now
	return l.sent
}

// group is the calls that share one request.
type group struct {
	// lanes.mu guards these. Only callers changes once the group has left lane.waiting.
	encoded   *buffer
	ends      []int // of each item in encoded
	withdrawn []int // the items whose callers left before the group did
	callers   int   // those who still wait for the result
	hold      *time.Timer
	node      *node
	cancel    context.CancelFunc // aborts the request

	// These may be read once done is closed.
	done      chan struct{}
	responses []response // for the items that were sent
	err       error
}

// outcome is the result of an attempt.
type outcome struct {
	node *node // nil if nothing was sent
	response
	err error
}

// doShared is like [Client.do] for the call that alone returns, but may make its first attempt as
// item of a batch.
func (c *Client) doShared(ctx context.Context, it item, alone func() call) (response, error) {
	l, g, i := c.join(it)
	if g == nil {
		defer c.finish(l, i)
		return c.do(ctx, alone())
	}
	first := c.await(ctx, l, g, i)
	if first.err == nil {
		return first.response, nil
	}
	op := alone()
	if !isRefusedBatch(first.err) {
		op.first = &first
	}
	return c.do(ctx, op)
}

// isRefusedBatch reports whether the server has refused a batch as a whole, without any effect. The
// reason may be its size or one of its items, so that says nothing about the others.
func isRefusedBatch(err error) bool {
	e := asError(err)
	return e.ofBatch && e.isRefusal()
}

// isRefusal reports whether e is a response that rules out any effect.
func (e *Error) isRefusal() bool { return e.Status != 0 && e.NotDone() }

// join adds an item to its lane's waiting group, as the item with index i. If there is nothing to
// wait for, g is nil, and the caller must send request number i itself and then call finish.
func (c *Client) join(it item) (l *lane, g *group, i int) {
	key, now := it.key(), time.Now()
	c.lanes.mu.Lock()
	defer c.lanes.mu.Unlock()
	l = c.lanes.byKey[key]
	if l == nil {
		l = &lane{key: key, lastSent: now}
		c.lanes.byKey[key] = l
	}
	if l.waiting == nil {
		hold := l.hold(now)
		if hold <= 0 {
			return l, nil, l.begin(now)
		}
		l.waiting = c.newGroup(l, hold)
	}

	g = l.waiting
	g.encoded.bytes = it.appendTo(g.encoded.bytes)
	g.ends = append(g.ends, len(g.encoded.bytes))
	g.callers++
	if len(g.ends) >= maxGroupItems || len(g.encoded.bytes) >= maxGroupBytes {
		c.dispatchLocked(l)
	}
	return l, g, len(g.ends) - 1
}

func (c *Client) newGroup(l *lane, hold time.Duration) *group {
	g := &group{encoded: newBuffer(), done: make(chan struct{})}
	g.hold = time.AfterFunc(hold, func() {
		c.lanes.mu.Lock()
		defer c.lanes.mu.Unlock()
		if l.waiting == g {
			c.dispatchLocked(l)
		}
	})
	return g
}

// finish ends a lane's request. If that was the newest, it sends the calls that have been waiting.
func (c *Client) finish(l *lane, request int) {
	c.lanes.mu.Lock()
	defer c.lanes.mu.Unlock()
	l.finished = max(l.finished, request)
	switch {
	case request != l.sent:
	case l.waiting != nil:
		c.dispatchLocked(l)
	default:
		delete(c.lanes.byKey, l.key)
	}
}

// dispatchLocked sends the lane's waiting group. The request belongs to no single caller, and lasts
// until the last of them gives up.
func (c *Client) dispatchLocked(l *lane) {
	g, request := l.waiting, l.begin(time.Now())
	l.waiting = nil
	g.hold.Stop()
	ctx, cancel := context.WithCancel(context.Background())
	g.node, g.cancel = c.pick(nil), cancel
	go func() {
		defer cancel()
		g.responses, g.err = c.sendBatch(ctx, g.node, l.key, g.items(), len(g.ends)-len(g.withdrawn))
		g.encoded.free()

		// Many of the callers come straight back. Keep the lane busy until they have had a chance
		// to, or the first would leave alone and the rest would wait for it.
		c.lanes.mu.Lock()
		l.lastSent = time.Now()
		c.lanes.mu.Unlock()
		close(g.done)
		runtime.Gosched()
		c.finish(l, request)
	}()
}

// items returns the encoded items that were not withdrawn. It may be called only once.
func (g *group) items() []byte {
	all := g.encoded.bytes
	if len(g.withdrawn) == 0 {
		return all
	}
	kept, begin := all[:0], 0
	for i, end := range g.ends {
		if !slices.Contains(g.withdrawn, i) {
			kept = append(kept, all[begin:end]...)
		}
		begin = end
	}
	return kept
}

// await returns the outcome for a group's item with index i. If ctx ends before the group leaves,
// the item is never sent.
func (c *Client) await(ctx context.Context, l *lane, g *group, i int) outcome {
	select {
	case <-g.done:
		return g.outcome(i)
	case <-ctx.Done():
	}
	select {
	case <-g.done: // a known result is worth more than the context's error
		return g.outcome(i)
	default:
	}

	c.lanes.mu.Lock()
	defer c.lanes.mu.Unlock()
	g.callers--
	if l.waiting != g {
		if g.callers == 0 {
			g.cancel()
		}
		return outcome{node: g.node, err: noResponse(ctx, ctx, ctx.Err())}
	}
	g.withdrawn = append(g.withdrawn, i)
	if g.callers == 0 {
		g.hold.Stop()
		l.waiting = nil
	}
	return outcome{err: noResponse(ctx, ctx, unsentError{ctx.Err()})}
}

// outcome returns the result for the item with index i of a group that is done.
func (g *group) outcome(i int) outcome {
	if g.err != nil {
		return outcome{node: g.node, err: ownCopy(g.err)}
	}
	sent := i
	for _, w := range g.withdrawn {
		if w < i {
			sent--
		}
	}
	return g.responses[sent].outcomeAt(g.node)
}

// ownCopy returns the error of a batch for one of its callers, who may change it.
func ownCopy(err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	own := *e
	own.Body, own.ofBatch = slices.Clone(e.Body), true
	return &own
}
