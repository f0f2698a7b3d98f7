package live

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/client"
	"narad/sim/history"
)

// Kind selects the settings of a topic.
type Kind string

// The kinds of topic.
const (
	Plain         Kind = "plain"
	Tracked       Kind = "tracked" // with a backoff, and a dead-letter topic of its own
	DurableLeases Kind = "durable-leases"
	Ordered       Kind = "ordered"
	Limited       Kind = "limited" // with a concurrency and a rate, also for each key

	deadLetters Kind = "dead-letters"
)

// Kinds lists the kinds that a [Config] can choose.
func Kinds() []Kind { return []Kind{Plain, Tracked, DurableLeases, Ordered, Limited} }

const (
	// TopicPrefix begins the name of each topic that Record creates.
	TopicPrefix = "narad-sim-"

	partitions = 3
	// visibility is short so that many leases expire in a run, but outlasts a quick restart.
	visibility    = 4 * time.Second
	backoff       = 200 * time.Millisecond
	maxDeliveries = 3
)

// topic is a topic that the recording has created.
type topic struct {
	name  string
	label string // begins the names of its messages
	kind  Kind
	rate  int          // messages per second
	sent  atomic.Int64 // messages so far

	// lastEmpty is the start of the latest consume that found nothing. recording.mu guards it.
	lastEmpty time.Duration
}

// A client makes one request at a time, so these numbers allow for round trips of about 50 ms.

func (t *topic) producers() int {
	if t.kind == deadLetters {
		return 0
	}
	return 2 + t.rate/10
}

func (t *topic) consumers() int { return 2 + t.rate/5 }

// keys returns how many keys the messages have. In an ordered topic each is blocked while a lease
// is held, and the rest must be enough for the rate.
func (t *topic) keys() int { return 4 + t.rate }

// createTopics gives the topics a random name, so that they cannot be anyone else's.
func (r *recording) createTopics(ctx context.Context) error {
	kinds, replicas := r.Kinds, r.Replicas
	if len(kinds) == 0 {
		kinds = Kinds()
	}
	if len(replicas) == 0 {
		replicas = []int{1}
		if r.history.Nodes >= 3 {
			replicas = append(replicas, 3)
		}
	}
	if slices.Contains(replicas, 3) && r.history.Nodes < 3 {
		return fmt.Errorf("three copies need three nodes, but there are %d", r.history.Nodes)
	}
	rate := max(1, r.Rate/(len(kinds)*len(replicas)))
	if slices.Contains(kinds, Tracked) {
		kinds = append([]Kind{deadLetters}, kinds...) // it must exist before its source
	}

	prefix := TopicPrefix + strings.ToLower(rand.Text()[:10])
	r.note("creating %s named %s-*", english.Plural(len(kinds)*len(replicas), "topic", ""), prefix)
	for _, copies := range replicas {
		nameOf := func(k Kind) string { return fmt.Sprintf("%s-%s-%d", prefix, k, copies) }
		for _, kind := range kinds {
			t := &topic{name: nameOf(kind), label: fmt.Sprint(kind, "-", copies), kind: kind, rate: rate}
			if kind == deadLetters {
				t.rate = 0
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := r.create(t, t.settings(copies, nameOf(deadLetters))); err != nil {
				return fmt.Errorf("cannot create the topic %s: %w", t.name, err)
			}
		}
	}
	return nil
}

// settings returns the settings to ask for. The server chooses the others.
func (t *topic) settings(replicas int, deadLetterTopic string) history.Topic {
	s := history.Topic{Name: t.name, Replicas: replicas, Partitions: partitions, Visibility: visibility}
	switch t.kind {
	case Plain:
		s.Kind = history.Plain
	case deadLetters:
		s.Kind = history.Tracked
	case Tracked:
		s.Kind, s.Backoff = history.Tracked, []time.Duration{backoff}
		s.MaxDeliveries, s.DeadLetterTopic = maxDeliveries, deadLetterTopic
	case DurableLeases:
		s.Kind = history.DurableLeases
	case Ordered:
		s.Kind = history.Ordered
	case Limited:
		// The load reaches these limits now and then, but they let a backlog shrink.
		s.Kind = history.DurableLeases
		s.Concurrency, s.KeyConcurrency = partitions*(2+t.rate/3), 1
		s.Rate = history.PaceOf(min(3*t.rate+2*partitions, maxRate), time.Second)
	}
	return s
}

// maxRate is the highest limit on leases per second that a topic can have.
const maxRate = 10_000

func specOf(s history.Topic) client.TopicSpec {
	spec := client.TopicSpec{
		Name: s.Name, Partitions: s.Partitions, Replicas: s.Replicas,
		VisibilityMs: s.Visibility.Milliseconds(),
		Retry: client.Retry{
			Tracked:       s.Kind != history.Plain,
			DurableLeases: s.Kind == history.DurableLeases,
			Ordered:       s.Kind == history.Ordered,
			MaxDeliveries: s.MaxDeliveries, DeadLetterTopic: s.DeadLetterTopic,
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

// create is not interrupted by Ctrl-C, or the topic could appear after its deletion.
func (r *recording) create(t *topic, s history.Topic) error {
	ctx := context.Background()
	if r.Creating != nil {
		r.Creating(t.name)
	}
	s.Start = r.now()
	created, err := r.admin.CreateTopic(ctx, specOf(s))
	if e, ok := errors.AsType[*client.Error](err); ok && e.NotDone() {
		return err
	}
	r.topics = append(r.topics, t)
	if errors.Is(err, client.ErrExists) { // an earlier attempt has lost its response
		created, err = r.admin.Topic(ctx, t.name)
	}
	if err != nil {
		return err
	}
	s.End = r.now()
	s.Retention = time.Duration(created.RetentionMs) * time.Millisecond
	s.DedupWindow = time.Duration(created.DedupWindowMs) * time.Millisecond
	r.history.Topics = append(r.history.Topics, s)
	return nil
}

// deleteTopics goes backwards, because a dead-letter topic cannot be deleted before its source.
func (r *recording) deleteTopics() error {
	for i, t := range slices.Backward(r.topics) {
		err := r.admin.DeleteTopic(context.Background(), t.name)
		if err == nil || errors.Is(err, client.ErrNotFound) {
			continue
		}
		// The client has retried for a while, so the others would fail too, and as slowly.
		var left []string
		for _, t := range r.topics[:i+1] {
			left = append(left, t.name)
		}
		return fmt.Errorf("cannot delete the topics: %w\n%s", err, HowToDelete(left))
	}
	if len(r.topics) > 0 {
		r.note("deleted the topics")
	}
	return nil
}

// HowToDelete tells the user the commands that delete topics, given in the order of their creation.
func HowToDelete(topics []string) string {
	text := "Delete the topics with these commands, adding the same --server or --ctx and login:"
	for _, name := range slices.Backward(topics) {
		text += "\n  narad topic rm --force " + name
	}
	return text
}
