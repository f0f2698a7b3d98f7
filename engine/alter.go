package engine

import "fmt"

// TopicPatch holds new settings for a topic. A nil field leaves a setting as it is.
type TopicPatch struct {
	RetentionMs   *int64 // 0 means for ever
	MaxInFlight   *int   // 0 means the default
	MaxAckedAhead *int   // 0 means the default
	Partitions    *int   // may only grow
}

// AlterTopic changes the settings of a topic, all of the patch or nothing, and returns the new
// settings. They are durable when it returns nil. After an error other than ErrInvalid and
// ErrTopicNotFound, the next start may show that the change was made. Waiting consumers look again:
// a higher cap or a new partition may have a message for them.
func (e *Engine) AlterTopic(name string, patch TopicPatch) (Topic, error) {
	if !e.gate.enter() {
		return Topic{}, ErrClosed
	}
	defer e.gate.leave()
	if e.opts.Cluster != nil {
		return e.recordFirst("alter", name, func(now Topic) (Topic, error) { return e.meta.Update(name, now.ID, patch.edit) })
	}
	e.changing.Lock()
	defer e.changing.Unlock()
	if err := e.resolve(); err != nil {
		return Topic{}, err
	}
	t, err := e.topic(name)
	if err != nil {
		return Topic{}, err
	}
	if err := e.readmit(t); err != nil {
		return Topic{}, err
	}
	before := t.view()
	after, err := patch.apply(before)
	if err != nil || after == before {
		return before, err
	}
	if err := e.makeGrown(t, after); err != nil {
		return Topic{}, fmt.Errorf("engine: alter topic %s: %w", name, err)
	}
	after, err = e.meta.Update(name, t.info.ID, patch.edit)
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
	e.emit(TopicAltered{now})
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
			t.engine.emit(LimitsSet{p.key, limits.MaxInFlight, limits.MaxAckedAhead})
		}
		p.queue.mu.Unlock()
	}
}

// edit applies the patch to the metastore's present record, so that settings outside the patch keep
// their value.
func (patch TopicPatch) edit(now *Topic) (err error) {
	*now, err = patch.apply(*now)
	return err
}

// apply returns the settings after the patch, or an error that wraps ErrInvalid.
func (patch TopicPatch) apply(t Topic) (Topic, error) {
	if patch == (TopicPatch{}) {
		return t, fmt.Errorf("%w: the patch is empty", ErrInvalid)
	}
	spec := TopicSpec{Partitions: int(t.Partitions), RetentionMs: t.RetentionMs, MaxInFlight: int(t.MaxInFlight), MaxAckedAhead: int(t.MaxAckedAhead)}
	if patch.RetentionMs != nil {
		spec.RetentionMs = *patch.RetentionMs
	}
	if patch.MaxInFlight != nil {
		spec.MaxInFlight = *patch.MaxInFlight
	}
	if patch.MaxAckedAhead != nil {
		spec.MaxAckedAhead = *patch.MaxAckedAhead
	}
	if patch.Partitions != nil {
		if spec.Partitions = *patch.Partitions; spec.Partitions < int(t.Partitions) {
			return t, fmt.Errorf("%w: %d partitions, the topic has %d and cannot shrink", ErrInvalid, spec.Partitions, t.Partitions)
		}
	}
	spec = spec.withDefaults()
	if err := spec.validate(); err != nil {
		return t, err
	}
	t.RetentionMs, t.Partitions = spec.RetentionMs, int32(spec.Partitions)
	t.MaxInFlight, t.MaxAckedAhead = int32(spec.MaxInFlight), int32(spec.MaxAckedAhead)
	return t, nil
}
