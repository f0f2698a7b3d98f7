package metrics

import (
	"time"

	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/segment"
	"narad/wal"
)

// Listen adds an event to the counters. loud reports whether it may deserve a log line; per-message
// events do not.
func (m *Metrics) Listen(v engine.Event) (loud bool) {
	switch v := v.(type) {
	case event.Delivered:
		counters{m}.Delivered(v.Key, 1, v.Bytes)
	case event.Acked:
		if v.Nonce != 0 { // otherwise an operator has deleted the message
			counters{m}.Acked(v.Key, v.At, v.Committing)
		}
	case dispatch.Stored:
		m.stored(v)
	case dispatch.LoneAccepted:
		m.wal.accepted.Add(1)
	case event.WAL:
		m.countWAL(v.Event)
		return true
	case event.Log:
		m.countLog(v.Key, v.Event)
		return true
	case event.Consumer:
		m.countConsumer(v.Event)
		return true
	case event.Withheld:
		m.withheld(v)
	case event.LeaseEnded:
		m.ended(v.Key.Topic, endingOf(v.Cause), 1)
	case event.LeasesExpired:
		m.ended(v.Key.Topic, endedExpired, v.Count)
	case event.LeaseExtended:
		if t := m.topics.topic(v.Key.Topic); t != nil {
			t.extended.Add(1)
		}
	case event.HandleRefused:
		if t := m.topics.topic(v.Key.Topic); t != nil {
			t.handles.Add(1)
		}
	case event.LedgerChanged:
		m.countTracked(v.Key.Topic, v)
	case event.Accepted, dispatch.Dispatched, dispatch.Recognised, event.Leased,
		event.ConsumerSnapshot, event.WaiterJoined, event.WaiterLeft, event.WaiterServed,
		event.PumpPass, event.PumpPutBack, event.Replayed, event.ReplicaSaved:
		// These are frequent and have no series. Listing them keeps them from being loud.
	default:
		m.countRare(v)
		return true
	}
	return false
}

// counters counts delivered and settled messages.
type counters struct{ m *Metrics }

// Delivered implements [engine.Counters].
func (t counters) Delivered(key engine.Key, messages, bytes int) {
	if p := t.m.topics.part(key); p != nil {
		p.consumed.Add(uint64(messages))
		p.consumedBytes.Add(uint64(bytes))
	}
}

// Acked implements [engine.Counters].
func (t counters) Acked(key engine.Key, at env.Instant, committing bool) {
	p := t.m.topics.part(key)
	if p == nil {
		return
	}
	p.acked.Add(1)
	if committing { // no event would stop the clock of any other ack
		p.late.acked(at)
	}
}

// withheld counts a consume that a partition's limits held back.
func (m *Metrics) withheld(v event.Withheld) {
	t := m.topics.topic(v.Key.Topic)
	if t == nil {
		return
	}
	if i := int(v.Outcome) - int(inflight.InFlightCap); i >= 0 && i < len(t.withheld) {
		t.withheld[i].Add(1)
	}
}

// ended counts n leases that ended without an ack. how is an index in endingNames.
func (m *Metrics) ended(topic string, how, n int) {
	if t := m.topics.topic(topic); t != nil {
		t.ended[how].Add(uint64(n))
	}
}

func (m *Metrics) stored(v dispatch.Stored) {
	m.node.commitSeconds.took(v.Took)
	m.node.commitRecords.observe(int64(v.Records))
}

// countRare counts infrequent events.
func (m *Metrics) countRare(v engine.Event) {
	switch v := v.(type) {
	case event.TopicOpened:
		m.topics.add(&v.Topic)
	case event.TopicCreated:
		m.topics.add(&v.Topic)
	case event.TopicAltered:
		m.topics.add(&v.Topic)
	case event.TopicPurged:
		m.topics.add(&v.Topic)
	case event.TopicDeleted:
		m.topics.remove(v.Name)
	case event.SectorsLost:
		m.node.fail(errCorruptRead)
	case event.CorruptSkipped:
		if p := m.topics.part(v.Key); p != nil {
			p.corrupt.Add(1)
		}
	case event.FrontierJumped:
		// In a tracked topic most of the gap may have been acked, so OpenExpired counts instead.
		if p := m.topics.part(v.Key); p != nil && !v.Tracked {
			p.jumps.Add(1)
			p.jumped.Add(uint64(max(v.Oldest-v.From-1, 0)))
		}
	case event.OpenExpired:
		if p := m.topics.part(v.Key); p != nil {
			p.jumps.Add(1)
			p.jumped.Add(uint64(v.Count))
		}
	case event.DeadLettered:
		m.countTracked(v.Key.Topic, v)
	case event.LedgerFailed:
		m.countTracked(v.Key.Topic, v)
	case event.RetentionRemoved:
		if p := m.topics.part(v.Key); p != nil {
			p.expired.Add(uint64(v.Records))
			p.expiredBytes.Add(uint64(v.Bytes))
		}
	case event.Reclaimed:
		if p := m.topics.part(v.Key); p != nil {
			p.reclaimed.Add(uint64(v.Records))
			p.reclaimedBytes.Add(uint64(v.Bytes))
		}
	case event.Compacted:
		if p := m.topics.part(v.Key); p != nil {
			p.reclaimedBytes.Add(uint64(v.Bytes))
		}
	case event.RetentionRun:
		m.node.retentionRun.took(v.Took)
		m.node.swept.Add(float64(v.Opened))
	case event.LeaseTableDropped:
		if v.Why == event.DropIdle {
			m.node.idle.Inc()
		}
	case dispatch.DestinationHung:
		m.node.hung.Inc()
	case dispatch.DestinationBehind:
		m.node.behind.Inc()
	case dispatch.RecordDiscarded:
		m.node.discarded.Inc()
	case dispatch.RecordHeld:
		m.node.held.Inc()
	default:
		m.countProblem(v)
	}
}

