package observe

import (
	"time"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/dispatch"
	"narad/segment"
	"narad/wal"
)

// Listen receives an event. Pass it as engine.Options.Listener.
func (o *Observer) Listen(v engine.Event) {
	if o.count(v) || o.debug {
		o.log.Listen(v)
	}
	if o.trace != nil {
		o.trace.listen(v)
	}
}

// count adds an event to the counters. loud reports whether it may deserve a log line; per-message
// events do not.
func (o *Observer) count(v engine.Event) (loud bool) {
	switch v := v.(type) {
	case event.Delivered:
		counters{o}.Delivered(v.Key, 1, v.Bytes)
	case event.Acked:
		counters{o}.Acked(v.Key, v.At)
	case dispatch.Stored:
		o.stored(v)
	case event.WAL:
		o.countWAL(v.Event)
		return true
	case event.Log:
		o.countLog(v.Key, v.Event)
		return true
	case event.Consumer:
		o.countConsumer(v.Event)
		return true
	case event.Withheld:
		if t := o.topics.topic(v.Key.Topic); t != nil && v.Outcome >= inflight.InFlightCap && int(v.Outcome-inflight.InFlightCap) < len(t.withheld) {
			t.withheld[v.Outcome-inflight.InFlightCap].Add(1)
		}
	case event.LeaseEnded:
		o.ended(v.Key.Topic, endingOf(v.Cause), 1)
	case event.LeasesExpired:
		o.ended(v.Key.Topic, endedExpired, v.Count)
	case event.LeaseExtended:
		if t := o.topics.topic(v.Key.Topic); t != nil {
			t.extended.Add(1)
		}
	case event.HandleRefused:
		if t := o.topics.topic(v.Key.Topic); t != nil {
			t.handles.Add(1)
		}
	case event.LedgerChanged:
		o.countTracked(v.Key.Topic, v)
	case event.Accepted, dispatch.Dispatched, dispatch.Recognised, event.Leased, event.ConsumerSnapshot, event.WaiterJoined, event.WaiterLeft, event.WaiterServed,
		event.PumpPass, event.PumpPutBack, event.Replayed:
	default:
		o.countRare(v)
		return true
	}
	return false
}

// counters counts delivered and settled messages.
type counters struct{ o *Observer }

// Delivered implements [engine.Counters].
func (t counters) Delivered(key engine.Key, messages, bytes int) {
	if p := t.o.topics.part(key); p != nil {
		p.consumed.Add(uint64(messages))
		p.consumedBytes.Add(uint64(bytes))
	}
}

// Acked implements [engine.Counters].
func (t counters) Acked(key engine.Key, at env.Instant) {
	if p := t.o.topics.part(key); p != nil {
		p.acked.Add(1)
		p.late.acked(at)
	}
}

func (o *Observer) ended(topic string, how, n int) {
	if t := o.topics.topic(topic); t != nil {
		t.ended[how].Add(uint64(n))
	}
}

func (o *Observer) stored(v dispatch.Stored) {
	o.node.commitSeconds.took(v.Took)
	o.node.commitRecords.observe(int64(v.Records))
}

// countRare counts infrequent events.
func (o *Observer) countRare(v engine.Event) {
	switch v := v.(type) {
	case event.TopicOpened:
		o.topics.add(&v.Topic)
	case event.TopicCreated:
		o.topics.add(&v.Topic)
	case event.TopicAltered:
		o.topics.add(&v.Topic)
	case event.TopicPurged:
		o.topics.add(&v.Topic)
	case event.TopicDeleted:
		o.topics.remove(v.Name)
	case event.CorruptSkipped:
		if p := o.topics.part(v.Key); p != nil {
			p.corrupt.Add(1)
		}
	case event.FrontierJumped:
		// In a tracked topic most of the gap may have been acked, so OpenExpired counts instead.
		if p := o.topics.part(v.Key); p != nil && !v.Tracked {
			p.jumps.Add(1)
			p.jumped.Add(uint64(max(v.Oldest-v.From-1, 0)))
		}
	case event.OpenExpired:
		if p := o.topics.part(v.Key); p != nil {
			p.jumps.Add(1)
			p.jumped.Add(uint64(v.Count))
		}
	case event.DeadLettered:
		o.countTracked(v.Key.Topic, v)
	case event.LedgerFailed:
		o.countTracked(v.Key.Topic, v)
	case event.RetentionRemoved:
		if p := o.topics.part(v.Key); p != nil {
			p.expired.Add(uint64(v.Records))
			p.expiredBytes.Add(uint64(v.Bytes))
		}
	case event.RetentionRun:
		o.node.retentionRun.took(v.Took)
		o.node.swept.Add(float64(v.Opened))
	case event.LeaseTableDropped:
		if v.Why == event.DropIdle {
			o.node.idle.Inc()
		}
	case dispatch.DestinationHung:
		o.node.hung.Inc()
	case dispatch.DestinationBehind:
		o.node.behind.Inc()
	case dispatch.RecordDiscarded:
		o.node.discarded.Inc()
	case dispatch.RecordHeld:
		o.node.held.Inc()
	default:
		o.countProblem(v)
	}
}

