package engine

import (
	"sync/atomic"

	"narad/env"
)

// This file lets a stop wait for the calls in progress. A call pays two atomic additions.

// callGate admits calls until it is closed.
type callGate struct {
	// calls inside, including calls that are being refused; plus gateClosed once the gate is closed
	state atomic.Int64
	empty *env.Event
}

const gateClosed = 1 << 62

// Init makes an open gate.
func (g *callGate) Init(e *env.Env) { g.empty = e.NewEvent() }

// Enter reports whether a call is admitted. An admitted call ends with Leave.
func (g *callGate) Enter() bool {
	if g.state.Add(1) >= gateClosed {
		g.Leave()
		return false
	}
	return true
}

// Leave ends a call.
func (g *callGate) Leave() {
	if g.state.Add(-1) == gateClosed {
		g.empty.Set()
	}
}

// Close refuses further calls. It reports false if the gate was closed before.
func (g *callGate) Close() bool {
	before := g.state.Or(gateClosed)
	if before == 0 {
		g.empty.Set()
	}
	return before < gateClosed
}

// Wait blocks until the gate is closed and all calls have left.
func (g *callGate) Wait() { g.empty.Wait() }

// IsClosed reports whether Close was called.
func (g *callGate) IsClosed() bool { return g.state.Load() >= gateClosed }
