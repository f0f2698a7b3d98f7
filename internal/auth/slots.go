package auth

import (
	"container/list"
	"context"
	"sync"
)

// slots is a semaphore with two FIFO queues. Preferred callers are served before all others.
type slots struct {
	mu      sync.Mutex
	free    int
	waiting [2]*list.List // queues of chan struct{}: preferred callers, then all others
}

func newSlots(n int) *slots {
	return &slots{free: n, waiting: [2]*list.List{list.New(), list.New()}}
}

// take waits for a slot, or returns ctx's error.
func (s *slots) take(ctx context.Context, preferred bool) error {
	s.mu.Lock()
	if s.free > 0 {
		s.free--
		s.mu.Unlock()
		return nil
	}
	line := s.waiting[1]
	if preferred {
		line = s.waiting[0]
	}
	mine := make(chan struct{})
	place := line.PushBack(mine)
	s.mu.Unlock()
	select {
	case <-mine:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-mine: // the slot arrived at the same moment: pass it on
		s.giveLocked()
	default:
		line.Remove(place)
	}
	return ctx.Err()
}

func (s *slots) give() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.giveLocked()
}

func (s *slots) giveLocked() {
	for _, line := range s.waiting {
		if first := line.Front(); first != nil {
			close(line.Remove(first).(chan struct{}))
			return
		}
	}
	s.free++
}

func (s *slots) queued() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waiting[0].Len() + s.waiting[1].Len()
}
