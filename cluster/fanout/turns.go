package fanout

import (
	"slices"
	"sync"
	"time"

	"narad/env"
)

const (
	maxTurns = 4
	// A turn expires after turnLength, because its worker is waiting for an unresponsive child.
	turnLength = 100 * time.Millisecond
)

// turns limits how many of a node's workers copy concurrently. Otherwise hundreds of them would
// queue ahead of producers for the CPU and the disk.
type turns struct {
	env  *env.Env
	line *env.Mutex  // held by the first waiting worker
	room *env.Waiter // wakes that worker

	mu     sync.Mutex // guards active
	active []*turn    // oldest first
}

// turn is one worker's permission to copy. It lasts until it is ended or expires.
type turn struct {
	of    *turns
	until env.Instant
}

func newTurns(e *env.Env) *turns { return &turns{env: e, line: e.NewMutex(), room: e.NewWaiter()} }

// take waits for a turn.
func (t *turns) take() *turn {
	t.line.Lock()
	defer t.line.Unlock()
	for {
		mine, next := t.try()
		if mine != nil {
			return mine
		}
		t.room.ParkUntil(next)
	}
}

// try returns a turn, or else the time at which the oldest one expires.
func (t *turns) try() (*turn, env.Instant) {
	now := t.env.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active = slices.DeleteFunc(t.active, func(a *turn) bool { return a.until <= now })
	if len(t.active) == maxTurns {
		return nil, t.active[0].until
	}
	mine := &turn{t, now.Add(turnLength)}
	t.active = append(t.active, mine)
	return mine, 0
}

// end releases the turn. It is idempotent.
func (u *turn) end() {
	t := u.of
	t.mu.Lock()
	t.active = slices.DeleteFunc(t.active, func(a *turn) bool { return a == u })
	t.mu.Unlock()
	t.room.Unpark()
}
