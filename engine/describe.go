package engine

import (
	"narad/committer"
	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/ledger"
	"narad/internal/private"
	"narad/segment"
)

// cachedState is the last known state of a partition's log and consumer state, captured when they
// were closed or read from their files. Neither changes while closed. The caller provides locking.
type cachedState struct {
	// The small fields are adjacent to save padding.
	log      bool // the four fields from oldest are known
	consumer bool // ahead, and the fields from committed to openAt, are known
	tracked  bool
	ahead    int32 // acks above committed

	oldest    int64
	oldestEnd int64
	hw        int64
	extent    segment.Extent

	committed int64
	open      ledger.Stats
	openAt    env.Instant // when open was counted

	head   int64 // the lowest unsettled offset when LoadStats or loadHead ran
	headMs int64 // its commit time, 0 if not known
}

// noteLog caches the state of an open log.
func (s *cachedState) noteLog(log *segment.Log) {
	s.log = true
	s.oldest = log.Oldest()
	s.oldestEnd = log.OldestEnd()
	s.hw = log.HighWatermark()
	s.extent = log.Extent()
}

// noteTable caches the state of an open lease table. If the log is open, noteLog must come first,
// because the ledger counts its messages up to the high watermark.
func (s *cachedState) noteTable(q *queueState) {
	s.consumer = true
	s.committed = q.table.Committed()
	s.ahead = int32(q.table.AckedAhead())
	s.tracked = q.tracker != nil
	if s.tracked {
		s.open = q.tracker.ledger.Stats(s.hw)
		s.openAt = q.holder.topic.engine.env.Now()
	}
}

// fill sets the fields of v that describe the log and the consumer state.
func (s *cachedState) fill(v *private.PartitionView) {
	v.LogKnown = s.log
	v.Oldest = s.oldest
	v.OldestEnd = s.oldestEnd
	v.HighWatermark = s.hw
	v.Segments = s.extent.Segments
	v.Bytes = s.extent.Bytes
	v.FirstMs = s.extent.FirstMs
	v.ConsumerKnown = s.consumer
	v.Committed = s.committed
	v.AckedAhead = int(s.ahead)
	v.Tracked = s.tracked
	v.Waiting = s.open.Waiting
	v.Delayed = s.open.Delayed
	v.Dying = s.open.Dying
}

// noteFiles caches consumer state read from disk. headMs is the commit time of head, the lowest
// unsettled offset, or 0 if that record is unreadable.
func (s *cachedState) noteFiles(state committer.State, head, headMs int64) {
	s.head = head
	s.headMs = headMs
	s.consumer = true
	s.committed = state.Committed
	s.ahead = int32(len(state.Ahead))
}

