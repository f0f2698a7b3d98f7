package broker

import (
	"slices"
	"strings"

	"narad/cluster"
	"narad/engine"
	"narad/internal/metastore"
)

// A parent without consumers raises no alarm about its backlog. After a restart or a move, the only
// sign of consumers is a settled message, and a partition's files do not say who has settled it. So
// before an operator removes a message from such a parent, the broker sets
// [metastore.Topic.Unconsumed], and the next consume clears it. Only alarms depend on the mark, so
// no call fails if it cannot be stored.

// markIfUnconsumed sets the mark on a parent none of whose owners has a sign of consumers.
func (b *Broker) markIfUnconsumed(topic string) {
	state := b.state()
	t, _ := state.Topic(topic)
	if t.Unconsumed || len(state.Children(topic)) == 0 {
		return
	}
	stats, err := b.queue.TopicStats(topic, engine.AnyPartition)
	consumed := func(p cluster.PartitionStats) bool { return p.Missing == "" && !p.FanoutOnly }
	if err == nil && !slices.ContainsFunc(stats.Partitions, consumed) {
		b.setUnconsumed(topic, true)
	}
}

// noteConsumer clears the mark in the background. It does not block.
func (b *Broker) noteConsumer(topic string) {
	if t, _ := b.state().Topic(topic); !t.Unconsumed || b.unmarking.Swap(true) {
		return
	}
	name := strings.Clone(topic) // it outlives the request
	b.Env().Go("note a consumer", func() {
		defer b.unmarking.Store(false)
		b.setUnconsumed(name, false)
	})
}

func (b *Broker) setUnconsumed(topic string, unconsumed bool) {
	store := b.queue.Metastore()
	now, _ := store.Get(topic)
	_, err := store.Update(topic, now.ID, func(t *metastore.Topic) error {
		t.Unconsumed = unconsumed
		return nil
	})
	if err != nil {
		b.opts.Logger.Debug("cannot record whether a parent has consumers", "topic", topic, "error", err)
	}
}
