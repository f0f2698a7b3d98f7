package engine

import (
	"fmt"

	"narad/engine/event"
	"narad/internal/metastore"
)

// AlterTopic changes the settings of a topic, all of the patch or nothing, and returns the new
// settings. They are durable when it returns nil. After an error other than ErrInvalid and
// ErrTopicNotFound, the next start may show that the change was made. Waiting consumers look again:
// a higher cap or a new partition may have a message for them.
func (e *Engine) AlterTopic(
	name string, patch TopicPatch, guards ...metastore.Guard,
) (Topic, error) {
	if !e.gate.Enter() {
		return Topic{}, ErrClosed
	}
	defer e.gate.Leave()
	meta := metastore.Guarded(e.meta, guards...)
	if e.opts.Cluster != nil {
		return e.recordFirst("alter", name, func(now Topic) (Topic, error) { return meta.Update(name, now.ID, patch.Edit) })
	}
	e.changing.Lock()
	defer e.changing.Unlock()
	t, err := e.changeable(name)
	if err != nil {
		return Topic{}, err
	}
	before := t.view()
	after, err := patch.Apply(before)
	if err != nil || after == before {
		return before, err
	}
	if err := e.makeGrown(t, after); err != nil {
		return Topic{}, fmt.Errorf("engine: alter topic %s: %w", name, err)
	}
	after, err = meta.Update(name, t.info.ID, patch.Edit)
	if err != nil {
		return Topic{}, e.failed("alter", name, pendingChange{id: t.info.ID}, err)
	}
	e.alter(t, after)
	return after, nil
}

// makeGrown makes the directories of the partitions that are about to be added to a topic.
func (e *Engine) makeGrown(t *topic, after Topic) error {
	from := t.settings.Load().Partitions
	if after.Partitions == from || e.opts.Cluster != nil {
		return nil
	}
	if !t.placed.Load() {
		return ErrNotPlaced
	}
	return e.dirs.Grow(after.Name, from, after.Partitions)
}

// alter puts settings of the metastore into effect.
func (e *Engine) alter(t *topic, now Topic) {
	e.emit(event.TopicAltered{Topic: now})
	t.become(now)
	t.applyLimits()
	t.notify()
}

// applyLimits gives the new caps to the live lease tables. A lease table that is being created
// reads them by itself.
func (t *topic) applyLimits() {
	limits := t.leases()
	for _, p := range t.partitions() {
		p.queue.mu.Lock()
		if p.queue.table != nil && p.queue.holder == p {
			p.queue.table.SetLimits(limits)
			t.engine.emit(event.LimitsSet{Key: p.key, MaxInFlight: limits.MaxInFlight, MaxAckedAhead: limits.MaxAckedAhead})
		}
		p.queue.mu.Unlock()
	}
}
