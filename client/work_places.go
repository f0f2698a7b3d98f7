package client

import (
	"math"
	"slices"
	"time"
)

// A topic with a WeightedTopic.Max is asked only for as many messages as it has free places, and a
// full one is left out of a fetch. That fetch may then wait long for the other topics, and cannot
// be abandoned. So a place that becomes free meanwhile gets a side fetch, which ends along with it.

// places counts what one topic has of the workers. work.mu guards it.
type places struct {
	max     int // 0 for no limit
	taken   int // by jobs that are queued or running
	claimed int // by fetches in flight; counted only if there is a limit
}

func (p *places) isFull() bool { return p.max > 0 && p.taken >= p.max }

// free returns how many messages a further fetch may ask for.
func (p *places) free() int {
	if p.max == 0 {
		return math.MaxInt
	}
	return max(p.max-p.taken-p.claimed, 0)
}

// claimPlacesLocked limits a source of f to its topic's free places, and keeps those for f.
func (f *fetch) claimPlacesLocked(t *workTopic, s *source) {
	if t.places.max == 0 {
		return
	}
	if s.max == 0 {
		s.max = f.size
	}
	s.max = min(s.max, t.places.free())
	t.places.claimed += s.max
	f.places = append(f.places, placeClaim{&t.places, s.max})
}

// placeClaim is the places that one fetch keeps in one topic.
type placeClaim struct {
	of *places
	n  int
}

// unclaimPlaces undoes claimPlacesLocked.
func (w *work) unclaimPlaces(f *fetch) {
	if len(f.places) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range f.places {
		c.of.claimed -= c.n
	}
	f.places = nil
}

// sideFetchWait returns the long-poll time of a side fetch, which is not positive if none is due.
func (w *work) sideFetchWait() time.Duration {
	if len(w.limited) == 0 {
		return 0
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	isUnasked := func(t *workTopic) bool {
		return t.places.claimed == 0 && !t.places.isFull() && t.waitLeft(now) <= 0
	}
	if !slices.ContainsFunc(w.limited, isUnasked) {
		return 0
	}
	wait := w.pollEnd.Sub(now)
	if w.inFlight == maxFetches-1 { // the next free place must not have to wait for a long poll
		wait = min(wait, w.opts.Wait/hurryFactor)
	}
	return wait
}
