package broker

import (
	"slices"
	"strings"
	"sync"

	"narad/cluster"
	"narad/engine"
	"narad/internal/base"
	"narad/internal/metastore"
)

// Some topics have no workers by design: a parent that only feeds its children, a replica child and
// the target of a remote child. Their backlog is no cause for alarm, and the retention may remove
// it (see [metastore.State.IsSpare] and [metastore.State.HandedOnFrom]). Nobody declares that, so
// the broker sets [metastore.Topic.Unconsumed] when it links a topic that has never had a consumer,
// and the first consume clears it. A topic without the mark keeps its jobs, so no call fails if the
// mark cannot be stored.

// NoteLink marks the ends of a new link that have never had a consumer. child is "" if it is
// remote.
func (b *Broker) NoteLink(parent, child string) {
	if child != "" && b.allPartitions(child, isUntouched) {
		b.setMarks(child, func(t *metastore.Topic) { t.Unconsumed = true })
	}
	b.markIfUnconsumed(parent)
}

// noteNewChild is NoteLink for a topic that was created as a child. Such a topic is placed away
// from its parent, and so can serve as a second copy of a parent that has only one.
func (b *Broker) noteNewChild(parent metastore.Topic, child string, delayMs int64) {
	b.NoteLink(parent.Name, child)
	if len(b.state().Members()) > 1 && !parent.Replicated() && delayMs == 0 {
		b.setMarks(child, func(t *metastore.Topic) { t.Spare = t.Tracked })
	}
}

// NoteSpareCopies marks the target of a remote child whose parent has workers, before the first
// copies are produced to it. A topic that has ever had a message is not marked.
func (c *Call) NoteSpareCopies(topic string) {
	t, _ := c.b.state().Topic(topic)
	if t.Spare || t.Expires() || !c.b.copyTargets.add(t.ID) {
		return
	}
	c.client.Detach()
	isEmpty := func(p cluster.PartitionStats) bool { return p.HighWatermark == 0 }
	if c.b.allPartitions(topic, isEmpty) {
		c.b.setMarks(topic, func(t *metastore.Topic) { t.Unconsumed, t.Spare = true, true })
	}
}

// markIfUnconsumed marks a parent none of whose owners has a sign of consumers. It also precedes an
// operator's removal of a message, which a partition's files could not tell from an ack.
func (b *Broker) markIfUnconsumed(topic string) {
	state := b.state()
	t, _ := state.Topic(topic)
	if t.Unconsumed || len(state.Children(topic)) == 0 {
		return
	}
	unconsumed := func(p cluster.PartitionStats) bool {
		if t.Expires() { // the retention moves its frontier too
			return p.FanoutOnly
		}
		// A backlog from before the link is no sign of consumers, although it raises their alarm.
		return isUntouched(p) && (p.FanoutOnly || p.HighWatermark > 0)
	}
	if b.allPartitions(topic, unconsumed) {
		b.setMarks(topic, func(t *metastore.Topic) { t.Unconsumed = true })
	}
}

// isUntouched reports whether no message of a partition is leased, has failed or is settled.
func isUntouched(p cluster.PartitionStats) bool {
	return p.Committed < 0 && p.AckedAhead == 0 && p.Leases == 0 && p.Retrying == 0
}

// allPartitions reports whether every partition of a topic can be asked, and matches.
func (b *Broker) allPartitions(topic string, match func(cluster.PartitionStats) bool) bool {
	stats, err := b.queue.TopicStats(topic, engine.AnyPartition)
	return err == nil && !slices.ContainsFunc(stats.Partitions, func(p cluster.PartitionStats) bool {
		return p.Missing != "" || !match(p)
	})
}

// noteConsumer clears the mark in the background. It does not block.
func (b *Broker) noteConsumer(topic string) {
	if t, _ := b.state().Topic(topic); !t.Unconsumed || b.unmarking.Swap(true) {
		return
	}
	name := strings.Clone(topic) // it outlives the request
	b.Env().Go("note a consumer", func() {
		defer b.unmarking.Store(false)
		b.setMarks(name, func(t *metastore.Topic) { t.Unconsumed = false })
	})
}

func (b *Broker) setMarks(topic string, edit func(*metastore.Topic)) {
	store := b.queue.Metastore()
	now, _ := store.Get(topic)
	_, err := store.Update(topic, now.ID, func(t *metastore.Topic) error {
		edit(t)
		return nil
	})
	if err != nil {
		b.opts.Logger.Debug("cannot record whether a topic has consumers", "topic", topic, "error", err)
	}
}

// topicSet is a set of incarnations that is safe for concurrent use.
type topicSet struct {
	mu  sync.Mutex
	ids map[base.Incarnation]bool
}

// add reports whether id is new.
func (s *topicSet) add(id base.Incarnation) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil {
		s.ids = map[base.Incarnation]bool{}
	}
	known := s.ids[id]
	s.ids[id] = true
	return !known
}
