// Package gate lets a stop wait for the calls in progress. A call pays two atomic additions.
package gate

import (
	"sync/atomic"

	"narad/env"
)

// Gate admits calls until it is closed.
type Gate struct {
	// calls inside, including calls that are being refused; plus gateClosed once the gate is closed
	state atomic.Int64
	empty *env.Event
}

const gateClosed = 1 << 62

// Init makes an open gate.
func (g *Gate) Init(e *env.Env) { g.empty = e.NewEvent() }

// Enter reports whether a call is admitted. An admitted call ends with Leave.
func (g *Gate) Enter() bool {
	if g.state.Add(1) >= gateClosed {
		g.Leave()
		return false
	}
	return true
}

// Leave ends a call.
func (g *Gate) Leave() {
	if g.state.Add(-1) == gateClosed {
		g.empty.Set()
	}
}

// Close refuses further calls. It reports false if the gate was closed before.
func (g *Gate) Close() bool {
	before := g.state.Or(gateClosed)
	if before == 0 {
		g.empty.Set()
	}
	return before < gateClosed
}

// Wait blocks until the gate is closed and all calls have left.
func (g *Gate) Wait() { g.empty.Wait() }

// IsClosed reports whether Close was called.
func (g *Gate) IsClosed() bool { return g.state.Load() >= gateClosed }
