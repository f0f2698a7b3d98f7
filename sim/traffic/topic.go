package traffic

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"narad/client"
	"narad/sim/history"
)

// Topic is the settings of a topic, and its share of the load.
type Topic struct {
	history.Topic
	// A topic without producers is one of dead letters. Each client makes one request at a time.
	Producers, Consumers int
	PerSecond            float64 // messages, from all its producers together
	SQS                  bool    // its clients use nothing but each node's [Queue]
}

// Spec returns the request that creates the topic.
func (s Topic) Spec() client.TopicSpec {
	spec := client.TopicSpec{
		Name: s.Name, Partitions: s.Partitions, Replicas: s.Replicas,
		VisibilityMs: s.Visibility.Milliseconds(),
		Retry: client.Retry{
			Tracked:       s.Kind != history.Plain,
			DurableLeases: s.Kind == history.DurableLeases,
			Ordered:       s.Kind == history.Ordered,
			MaxDeliveries: s.MaxDeliveries, DeadLetterTopic: s.DeadLetterTopic,
			DedupWindowMs: s.DedupWindow.Milliseconds(),
		},
		Limits: client.Limits{Concurrency: s.Concurrency, KeyConcurrency: s.KeyConcurrency},
	}
	for _, delay := range s.Backoff {
		spec.BackoffMs = append(spec.BackoffMs, delay.Milliseconds())
	}
	if s.Rate > 0 {
		spec.Rate = fmt.Sprintf("%.0f/s", s.Rate/history.PaceOf(1, time.Second))
	}
	return spec
}

// WithRetries returns s as a tracked topic whose messages die at their third failure.
func (s Topic) WithRetries(deadLetterTopic string) Topic {
	s.Kind, s.MaxDeliveries, s.DeadLetterTopic = history.Tracked, 3, deadLetterTopic
	s.Backoff = []time.Duration{50 * time.Millisecond, 200 * time.Millisecond}
	s.DedupWindow = 24 * time.Hour // more than any clock skew
	return s
}

// someDelay returns a delay that a drain outlasts, in units that the server need not round.
func (s *Topic) someDelay() time.Duration {
	unit := time.Millisecond
	if s.SQS {
		unit = time.Second
	}
	return unit + rand.N(min(s.Visibility, 3*time.Second)).Truncate(unit)
}

// topic is a topic that the clients use.
type topic struct {
	settings atomic.Pointer[Topic]
	// lastEmpty is the start of the latest consume that found nothing. Traffic.mu guards it.
	lastEmpty time.Duration
}

func (t *topic) current() *Topic { return t.settings.Load() }

// SetTopic adds a topic before the load, or changes its settings once every node knows them.
func (t *Traffic) SetTopic(s Topic) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.IndexFunc(t.topics, func(known *topic) bool { return known.current().Name == s.Name })
	if i < 0 {
		i, t.topics = len(t.topics), append(t.topics, &topic{})
	}
	t.topics[i].settings.Store(&s)
	t.history.Topics = append(t.history.Topics, s.Topic)
}

// Topics returns the names of the topics, in the order in which they were added.
func (t *Traffic) Topics() (names []string) {
	for _, topic := range t.allTopics() {
		names = append(names, topic.current().Name)
	}
	return names
}

func (t *Traffic) allTopics() []*topic {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.topics)
}

func (t *Traffic) topicNamed(name string) *topic {
	return t.allTopics()[slices.Index(t.Topics(), name)]
}

// Queue is an SQS client for one queue at one node. Its errors are [*client.Error] values: Unsent
// if the request certainly had no effect, status 410 if the message no longer exists, and no status
// otherwise.
type Queue interface {
	// Send sends up to ten messages, with their headers as attributes. Delays are whole seconds.
	Send(ctx context.Context, batch []client.Outgoing) error
	// Receive returns up to limit messages, or client.ErrEmpty. It may wait a little longer.
	Receive(ctx context.Context, limit int, wait time.Duration) ([]client.Message, error)
	Delete(ctx context.Context, handle string) error
	ChangeVisibility(ctx context.Context, handle string, to time.Duration) error
}
