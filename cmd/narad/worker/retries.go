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
	// maxCounted limits a jobCounts. Jobs that another worker finishes leave their counts behind.
	maxCounted = 100_000

	describeTimeout = time.Second
	// A policy is trusted for policyLasts, plus policyLastsFactor times as long as its request
	// took.
	// Failing jobs wait for that request, so a slow server must be asked less often.
	policyLasts       = time.Second
	policyLastsFactor = 10
)

// policy is what a topic does about failed jobs. The zero value suits a topic that is unknown.
type policy struct {
	hasBackoff       bool
	lacksDeadLetters bool
}

// retries gives the failed jobs of one topic a backoff where the server would redeliver them at
// once. It is safe for concurrent use.
type retries struct {
	client *client.Client
	topic  string

	policyMu sync.Mutex // held during a refresh
	current  policy
	expiry   time.Time

	excuses  jobCounts
	failures jobCounts // of a plain topic's jobs, which the server does not count
}

type position struct {
	partition int
	offset    int64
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
		failures = r.failures.add(m)
	}
	const maxDoublings = 16 // past maxBackoff, and far from an overflow
	return min(minBackoff<<min(failures-1, maxDoublings), maxBackoff)
}

// tryExcuse returns true the first time that it is called for a job.
func (r *retries) tryExcuse(m *client.Message) bool { return r.excuses.add(m) == 1 }

// forget drops the counts of a job that is done.
func (r *retries) forget(m *client.Message) {
	r.failures.remove(m)
	r.excuses.remove(m)
}

// jobCounts has a count for each job. The zero value is ready, and safe for concurrent use.
type jobCounts struct {
	mu     sync.Mutex
	counts map[position]int
}

// add increments the count of m, and returns it.
func (c *jobCounts) add(m *client.Message) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil || len(c.counts) >= maxCounted {
		c.counts = map[position]int{}
	}
	at := position{m.Partition, m.Offset}
	c.counts[at]++
	return c.counts[at]
}

func (c *jobCounts) remove(m *client.Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.counts, position{m.Partition, m.Offset})
}