// countProblem counts errors.
func (o *Observer) countProblem(v engine.Event) {
	switch v := v.(type) {
	case dispatch.DispatchFailed:
		if v.Postponed() {
			break
		}
		o.node.fail(errDispatch)
		if t := o.topics.topic(v.Key.Topic); t != nil {
			t.failedCommits.Add(1)
		}
	case event.OpenFailed:
		o.node.fail(errCommit)
	case dispatch.DispatchStalled:
		o.node.fail(errStalled)
	case dispatch.SpillDamaged:
		o.node.fail(errDamaged)
	case dispatch.SpillFailed:
		o.node.fail(errSpill)
	case event.RetentionFailed:
		o.node.fail(errUnlink)
	case event.TidyFailed, event.RetireFailed:
		o.node.fail(errTidy)
	case event.FrontierClamped, event.LedgerCut:
		o.node.fail(errClamped)
	case event.PartitionRefused, event.TopicRefused:
		o.node.fail(errRefused)
	}
}

func (o *Observer) countWAL(v wal.Event) {
	switch v := v.(type) {
	case wal.BatchSynced:
		if v.Err == nil {
			o.node.walSync.took(v.Took)
			o.node.walRecords.observe(int64(v.Records))
			o.node.walBytes.observe(int64(v.Bytes))
			o.rates.accepted.Add(uint64(v.Records))
			o.rates.syncs.Add(1)
			o.rates.syncNanos.Add(uint64(max(v.Took, 0)))
		}
	case wal.Damaged:
		if v.Lost > 0 {
			o.node.fail(errDamaged)
		}
	case wal.Failed:
		o.node.fail(errWAL)
	case wal.RollFailed:
		o.node.fail(errRoll)
	case wal.SegmentPrepared:
		o.failed(v.Err, errPrepare)
	case wal.SegmentRemoved:
		o.failed(v.Err, errCompaction)
	case wal.CheckpointStored:
		o.failed(v.Err, errCheckpoint)
	case wal.CheckpointSynced:
		o.failed(v.Err, errCheckpoint)
	}
}

func (o *Observer) failed(err error, k errorKind) {
	if err != nil {
		o.node.fail(k)
	}
}

func (o *Observer) countLog(key engine.Key, v segment.Event) {
	switch v := v.(type) {
	case segment.Committed:
		if p := o.topics.part(key); p != nil {
			p.produced.Add(uint64(v.Records))
			p.producedBytes.Add(uint64(v.DataBytes))
			p.flushedBytes.Add(uint64(v.Bytes))
			p.flush.took(v.Took)
			if v.Syncs > 0 {
				p.fsync.took(v.SyncTook / time.Duration(v.Syncs))
			}
		}
	case segment.CommitFailed:
		o.node.fail(errCommit)
	case segment.Poisoned:
		o.node.fail(errPoisoned)
	case segment.CorruptRead:
		o.node.fail(errCorruptRead)
	case segment.Recovered:
		if v.Gap > 0 {
			o.node.fail(errGap)
		}
	}
}

func (o *Observer) countConsumer(v committer.Event) {
	switch v := v.(type) {
	case committer.WindowWritten:
		o.failed(v.Err, errOffsetsWrite)
		if p := o.topics.part(engine.Key{Topic: v.Key.Topic, Partition: v.Key.Partition}); p != nil && v.Err == nil {
			if late, ok := p.late.written(v); ok {
				o.node.trailCache.took(late)
			}
		}
	case committer.WrittenOut:
		o.failed(v.Err, errOffsetsSync)
		if p := o.topics.part(engine.Key{Topic: v.Key.Topic, Partition: v.Key.Partition}); p != nil && v.Err == nil {
			if late, ok := p.late.writtenOut(v); ok {
				o.writtenOut(late)
			}
		}
	case committer.TickDone:
		if v.Partitions > 0 {
			o.node.tick.took(v.Took)
			if v.Took > min(o.config.WriteoutInterval, o.config.CommitInterval) {
				o.node.missedTick.Inc()
			}
		}
	case committer.Primed:
		o.failed(v.Err, errOffsetsPrime)
	case committer.OffsetFileWritten:
		o.failed(v.Err, errOffsetsLevel)
	case committer.Reopened:
		o.failed(v.Err, errOffsetsReopen)
	case committer.Abandoned:
		if !v.Retired {
			o.node.stranded.Inc()
		}
	case committer.Closed:
		o.failed(v.Err, errOffsetsClose)
	}
}

// writtenOut records that acks reached the disk. As in the committer's own warning, more than twice
// the interval counts as late.
func (o *Observer) writtenOut(late time.Duration) {
	o.node.trailDisk.took(late)
	if late > 2*o.config.CommitInterval {
		o.node.missedWriteout.Inc()
	}
}
