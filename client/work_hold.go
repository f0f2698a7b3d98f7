package client

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ErrHeld is wrapped by the error that WorkOptions.Report gets when a topic begins to be held back;
// see [WeightedTopic.Hold].
var ErrHeld = errors.New("the topic is held back")

// announceEvery is how often Work names its held topics to the server. That allows for a lost
// request within the 10 s after which the server says that a topic has no consumers.
const announceEvery = 3 * time.Second

// holdBack holds a topic back for as long as a handler's error asks, if it does and may.
func (w *work) holdBack(t *workTopic, cause error) {
	if !t.holds {
		return
	}
	d := failure(cause).d
	if d == nil || *d == 0 {
		return
	}
	now := time.Now()
	w.mu.Lock()
	begins := !now.Before(t.heldUntil)
	if until := now.Add(*d); until.After(t.heldUntil) {
		t.heldUntil = until
	}
	w.mu.Unlock()
	if begins {
		w.releaseQueued(0)
		w.reportTopic(t, fmt.Errorf("%w for %v, as a handler has asked", ErrHeld, *d))
	}
}

// announceHolds tells the server, until leasing ends, that the held topics have a consumer. It sees
// neither a poll nor a lease of those.
func (w *work) announceHolds() {
	for sleep(w.leasing.ctx, announceEvery) {
		if held := w.heldTopics(); len(held) > 0 {
			ctx, cancel := context.WithTimeout(w.leasing.ctx, announceEvery)
			op := topicsRequest{held: held}.call(new(topicsResponse))
			_, _ = w.client.do(ctx, op) // no job depends on it
			cancel()
		}
	}
}

// heldTopics returns those that a handler has held back, or that wait while long jobs of the others
// occupy all workers.
func (w *work) heldTopics() (names []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	isOccupied := len(w.running) >= w.opts.Workers && now.Sub(w.activeAt) >= announceEvery
	for _, t := range w.topics {
		if now.Before(t.heldUntil) || isOccupied && t.places.taken == 0 {
			names = append(names, t.name)
		}
	}
	return names
}