// committedAt returns the commit time of offset if noteFiles cached it.
func (s *cachedState) committedAt(offset int64) (ms int64, ok bool) {
	return s.headMs, s.headMs != 0 && s.head == offset
}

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
	if !e.gate.enter() {
		return private.TopicView{}, ErrClosed
	}
	defer e.gate.leave()
	t, err := e.topic(name)
	if err != nil {
		return private.TopicView{}, err
	}
	parts := t.partitions()
	v := private.TopicView{
		Topic:      t.view(),
		Parked:     t.waiting.Live(),
		Placed:     t.placed.Load(),
		Partitions: make([]private.PartitionView, len(parts)),
	}
	if err := t.whyRefused(); err != nil {
		v.Refused = err.Error()
	}
	for i, p := range parts {
		v.Partitions[i] = p.view()
	}
	fanoutOnly := t.fanoutOnly() // after the views, any of which may show a consumer
	for i := range v.Partitions {
		v.Partitions[i].FanoutOnly = fanoutOnly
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

// view combines the live state of whatever is open with the cached state of whatever is closed.
func (p *partition) view() private.PartitionView {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	v := private.PartitionView{Partition: p.index, Elsewhere: !p.here(), Open: p.log != nil, Shift: p.shift}
	v.Sealed = p.phase() == event.Sealed
	if r := p.refusal.Load(); r != nil {
		v.Refused = r.err.Error()
	}
	if p.replica != nil {
		if t := p.replica.tenure.Load(); t != nil {
			v.Term = t.term.Number()
		}
	}

	if now := p.topic.settings.Load(); now.DeliveryPaused && now.RetentionMs > 0 {
		v.PausedExpiring = p.expiring.Load()
	}

	s := p.cached
	if p.log != nil {
		s.noteLog(p.log)
	}
	if p.queue.table != nil && p.queue.holder == p {
		s.noteTable(p.queue)
		v.Leases = p.queue.table.Leases()
		v.Written = p.queue.table.Version() == p.queue.stored
		if t := p.queue.tracker; t != nil {
			v.AtLimit = string(t.ledger.AtLimit(p.highWatermark()))
			v.LedgerFailing = t.journalRetry.failing.Load() || t.spillRetry.failing.Load()
		}
	}
	s.fill(&v)
	p.fillPin(&v)
	if p.topic.showsConsumer(&v) {
		p.topic.noteConsumer()
	}
	if v.Waiting > 0 { // messages keep waiting while the partition is closed
		v.OverdueMs = s.open.OverdueMs + p.topic.engine.env.Now().Sub(s.openAt).Milliseconds()
	}
	return v
}

// LoadStats reads a partition's state from disk if Describe does not have it, which is needed at
// most once per run. It opens the log, and closes it again unless another task has used it in the
// meantime. If another task is using the partition, LoadStats returns without waiting. It never
// changes consumer state, but has the ledger opened if it finds delayed or dying messages.
func (e *core) LoadStats(topic string, partition int32) error {
	if !e.gate.enter() {
		return ErrClosed
	}
	defer e.gate.leave()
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
	p := t.partitions()[partition]
	return p.noteOutcome(p.loadStats())
}

func (p *partition) loadStats() error {
	if v := p.view(); v.LogKnown && v.ConsumerKnown {
		return nil
	}
	if !p.queue.fence.TryLock() {
		return nil // another task is using the partition
	}
	defer p.queue.fence.Unlock()

	log, _, err := p.opened()
	if err != nil {
		return err
	}
	if log != nil {
		return p.loadConsumerStats(log)
	}

	since := p.topic.engine.env.Now()
	log, err = p.openLogLocked()
	if err != nil {
		return err
	}
	err = p.loadConsumerStats(log)
	p.closeUnused(log, since)
	return err
}

// loadConsumerStats reads the consumer state and the ledger into p.cached. It requires
// p.queue.fence, so that the lease table is not created concurrently.
func (p *partition) loadConsumerStats(log *segment.Log) error {
	if p.view().ConsumerKnown {
		return nil
	}
	dir, err := p.topic.engine.root.OpenDir(p.path())
	if err != nil {
		return err
	}
	defer dir.Close()
	state, _, err := committer.Recover(dir, p.identity(), log.HighWatermark())
	if err != nil {
		return err
	}
	stored, err := p.readLedger(dir)
	if err != nil {
		return err
	}

	head := max(state.Committed+1, log.Oldest(), stored.Mark)
	var headMs int64
	if rec, err := log.View(head); err == nil { // there may be no record, or it may be unreadable
		headMs = rec.CommittedMs
	}

	var open ledger.Stats
	tracked := p.tracked()
	if tracked {
		l := p.newLedger(stored.State, inflight.State{Committed: state.Committed, Ahead: state.Ahead}, nil)
		l.DropBelow(log.Oldest())
		open = l.Stats(log.HighWatermark())
	}
	// These change with time, but only in an open ledger.
	if open.Delayed+open.Dying > 0 || len(stored.Leases) > 0 {
		p.topic.engine.trackers.want(p)
	}

	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.cached.noteFiles(state, head, headMs)
	if tracked {
		e := p.topic.engine.env
		if headMs != 0 { // the ledger does not know the age of the record at its mark
			open.OverdueMs = max(open.OverdueMs, e.Wall().UnixMilli()-p.shift.Local(headMs))
		}
		p.cached.tracked = true
		p.cached.open = open
		p.cached.openAt = e.Now()
	}
	return nil
}

// CommittedAt returns the commit time of the record at offset, in Unix milliseconds on this node's
// wall clock. It reads the record, but does not open the log or count as a use. For a closed log it
// only knows the lowest unsettled record, and only after LoadStats. ok is false if the time is
// unknown or the record is unreadable.
func (e *core) CommittedAt(topic string, partition int32, offset int64) (ms int64, ok bool) {
	if !e.gate.enter() {
		return 0, false
	}
	defer e.gate.leave()
	t, err := e.topic(topic)
	if err != nil || partition == AnyPartition || t.checkPartition(partition) != nil {
		return 0, false
	}
	p := t.partitions()[partition]
	log, _, err := p.opened()
	if err != nil {
		return 0, false
	}
	if log == nil {
		return p.headAt(offset)
	}
	rec, err := log.View(offset)
	return rec.CommittedMs, err == nil
}

func (p *partition) headAt(offset int64) (ms int64, ok bool) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.cached.committedAt(offset)
}

// QueueStates returns the number of queue states in memory, for leak detection. Those of a deleted
// topic linger for about a second (PUMP-13).
func (e *core) QueueStates() int {
	e.queueStates.mu.Lock()
	defer e.queueStates.mu.Unlock()
	return len(e.queueStates.byKey)
}

// Now returns the current time on the clock used for event timestamps.
func (e *core) Now() env.Instant { return e.env.Now() }
