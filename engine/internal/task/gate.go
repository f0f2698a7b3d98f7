package task

import (
	"sync/atomic"

	"narad/env"
)

// Gate admits calls until it is closed, and lets shutdown wait for those in progress. Each call
// costs two atomic additions.
type Gate struct {
	// number of calls inside, including those being rejected, plus gateClosed once closed
	state atomic.Int64
	empty *env.Event
}

// gateClosed is the bit of Gate.state that close sets. No number of calls can reach it.
const gateClosed = 1 << 62

func (g *Gate) Init(e *env.Env) { g.empty = e.NewEvent() }

// Enter reports whether a call is admitted. If so, the caller must call leave.
func (g *Gate) Enter() bool {
	if g.state.Add(1) >= gateClosed {
		g.Leave()
		return false
	}
	return true
}

func (g *Gate) Leave() {
	if g.state.Add(-1) == gateClosed {
		g.empty.Set()
	}
}

// Close rejects further calls. It returns false if the gate was already closed.
func (g *Gate) Close() bool {
	before := g.state.Or(gateClosed)
	if before == 0 {
		g.empty.Set()
	}
	return before < gateClosed
}

// Wait blocks until the gate is closed and all calls have left.
func (g *Gate) Wait() { g.empty.Wait() }

func (g *Gate) IsClosed() bool { return g.state.Load() >= gateClosed }

// Calls returns the number of calls that have entered and not left.
func (g *Gate) Calls() int64 { return g.state.Load() &^ gateClosed }
