package fanout

import (
	"slices"
	"sync"
	"time"

	"narad/env"
)

const (
	turnsMost = 4
	// A longer turn no longer counts: its worker waits for a child that does not answer.
	turnLength = 100 * time.Millisecond
)

// turns bounds the workers of a node that copy at the same time. Without a bound, hundreds of them
// would stand before a producer in the queues of the processor and the disk.
type turns struct {
	env  *env.Env
	line *env.Mutex  // held by the first worker that waits
	room *env.Waiter // wakes that worker

	mu     sync.Mutex // guards active
	active []*turn    // oldest first
}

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

// try returns a turn, or the time when the oldest one runs out.
func (t *turns) try() (*turn, env.Instant) {
	now := t.env.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active = slices.DeleteFunc(t.active, func(a *turn) bool { return a.until <= now })
	if len(t.active) == turnsMost {
		return nil, t.active[0].until
	}
	mine := &turn{t, now.Add(turnLength)}
	t.active = append(t.active, mine)
	return mine, 0
}

// end may be called twice.
func (u *turn) end() {
	t := u.of
	t.mu.Lock()
	t.active = slices.DeleteFunc(t.active, func(a *turn) bool { return a == u })
	t.mu.Unlock()
	t.room.Unpark()
}
