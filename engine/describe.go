package engine

import (
	"narad/committer"
	"narad/env"
	"narad/inflight"
	"narad/segment"
)

// TopicView describes a topic as far as memory knows it.
type TopicView struct {
	Topic  Topic
	Parked int // consume requests that wait
	// its directory is where its name leads; false after a purge until the disk has renamed it
	Placed     bool
	Refused    string // why the whole topic cannot be served; empty: it can, as far as is known
	Partitions []PartitionView
}

// PartitionView describes a partition as far as memory knows it.
type PartitionView struct {
	Partition int32
	Elsewhere bool   // another node owns it, and only Parked is known here
	Open      bool   // the log is
	Refused   string // why the partition cannot be served; empty if the last use found it in order

	// LogKnown reports whether the fields below are known: the log is open, was open since the
	// start, or was examined by Learn.
	LogKnown      bool
	Oldest        int64 // lowest retained offset
	HighWatermark int64 // the next offset
	Segments      int
	Bytes         int64
	FirstMs       int64 // commit time of the oldest record, in unix milliseconds; 0: not known

	// ConsumerKnown reports the same for the consumer state.
	ConsumerKnown bool
	Committed     int64 // the frontier, -1 for none
	AckedAhead    int
	Leases        int
	// the lease table is in memory, and its files hold all of it, perhaps not durably yet
	Written bool

	// messages that wait because the partition takes none; nil if it does, as far as is known
	Parked *ParkedLog
}

// Lag is the number of messages above the frontier, settled or not. It is 0 if that is not known.
func (v *PartitionView) Lag() int64 {
	if !v.LogKnown || !v.ConsumerKnown {
		return 0
	}
	return max(v.HighWatermark-v.Committed-1, 0)
}

// Missed is the number of messages that retention removed before they were consumed, as long as the
// frontier has not passed them.
func (v *PartitionView) Missed() int64 {
	if !v.LogKnown || !v.ConsumerKnown {
		return 0
	}
	return max(v.Oldest-v.Committed-1, 0)
}

// seen is the last known state of a partition's log and consumer state, from memory when they were
// closed or from their files. Neither changes while it is closed. queueState.mu guards it.
type seen struct {
	log    bool
	oldest int64
	hw     int64
	extent segment.Extent

	consumer  bool
	committed int64
	ahead     int

	head   int64 // the lowest unsettled offset at the time of Learn
	headMs int64 // its commit time, 0 if not known
}

func (s *seen) closing(log *segment.Log) {
	s.log, s.oldest, s.hw, s.extent = true, log.Oldest(), log.HighWatermark(), log.Extent()
}

func (s *seen) dropping(table *inflight.Table) {
	s.consumer, s.committed, s.ahead = true, table.Committed(), table.AckedAhead()
}

// Describe describes a topic from memory: it opens nothing and does no I/O. Learn finds the rest.
func (e *Engine) Describe(name string) (TopicView, error) {
	if !e.gate.enter() {
		return TopicView{}, ErrClosed
	}
	defer e.gate.leave()
	t, err := e.topic(name)
	if err != nil {
		return TopicView{}, err
	}
	parts := t.partitions()
	v := TopicView{Topic: t.view(), Parked: t.waiting.Live(), Placed: t.placed.Load(), Partitions: make([]PartitionView, len(parts))}
	if err := t.whyRefused(); err != nil {
		v.Refused = err.Error()
	}
	for i, p := range parts {
		v.Partitions[i] = p.view()
	}
	for _, parked := range e.Parked() {
		if p := int(parked.Partition); parked.Topic == name && parked.Incarnation == t.info.ID && p < len(parts) {
			v.Partitions[p].Parked = &parked
		}
	}
	return v, nil
}

func (p *partition) view() PartitionView {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	v := PartitionView{Partition: p.index, Elsewhere: !p.here(), Open: p.log != nil}
	if r := p.refusal.Load(); r != nil {
		v.Refused = r.err.Error()
	}
	s := p.seen
	if p.log != nil {
		s.closing(p.log)
	}
	if p.queue.table != nil && p.queue.holder == p {
		s.dropping(p.queue.table)
		v.Leases, v.Written = p.queue.table.Leases(), p.queue.table.Version() == p.queue.stored
	}
	v.LogKnown, v.Oldest, v.HighWatermark = s.log, s.oldest, s.hw
	v.Segments, v.Bytes, v.FirstMs = s.extent.Segments, s.extent.Bytes, s.extent.FirstMs
	v.ConsumerKnown, v.Committed, v.AckedAhead = s.consumer, s.committed, s.ahead
	return v
}

// Learn reads the state of a partition from its files if Describe does not know it. That is needed
// at most once between two starts. Learn opens the log as a first use would, and closes it again
// unless another task has used it meanwhile. If another task is using the partition, Learn does not
// wait and learns nothing. It delivers no message and leaves consumer state as it is.
func (e *Engine) Learn(topic string, partition int32) error {
	if !e.gate.enter() {
		return ErrClosed
	}
	defer e.gate.leave()
	t, err := e.topic(topic)
	if err != nil {
		return err
	}
	if err := t.checkPartition(partition); err != nil || partition == AnyPartition {
		return err
	}
	p := t.partitions()[partition]
	return p.judged(p.learn())
}

func (p *partition) learn() error {
	if v := p.view(); v.LogKnown && v.ConsumerKnown || !p.queue.fence.TryLock() {
		return nil
	}
	defer p.queue.fence.Unlock()
	if log, _, err := p.opened(); log != nil || err != nil {
		if err != nil {
			return err
		}
		return p.learnConsumer(log)
	}
	since := p.topic.engine.env.Now()
	log, err := p.openLogLocked()
	if err != nil {
		return err
	}
	err = p.learnConsumer(log)
	p.closeUnused(log, since)
	return err
}

// learnConsumer needs p.queue.fence, so that no task creates the lease table meanwhile.
func (p *partition) learnConsumer(log *segment.Log) error {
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
	head, headMs := max(state.Committed+1, log.Oldest()), int64(0)
	if rec, err := log.View(head); err == nil { // there may be no record, or it may be unreadable
		headMs = rec.CommittedMs
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.seen.head, p.seen.headMs = head, headMs
	p.seen.consumer, p.seen.committed, p.seen.ahead = true, state.Committed, len(state.Ahead)
	return nil
}

// CommittedAt returns the commit time of the record at an offset, in unix milliseconds on the wall
// clock of this node. It reads the record, but opens no log and does not count as a use. For a
// closed log it knows only the lowest unsettled record, and only after Learn. ok is false if the
// time is not known or the record cannot be read.
func (e *Engine) CommittedAt(topic string, partition int32, offset int64) (ms int64, ok bool) {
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
	return p.seen.headMs, p.seen.headMs != 0 && p.seen.head == offset
}

// QueueStates returns the number of queue states in memory: those of all topics, and for about a
// second those of topics that are gone (PUMP-13). Use it to look for leaks.
func (e *Engine) QueueStates() int {
	e.queueStates.mu.Lock()
	defer e.queueStates.mu.Unlock()
	return len(e.queueStates.byKey)
}

// Now returns the time on the clock of the events.
func (e *Engine) Now() env.Instant { return e.env.Now() }
