package move

import (
	"sync"
	"time"

	"narad/cluster"
	"narad/cluster/transport/wire"
	"narad/env"
	"narad/internal/pace"
)

// throttle is a rate limit shared by all copies from and to a node.
type throttle struct {
	rate int64 // bytes per second

	mu    sync.Mutex // guards pacer
	pacer pace.Pacer
}

// turn books the time that a chunk takes at the throttle's rate, and returns when it may start.
func (t *throttle) turn(now env.Instant, bytes int64) env.Instant {
	t.mu.Lock()
	defer t.mu.Unlock()
	start := now.Add(t.pacer.Debt(now))
	t.pacer.Charge(now, time.Duration(bytes*int64(time.Second)/t.rate))
	return start
}

// chunk returns a chunk size small enough that no move waits more than a second for its turn.
func (t *throttle) chunk() int64 {
	return min(max(t.rate/cluster.MaxMoves, 1), wire.MaxChunk)
}
