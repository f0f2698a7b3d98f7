package live

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/client"
	"narad/sim/history"
	"narad/sim/traffic"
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
	visibility = 4 * time.Second
)

// createTopics gives the topics a random name, so that they cannot be anyone else's.
func (r *recording) createTopics(ctx context.Context) error {
	kinds, replicas := r.Kinds, r.Replicas
	if len(kinds) == 0 {
		kinds = Kinds()
	}
	if len(replicas) == 0 {
		replicas = []int{1}
		if r.nodes >= 3 {
			replicas = append(replicas, 3)
		}
	}
	if slices.Contains(replicas, 3) && r.nodes < 3 {
		return fmt.Errorf("three copies need three nodes, but there are %d", r.nodes)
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
			t := topicOf(kind, nameOf, copies, rate)
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := r.create(t); err != nil {
				return fmt.Errorf("cannot create the topic %s: %w", t.Name, err)
			}
		}
	}
	return nil
}

// topicOf returns the settings to ask for, and the load. The server chooses the other settings.
func topicOf(kind Kind, nameOf func(Kind) string, replicas, rate int) traffic.Topic {
	// These numbers of clients allow for round trips of about 50 ms.
	t := traffic.Topic{PerSecond: float64(rate), Producers: 2 + rate/10, Consumers: 2 + rate/5}
	t.Name, t.Replicas, t.Partitions, t.Visibility = nameOf(kind), replicas, partitions, visibility
	switch kind {
	case Plain:
		t.Kind = history.Plain
	case deadLetters:
		t.Kind, t.Producers, t.Consumers = history.Tracked, 0, 2
	case Tracked:
		t = t.WithRetries(nameOf(deadLetters))
		t.DedupWindow = 0 // the deployment's own
	case DurableLeases:
		t.Kind = history.DurableLeases
	case Ordered:
		t.Kind = history.Ordered
	case Limited:
		// The load reaches these limits now and then, but they let a backlog shrink.
		t.Kind = history.DurableLeases
		t.Concurrency, t.KeyConcurrency = partitions*(2+rate/3), 1
		t.Rate = history.PaceOf(min(3*rate+2*partitions, maxRate), time.Second)
	}
	return t
}

// maxRate is the highest limit on leases per second that a topic can have.
const maxRate = 10_000

// create is not interrupted by Ctrl-C, or the topic could appear after its deletion.
func (r *recording) create(t traffic.Topic) error {
	ctx := context.Background()
	if r.Creating != nil {
		r.Creating(t.Name)
	}
	t.Start = r.now()
	created, err := r.admin.CreateTopic(ctx, t.Spec())
	if e, ok := errors.AsType[*client.Error](err); ok && e.NotDone() {
		return err
	}
	r.topics = append(r.topics, t.Name)
	if errors.Is(err, client.ErrExists) { // an earlier attempt has lost its response
		created, err = r.admin.Topic(ctx, t.Name)
	}
	if err != nil {
		return err
	}
	t.End = r.now()
	t.Retention = time.Duration(created.RetentionMs) * time.Millisecond
	t.DedupWindow = time.Duration(created.DedupWindowMs) * time.Millisecond
	r.traffic.SetTopic(t)
	return nil
}

// deleteTopics goes backwards, because a dead-letter topic cannot be deleted before its source.
func (r *recording) deleteTopics() error {
	for i, name := range slices.Backward(r.topics) {
		err := r.admin.DeleteTopic(context.Background(), name)
		if err == nil || errors.Is(err, client.ErrNotFound) {
			continue
		}
		// The client has retried for a while, so the others would fail too, and as slowly.
		return fmt.Errorf("cannot delete the topics: %w\n%s", err, HowToDelete(r.topics[:i+1]))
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
