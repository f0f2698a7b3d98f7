package worker

import (
	"context"
	"sync"
	"time"

	"narad/client"
)

const (
	// The bounds of the backoff in a topic that has none of its own.
	minBackoff = time.Second
	maxBackoff = time.Minute
	// maxCounted limits the failure counts. Jobs that another worker finishes leave theirs behind.
	maxCounted = 100_000

	describeTimeout = time.Second
	// A policy is trusted for policyLasts, plus policyLastsFactor times as long as its request took.
	// Failing jobs wait for that request, so a slow server must be asked less often.
	policyLasts       = time.Second
	policyLastsFactor = 10
)

// policy is what a topic does about failed jobs. The zero value suits a topic that is unknown.
type policy struct {
	hasBackoff       bool
	lacksDeadLetters bool
}

// retries gives failed jobs a backoff where the server would redeliver them at once. It is safe for
// concurrent use.
type retries struct {
	client *client.Client
	topic  string

	policyMu sync.Mutex // held during a refresh
	current  policy
	expiry   time.Time

	failuresMu sync.Mutex
	failures   map[position]int // of a plain topic's jobs, which the server does not count
}

type position struct {
	partition int
	offset    int64
}

func newRetries(c *client.Client, topic string) *retries {
	return &retries{client: c, topic: topic, failures: map[position]int{}}
}

// policy returns the topic's policy, or the last known one if the server does not respond.
func (r *retries) policy(ctx context.Context) policy {
	r.policyMu.Lock()
	defer r.policyMu.Unlock()
	if time.Now().After(r.expiry) {
		began := time.Now()
		_ = r.refresh(ctx) // Work reports an outage
		r.expiry = time.Now().Add(policyLasts + policyLastsFactor*time.Since(began))
	}
	return r.current
}

// refresh reads the topic's policy. It requires policyMu once jobs are running.
func (r *retries) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	t, err := r.client.Topic(ctx, r.topic)
	if err != nil {
		return err
	}
	steps := t.BackoffMs // the last one repeats
	r.current = policy{
		hasBackoff:       len(steps) > 0 && steps[len(steps)-1] > 0,
		lacksDeadLetters: t.DeadLetterTopic == "",
	}
	return nil
}

// nextBackoff counts a failure of m, and returns how long it should wait.
func (r *retries) nextBackoff(m *client.Message) time.Duration {
	failures := m.DeliveryCount
	if failures == 0 {
		failures = r.count(position{m.Partition, m.Offset})
	}
	const maxDoublings = 16 // past maxBackoff, and far from an overflow
	return min(minBackoff<<min(failures-1, maxDoublings), maxBackoff)
}

func (r *retries) count(at position) int {
	r.failuresMu.Lock()
	defer r.failuresMu.Unlock()
	if len(r.failures) >= maxCounted {
		clear(r.failures)
	}
	r.failures[at]++
	return r.failures[at]
}

// forget drops the failure count of a job that is done.
func (r *retries) forget(m *client.Message) {
	r.failuresMu.Lock()
	defer r.failuresMu.Unlock()
	delete(r.failures, position{m.Partition, m.Offset})
}
