package broker

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/cluster"
	"narad/engine"
	"narad/internal/base"
	"narad/internal/metastore"
)

// Some topics have no workers by design: a parent that only feeds its children, a replica child and
// the target of a remote child. The retention may remove their backlog (see
// [metastore.State.IsSpare] and [metastore.State.HandedOnFrom]). Nobody declares that, so the
// broker keeps two marks in a topic's record:
//
//   - Unconsumed is set when a topic that keeps its jobs is created. The first consume clears it.
//   - Spare is set when a topic is set up as a second copy. The first job of its own clears it.
//
// A topic without the marks keeps its jobs, so no call fails if one cannot be set. They are cleared
// in the background, because messages must flow without a leader. If the process ends first, the
// next consume or produce tries again.

// clearRetry is the wait before a mark that could not be cleared is tried again.
const clearRetry = 5 * time.Second

// marker is what the broker remembers about marks.
type marker struct {
	mu       sync.Mutex
	stale    map[string]metastore.Marks // those to clear, by topic
	clearing bool                       // clearMarks is running
	examined map[base.Incarnation]bool  // by NoteSpareCopies
}

// marksFor returns the marks of a new topic. parent is nil unless it is created as a child. Such a
// topic is placed away from its parent, and so can be the second copy of a parent that has only
// one.
func (b *Broker) marksFor(n NewTopic, parent *metastore.Topic) (m metastore.Marks) {
	isTracked := n.Spec.IsTracked() || (parent != nil && parent.Tracked)
	s := b.state()
	m.Unconsumed = isTracked && !n.Spec.Expire && s.Knows(metastore.LevelExpire) == nil
	if m.Unconsumed && parent != nil && len(s.Members()) > 1 {
		m.Spare = !parent.Replicated() && n.DelayMs == 0
	}
	if s.Knows(metastore.LevelBackup) == nil {
		m.BackupMs = n.BackupMs
	}
	return m
}

// NoteSpareCopies says that the call produces second copies of jobs that another cluster's workers
// take. It marks their topic, unless that has ever had a message or a consumer.
func (c *Call) NoteSpareCopies(topic string) {
	c.produce.spare = true
	t, _ := c.b.state().Topic(topic)
	if !t.Unconsumed || t.Spare || !c.b.marker.examine(t.ID) {
		return
	}
	c.client.Detach()
	if c.b.allPartitions(topic, func(p cluster.PartitionStats) bool { return p.HighWatermark == 0 }) {
		_ = c.b.editMarks(topic, func(m *metastore.Marks) { m.Spare = true })
	}
}

// examine reports whether this is the first call for a topic.
func (m *marker) examine(id base.Incarnation) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.examined == nil {
		m.examined = map[base.Incarnation]bool{}
	}
	first := !m.examined[id]
	m.examined[id] = true
	return first
}

// markIfUnconsumed precedes an operator's removal of a message from a parent that expires messages.
// Such a parent has no mark from its creation. It raises no alarm about its backlog until a message
// is settled, and a partition's files do not say who has settled it.
func (b *Broker) markIfUnconsumed(topic string) {
	state := b.state()
	t, _ := state.Topic(topic)
	if t.Unconsumed || !t.Expires() || len(state.Children(topic)) == 0 {
		return
	}
	if b.allPartitions(topic, func(p cluster.PartitionStats) bool { return p.FanoutOnly }) {
		_ = b.editMarks(topic, func(m *metastore.Marks) { m.Unconsumed = true })
	}
}

// allPartitions reports whether every partition of a topic can be asked, and matches.
func (b *Broker) allPartitions(topic string, match func(cluster.PartitionStats) bool) bool {
	stats, err := b.queue.TopicStats(topic, engine.AnyPartition)
	return err == nil && !slices.ContainsFunc(stats.Partitions, func(p cluster.PartitionStats) bool {
		return p.Missing != "" || !match(p)
	})
}

// noteConsumer clears a topic's marks. It does not block.
func (b *Broker) noteConsumer(topic string) {
	if b.state().Marks(topic).Unconsumed {
		b.clearLater(topic, metastore.Marks{Unconsumed: true, Spare: true})
	}
}

// noteOwnJob records that a topic gets a message which is no copy. It does not block.
func (b *Broker) noteOwnJob(topic string) {
	if b.state().Marks(topic).Spare {
		b.clearLater(topic, metastore.Marks{Spare: true})
	}
}

func (b *Broker) clearLater(topic string, stale metastore.Marks) {
	m := &b.marker
	m.mu.Lock()
	if m.stale == nil {
		m.stale = map[string]metastore.Marks{}
	}
	stale.Unconsumed = stale.Unconsumed || m.stale[topic].Unconsumed
	m.stale[strings.Clone(topic)] = stale // the name outlives the request
	wasClearing := m.clearing
	m.clearing = true
	m.mu.Unlock()
	if !wasClearing {
		b.Env().Go("clear marks", b.clearMarks)
	}
}

// clearMarks returns once no mark is stale, or the broker stops.
func (b *Broker) clearMarks() {
	stopped := b.Env().NewWaiter()
	defer b.Env().OnDone(b.stopping, stopped.Unpark)()
	for {
		batch := b.marker.takeStale()
		if len(batch) == 0 {
			return
		}
		failed := false
		for _, topic := range slices.Sorted(maps.Keys(batch)) {
			stale := batch[topic]
			err := b.editMarks(topic, func(m *metastore.Marks) {
				m.Unconsumed, m.Spare = m.Unconsumed && !stale.Unconsumed, m.Spare && !stale.Spare
			})
			_, exists := b.state().Topic(topic)
			if err != nil && exists && !errors.Is(err, metastore.ErrClosed) && !b.Stopping() {
				b.clearLater(topic, stale)
				failed = true
			}
		}
		if failed {
			stopped.ParkUntil(b.Env().Now().Add(clearRetry))
		}
	}
}

// takeStale returns the marks to clear. If there are none, clearMarks must return.
func (m *marker) takeStale() (batch map[string]metastore.Marks) {
	m.mu.Lock()
	defer m.mu.Unlock()
	batch, m.stale = m.stale, nil
	m.clearing = len(batch) > 0
	return batch
}

func (b *Broker) editMarks(topic string, edit func(*metastore.Marks)) error {
	b.queue.MakeRoom() // a write that finds the disk full would fail the store
	store := b.queue.Metastore()
	now, _ := store.Get(topic)
	_, err := store.Update(topic, now.ID, func(t *metastore.Topic) error {
		edit(&t.Marks)
		return nil
	})
	if err != nil {
		b.opts.Logger.Debug("cannot record whether a topic has workers", "topic", topic, "error", err)
	}
	return err
}
