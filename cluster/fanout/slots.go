package fanout

import (
	"slices"
	"sync"
	"time"

	"narad/env"
)

const (
	maxCopySlots = 4
	// A slot expires after slotLength, because its worker is waiting for an unresponsive child.
	slotLength = 100 * time.Millisecond
)

// copySlots limits how many of a node's workers copy concurrently. Otherwise hundreds of them would
// queue ahead of producers for the CPU and the disk.
type copySlots struct {
	env  *env.Env
	line *env.Mutex  // held by the first waiting worker
	room *env.Waiter // wakes that worker

	mu     sync.Mutex  // guards active
	active []*copySlot // oldest first
}

// copySlot is one worker's permission to copy. It lasts until it is ended or expires.
type copySlot struct {
	of    *copySlots
	until env.Instant
}

func newCopySlots(e *env.Env) *copySlots {
	return &copySlots{env: e, line: e.NewMutex(), room: e.NewWaiter()}
}

// take waits for a slot.
func (t *copySlots) take() *copySlot {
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

// try returns a slot, or else the time at which the oldest one expires.
func (t *copySlots) try() (*copySlot, env.Instant) {
	now := t.env.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active = slices.DeleteFunc(t.active, func(a *copySlot) bool { return a.until <= now })
	if len(t.active) == maxCopySlots {
		return nil, t.active[0].until
	}
	mine := &copySlot{t, now.Add(slotLength)}
	t.active = append(t.active, mine)
	return mine, 0
}

// end releases the slot. It is idempotent.
func (u *copySlot) end() {
	t := u.of
	t.mu.Lock()
	t.active = slices.DeleteFunc(t.active, func(a *copySlot) bool { return a == u })
	t.mu.Unlock()
	t.room.Unpark()
}
