package client

import (
	"context"
	"sync"
	"time"
)

// A topic without a backoff of its own redelivers a failed message at once. A brief outage of
// whatever the handler needs would then use up a job's deliveries in milliseconds, so Work chooses
// a backoff itself.

const (
	minJobBackoff = time.Second
	maxJobBackoff = time.Minute
	// maxCounted limits backoffs.failures. Jobs that another worker finishes stay in it.
	maxCounted = 100_000

	backoffQueryTimeout = time.Second
	// What a topic has said about its backoff is trusted for backoffLasts, plus backoffLastsFactor
	// times as long as the request took. Failing jobs wait for that request, so a slow server must
	// be asked less often.
	backoffLasts       = time.Second
	backoffLastsFactor = 10
)

// backoffs is what Work needs to choose the backoffs in one topic.
type backoffs struct {
	// failures counts those of a plain topic's jobs, which the server does not. work.mu guards it.
	failures map[position]int

	// turn guards the rest. It is a channel rather than a mutex, because it is held while the topic
	// is described.
	turn        chan struct{}
	makeTurn    sync.Once
	topicHasOne bool
	expiry      time.Time
}

// withBackoff returns a with a backoff, if it is a nack that would otherwise have none.
func (j *job) withBackoff(a action) action {
	if a.verb != VerbNack || a.d != nil || j.tracked && j.batch.work.hasBackoff(j.batch.topic) {
		return a
	}
	failures := j.deliveries
	if !j.tracked {
		failures = j.countFailure()
	}
	const maxDoublings = 16 // past maxJobBackoff, and far from an overflow
	a.d = new(min(minJobBackoff<<min(failures-1, maxDoublings), maxJobBackoff))
	return a
}

// countFailure returns how often a plain topic's job has failed in this call to Work, this time
// included.
func (j *job) countFailure() int {
	w, b := j.batch.work, &j.batch.topic.backoffs
	w.mu.Lock()
	defer w.mu.Unlock()
	if b.failures == nil || len(b.failures) >= maxCounted {
		b.failures = map[position]int{}
	}
	b.failures[j.position]++
	return b.failures[j.position]
}

// hasBackoff reports whether a tracked topic makes its failed messages wait. If the server does not
// respond, it returns the last answer.
func (w *work) hasBackoff(t *workTopic) bool {
	b := &t.backoffs
	b.makeTurn.Do(func() { b.turn = make(chan struct{}, 1) })
	b.turn <- struct{}{}
	defer func() { <-b.turn }()
	if began := time.Now(); began.After(b.expiry) {
		ctx, cancel := context.WithTimeout(w.settling.ctx, backoffQueryTimeout)
		defer cancel()
		if described, err := w.client.Topic(ctx, t.name); err == nil { // the fetches report an outage
			steps := described.BackoffMs // the last one repeats
			b.topicHasOne = len(steps) > 0 && steps[len(steps)-1] > 0
		}
		b.expiry = time.Now().Add(backoffLasts + backoffLastsFactor*time.Since(began))
	}
	return b.topicHasOne
}
