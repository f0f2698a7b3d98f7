package engine

import (
	"narad/engine/private"
	"narad/engine/schedule"
	"narad/env"
	"time"
)

// PartitionStats is the current state of a partition, as returned by [Engine.Stats].
type PartitionStats struct {
	Partition     int32
	Oldest        int64 // lowest retained offset
	HighWatermark int64 // the next offset; everything below is visible
	Committed     int64 // the frontier: all offsets up to and including it are settled; -1 for none
	Leases        int   // live leases
	AckedAhead    int   // settled offsets above the frontier
	// In a tracked topic, each open message without a lease counts as one of these. Waiting
	// includes the records that the engine has not examined yet, behind some thousands of due
	// messages.
	Waiting, Delayed, Dying int64
	Refused                 error // why the partition cannot be served; if set, only Partition is valid
}

// Describe returns a snapshot of a topic and its partitions from memory. It does no I/O, so it is
// cheap enough to poll, but it has no figures for partitions that have not been used since [Open];
// Stats opens those. It returns [ErrTopicNotFound] or [ErrClosed] on failure.
func (e *core) Describe(name string) (private.TopicView, error) {
	if !e.gate.Enter() {
		return private.TopicView{}, ErrClosed
	}
	defer e.gate.Leave()
	t, err := e.topic(name)
	if err != nil {
		return private.TopicView{}, err
	}
	parts := t.Partitions()
	v := private.TopicView{
		Topic:      t.view(),
		Parked:     t.waiting.Live(),
		Placed:     t.placed.Load(),
		Partitions: make([]private.PartitionView, len(parts)),
	}
	v.Family = e.meta.State().FamilyOf(&v.Topic)
	if v.Topic.Schedule != "" {
		v.Schedule = new(schedule.StatusOf(e.meta.State(), name, time.UnixMilli(e.env.Wall().UnixMilli())))
	}
	if v.Topic.MaxSizeBytes > 0 {
		v.EstimatedBytes = t.size.estimate()
	}
	if err := t.whyRefused(); err != nil {
		v.Refused = err.Error()
	}
	for i, p := range parts {
		v.Partitions[i] = p.View()
	}
	for _, spill := range e.SpillLogs() {
		ofTopic := spill.Topic == name && spill.Incarnation == t.info.ID
		if !ofTopic || int(spill.Partition) >= len(parts) {
			continue
		}
		p := &v.Partitions[spill.Partition]
		if p.Spilled == nil {
			p.Spilled = &spill
		} else { // the partition has a dedup log as well
			p.Spilled.Messages += spill.Messages
		}
	}
	return v, nil
}

// LoadStats reads a partition's state from disk if Describe does not have it, which is needed at
// most once per run. It opens the log, and closes it again unless another task has used it in the
// meantime. If another task is using the partition, LoadStats returns without waiting. It never
// changes consumer state, but has the ledger opened if it finds delayed or dying messages.
func (e *core) LoadStats(topic string, partition int32) error {
	if !e.gate.Enter() {
		return ErrClosed
	}
	defer e.gate.Leave()
	t, err := e.topic(topic)
	if err != nil {
		return err
	}
	if partition == AnyPartition {
		return nil
	}
	if err := t.checkPartition(partition); err != nil {
		return err
	}
	p := t.Partitions()[partition]
	return p.NoteOutcome(p.LoadStats())
}

// CommittedAt returns the commit time of the record at offset, in Unix milliseconds on this node's
// wall clock. It reads the record, but does not open the log or count as a use. For a closed log it
// only knows the lowest unsettled record, and only after LoadStats. ok is false if the time is
// unknown or the record is unreadable.
func (e *core) CommittedAt(topic string, partition int32, offset int64) (ms int64, ok bool) {
	if !e.gate.Enter() {
		return 0, false
	}
	defer e.gate.Leave()
	t, err := e.topic(topic)
	if err != nil || partition == AnyPartition || t.checkPartition(partition) != nil {
		return 0, false
	}
	return t.Partitions()[partition].CommittedAt(offset)
}

// QueueStates returns the number of queue states in memory, for leak detection. Those of a deleted
// topic linger for about a second (PUMP-13).
func (e *core) QueueStates() int {
	return e.shared.QueueStates()
}

// Now returns the current time on the clock used for event timestamps.
func (e *core) Now() env.Instant { return e.env.Now() }

// CountExpired describes the messages of a local partition that would be removed if they expired at
// the age of retentionMs. It opens the partition, and reads the backlog of a tracked one. The count
// may be too high, because it ignores that a segment waits for its last record.
func (e *core) CountExpired(topic string, partition int32, retentionMs int64) (x private.Expired, _ error) {
	if !e.gate.Enter() {
		return x, ErrClosed
	}
	defer e.gate.Leave()
	t, err := e.topic(topic)
	if err != nil {
		return x, err
	}
	if err := t.checkPartition(partition); err != nil {
		return x, err
	}
	return t.Partitions()[partition].CountExpired(e.retention, retentionMs)
}