// countProblem counts errors.
func (m *Metrics) countProblem(v engine.Event) {
	switch v := v.(type) {
	case dispatch.DispatchFailed:
		if v.Postponed() {
			break
		}
		m.node.fail(errDispatch)
		if t := m.topics.topic(v.Key.Topic); t != nil {
			t.failedCommits.Add(1)
		}
	case event.OpenFailed:
		m.node.fail(errCommit)
	case dispatch.DispatchStalled:
		m.node.fail(errStalled)
	case dispatch.SpillDamaged:
		m.node.fail(errDamaged)
	case dispatch.SpillFailed:
		m.node.fail(errSpill)
	case event.RetentionFailed:
		m.node.fail(errUnlink)
	case event.TidyFailed, event.RetireFailed:
		m.node.fail(errTidy)
	case event.FrontierClamped, event.LedgerCut:
		m.node.fail(errClamped)
	case event.PartitionRefused, event.TopicRefused:
		m.node.fail(errRefused)
	}
}

func (m *Metrics) countWAL(v wal.Event) {
	switch v := v.(type) {
	case wal.BatchSynced:
		if v.Err == nil {
			m.node.walSync.took(v.Took)
			m.node.walRecords.observe(int64(v.Records - v.Deferred))
			m.node.walBytes.observe(int64(v.Bytes))
			m.wal.accepted.Add(uint64(v.Records - v.Deferred))
			m.wal.syncs.Add(1)
			m.wal.syncNanos.Add(uint64(max(v.Took, 0)))
		}
	case wal.Damaged:
		if v.Lost > 0 {
			m.node.fail(errDamaged)
		}
	case wal.Failed:
		m.node.fail(errWAL)
	case wal.RollFailed:
		m.node.fail(errRoll)
	case wal.SegmentPrepared:
		m.failed(v.Err, errPrepare)
	case wal.SegmentRemoved:
		m.failed(v.Err, errCompaction)
	case wal.CheckpointStored:
		m.failed(v.Err, errCheckpoint)
	case wal.CheckpointSynced:
		m.failed(v.Err, errCheckpoint)
	}
}

// failed counts an error of kind k, unless err is nil.
func (m *Metrics) failed(err error, k errorKind) {
	if err != nil {
		m.node.fail(k)
	}
}

// countLog counts an event of a partition's log.
func (m *Metrics) countLog(key engine.Key, v segment.Event) {
	switch v := v.(type) {
	case segment.Committed:
		if p := m.topics.part(key); p != nil {
			p.produced.Add(uint64(v.Records))
			p.producedBytes.Add(uint64(v.DataBytes))
			p.flushedBytes.Add(uint64(v.Bytes))
		}
		m.node.logCommit.took(v.Took)
		if v.Syncs > 0 {
			m.node.logSync.took(v.SyncTook / time.Duration(v.Syncs))
		}
	case segment.CommitFailed:
		m.node.fail(errCommit)
	case segment.Poisoned:
		m.node.fail(errPoisoned)
	case segment.CorruptRead:
		m.node.fail(errCorruptRead)
	case segment.Recovered:
		if v.Gap > 0 {
			m.node.fail(errGap)
		}
	}
}

// countConsumer counts an event of the committer, which stores the consumer state.
func (m *Metrics) countConsumer(v committer.Event) {
	switch v := v.(type) {
	case committer.WindowWritten:
		if v.Err != nil {
			m.node.fail(errOffsetsWrite)
		} else {
			m.windowWritten(v)
		}
	case committer.WrittenOut:
		if v.Err != nil {
			m.node.fail(errOffsetsSync)
		} else {
			m.writtenOut(v)
		}
	case committer.TickDone:
		if v.Partitions > 0 {
			m.node.tick.took(v.Took)
			if v.Took > min(m.config.TickInterval, m.config.CommitInterval) {
				m.node.missedTick.Inc()
			}
		}
	case committer.Primed:
		m.failed(v.Err, errOffsetsPrime)
	case committer.OffsetFileWritten:
		m.failed(v.Err, errOffsetsLevel)
	case committer.Reopened:
		m.failed(v.Err, errOffsetsReopen)
	case committer.Abandoned:
		if !v.Retired {
			m.node.stranded.Inc()
		}
	case committer.Closed:
		m.failed(v.Err, errOffsetsClose)
	}
}

// windowWritten records that acks reached the page cache.
func (m *Metrics) windowWritten(v committer.WindowWritten) {
	p := m.topics.part(engine.Key{Topic: v.Key.Topic, Partition: v.Key.Partition})
	if p == nil {
		return
	}
	if late, ok := p.late.written(v); ok {
		m.node.trailCache.took(late)
	}
}

// writtenOut records that acks reached the disk. As in the committer's own warning, more than twice
// the interval counts as late.
func (m *Metrics) writtenOut(v committer.WrittenOut) {
	p := m.topics.part(engine.Key{Topic: v.Key.Topic, Partition: v.Key.Partition})
	if p == nil {
		return
	}
	late, ok := p.late.writtenOut(v)
	if !ok {
		return
	}
	m.node.trailDisk.took(late)
	if late > 2*m.config.CommitInterval {
		m.node.missedWriteout.Inc()
	}
}
