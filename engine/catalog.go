package engine

import (
	"fmt"
	"slices"
	"sync"

	"narad/engine/dispatch"
	"narad/engine/topicdir"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/treemap"
)

// catalog holds the topics that are in service, and keeps them and their directories in step with
// the metastore. lifecycle.go has the changes that callers ask for, and reconciler.go those that
// follow the metastore.
type catalog struct {
	*resources
	engine     *core // which its topics belong to
	dirs       *topicdir.Tree
	reconciler reconciler

	mu     sync.Mutex // guards the three fields below
	topics map[string]*topic
	byName treemap.Map[*topic] // the same in order, but slower to look up
	sorted []*topic            // byName's values, or nil until allTopics needs them; never modified

	// changing serializes changes to topics and their directories, and guards the fields below. It
	// is held across I/O.
	changing *env.Mutex
	pending  map[string]pendingChange // changes whose outcome is unknown, by topic name
	failure  error                    // set if the metastore failed during a change that may have been applied
}

func (c *catalog) init(e *core) {
	c.resources, c.engine = &e.resources, e
	c.topics = make(map[string]*topic)
	c.pending = make(map[string]pendingChange)
	c.changing = e.env.NewMutex()
	c.reconciler.init(c)
}

// swapTopic replaces old with new for all later requests. Either may be nil.
func (c *catalog) swapTopic(old, new *topic) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old != nil {
		delete(c.topics, old.info.Name)
		c.byName = c.byName.Without(old.info.Name)
	}
	if new != nil {
		c.topics[new.info.Name] = new
		c.byName = c.byName.With(new.info.Name, new)
	}
	c.sorted = nil
}

// topic returns the current incarnation of a topic, or ErrTopicNotFound.
func (c *catalog) topic(name string) (*topic, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.topics[name]; t != nil {
		return t, nil
	}
	return nil, fmt.Errorf("%w: %s", ErrTopicNotFound, name)
}

// isRetired reports whether the directory for name belongs to no topic, or not yet to the current
// incarnation.
func (c *catalog) isRetired(name string) bool {
	t, err := c.topic(name)
	return err != nil || !t.placed.Load()
}

// allTopics returns the topics sorted by name. The caller must not modify the slice.
func (c *catalog) allTopics() []*topic {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sorted == nil {
		c.sorted = slices.AppendSeq(make([]*topic, 0, c.byName.Len()), c.byName.Values())
	}
	return c.sorted
}

// topicsNamed returns the topics that have the given names. It leaves out unknown names.
func (c *catalog) topicsNamed(names []string) (topics []*topic) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names {
		if t := c.topics[name]; t != nil {
			topics = append(topics, t)
		}
	}
	return topics
}

// Topic implements [Engine.Topic].
func (c *catalog) Topic(name string) (metastore.Topic, error) {
	t, err := c.topic(name)
	if err != nil {
		return metastore.Topic{}, err
	}
	return t.view(), nil
}

// Topics implements [Engine.Topics].
func (c *catalog) Topics(after string, limit int) []metastore.Topic {
	return c.meta.List(after, limit)
}

// find returns the partition at an address, local or remote.
func (c *catalog) find(a dispatch.Address) (*destination, error) {
	return (&router{catalog: c}).find(a)
}
