package engine

import (
	"narad/committer"
	"narad/env"
	"narad/segment"
)

// Describe describes a topic from memory: it opens nothing and does no I/O. Learn finds the rest.
func (e *Engine) Describe(name string) (TopicView, error) {
	if !e.gate.Enter() {
		return TopicView{}, ErrClosed
	}
	defer e.gate.Leave()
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
	for _, parked := range e.Internals().Parked() {
		if p := int(parked.Partition); parked.Topic == name && parked.Incarnation == t.info.ID && p < len(parts) {
			v.Partitions[p].Parked = &parked
		}
	}
	return v, nil
}

func (p *partition) view() PartitionView {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	v := PartitionView{Partition: p.index, Elsewhere: !p.here(), Open: p.log != nil, Shift: p.shift}
	if r := p.refusal.Load(); r != nil {
		v.Refused = r.err.Error()
	}
	s := p.seen
	if p.log != nil {
		s.NoteLog(p.log)
	}
	if p.queue.table != nil && p.queue.holder == p {
		s.NoteTable(p.queue.table)
		v.Leases, v.Written = p.queue.table.Leases(), p.queue.table.Version() == p.queue.stored
	}
	s.Fill(&v)
	return v
}

// Learn reads the state of a partition from its files if Describe does not know it. A partition
// needs this at most once between two starts. Learn opens the log as a first use would, and closes
// it again unless another task has used it meanwhile. If another task is using the partition, Learn
// does not wait and learns nothing. It delivers no message and leaves consumer state as it is.
func (e Internals) Learn(topic string, partition int32) error {
	if !e.gate.Enter() {
		return ErrClosed
	}
	defer e.gate.Leave()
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
	p.seen.NoteFiles(state, head, headMs)
	return nil
}

// CommittedAt returns the commit time of the record at an offset, in unix milliseconds on the wall
// clock of this node. It reads the record, but opens no log and does not count as a use. For a
// closed log it knows only the lowest unsettled record, and only after Learn. ok is false if the
// time is not known or the record cannot be read.
func (e Internals) CommittedAt(topic string, partition int32, offset int64) (ms int64, ok bool) {
	if !e.gate.Enter() {
		return 0, false
	}
	defer e.gate.Leave()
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
	return p.seen.CommittedAt(offset)
}

// QueueStates returns the number of queue states in memory. It counts all topics, and for about a
// second also topics that are gone (PUMP-13). Use it to look for leaks.
func (e Internals) QueueStates() int {
	e.queueStates.mu.Lock()
	defer e.queueStates.mu.Unlock()
	return len(e.queueStates.byKey)
}

// Now returns the time on the clock of the events.
func (e Internals) Now() env.Instant { return e.env.Now() }
