package env

import (
	"slices"
	"sync"
)

// Semaphore limits how many tasks hold a permit at once, and serves those that wait in order. It is
// safe for concurrent use. Never wait for a permit while holding a sync.Mutex.
type Semaphore struct {
	env *Env

	mu    sync.Mutex // guards the fields below
	limit int
	held  int
	queue []*Event // each is set when its task has been granted a permit
}

// NewSemaphore returns a semaphore with limit permits.
func (e *Env) NewSemaphore(limit int) *Semaphore { return &Semaphore{env: e, limit: limit} }

// TryAcquire takes a permit if one is free, and reports whether it did.
func (s *Semaphore) TryAcquire() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	free := s.held < s.limit // then no task is waiting
	if free {
		s.held++
	}
	return free
}

// Acquire blocks until it has taken a permit.
func (s *Semaphore) Acquire() {
	if !s.TryAcquire() {
		s.AcquireWith(func(granted *Event) bool { return granted.WaitUntil(Forever) })
	}
}

// AcquireWith is an Acquire that can be given up. wait must block until granted is set and return
// true, or return false to give up. AcquireWith reports whether the caller has a permit.
func (s *Semaphore) AcquireWith(wait func(granted *Event) bool) bool {
	granted := s.env.NewEvent()
	s.update(func() { s.queue = append(s.queue, granted) })
	if wait(granted) {
		return true
	}
	s.update(func() {
		if i := slices.Index(s.queue, granted); i >= 0 {
			s.queue = slices.Delete(s.queue, i, i+1)
		} else { // the permit was granted in the meantime
			s.held--
		}
	})
	return false
}

// Release returns a permit. Any task may call it. It panics if no permit is held.
func (s *Semaphore) Release() {
	s.update(func() {
		if s.held == 0 {
			panic("env: release of a Semaphore that is not held")
		}
		s.held--
	})
}

// SetLimit changes the number of permits. Those that are held beyond a lower limit stay valid.
func (s *Semaphore) SetLimit(limit int) { s.update(func() { s.limit = limit }) }

// Held returns the number of permits that have been granted and not released.
func (s *Semaphore) Held() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held
}

// update makes a change, and hands any free permits straight to the waiting tasks, so that no later
// caller can overtake them.
func (s *Semaphore) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	for len(s.queue) > 0 && s.held < s.limit {
		s.queue[0].Set()
		s.queue[0] = nil
		s.queue = s.queue[1:]
		s.held++
	}
}
