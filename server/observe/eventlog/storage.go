package eventlog

import (
	"errors"
	"log/slog"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/segment"
	"narad/wal"
)

// walLine returns the log line for an event of the WAL.
func walLine(v wal.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case wal.Recovered:
		return slog.LevelInfo, "WAL recovered",
			[]any{"messages_to_dispatch", v.Next - v.Checkpoint, "segments", v.Segments}
	case wal.TailCut:
		level = slog.LevelInfo // the usual result of a crash
		if v.Whole {
			level = slog.LevelWarn
		}
		return level, "WAL: truncated a torn write",
			[]any{"file", v.File, "offset", v.Offset, "bytes", v.Bytes, "cause", v.Cause}
	case wal.Damaged:
		return damageLine(v)
	case wal.CheckpointIgnored:
		return slog.LevelError, "WAL: checkpoint is corrupt; dispatching all retained messages again",
			[]any{"error", v.Err}
	case wal.NamesLost:
		return slog.LevelWarn, "WAL: replaced a corrupt names file; partitions may store a few duplicates",
			[]any{"file", v.File, "error", v.Err}
	case wal.BatchSynced:
		if v.Err != nil {
			return slog.LevelError, "WAL: could not store messages",
				[]any{"messages", v.Records, "error", v.Err}
		}
	case wal.Failed:
		return slog.LevelError, "WAL failed: every produce gets 500 until this process is restarted",
			[]any{"error", v.Err}
	case wal.RollFailed:
		return slog.LevelError, "WAL: could not create a new segment",
			[]any{"file", v.File, "error", v.Err}
	case wal.SegmentPrepared:
		if v.Err != nil {
			return slog.LevelWarn, "WAL: could not preallocate a segment; the next one will grow on demand",
				[]any{"error", v.Err}
		}
	case wal.SegmentRemoved:
		if v.Err != nil {
			return slog.LevelWarn, "WAL: could not remove a dispatched segment", []any{"error", v.Err}
		}
	case wal.CheckpointStored:
		if v.Err != nil {
			return slog.LevelWarn, "WAL: could not write the checkpoint", []any{"error", v.Err}
		}
	case wal.CheckpointSynced:
		if v.Err != nil {
			return slog.LevelWarn, "WAL: could not sync the checkpoint", []any{"error", v.Err}
		}
	}
	return slog.LevelDebug, "", nil
}

// damageLine returns the log line for corrupt WAL records.
func damageLine(v wal.Damaged) (level slog.Level, text string, attrs []any) {
	attrs = []any{
		"file", v.File, "offset", v.Offset, "bytes", v.Bytes, "first", v.First, "last", v.Next - 1,
		"cause", v.Cause,
	}
	switch {
	case v.Lost == 0:
		return slog.LevelWarn, "WAL: found corrupt records that were already dispatched; no message is lost", attrs
	case v.Err != nil:
		return slog.LevelError, "WAL: accepted messages are corrupt and lost, and their bytes could not be saved: copy the file",
			append(attrs, "messages", v.Lost, "error", v.Err)
	}
	return slog.LevelError, "WAL: accepted messages are corrupt and lost; their bytes are saved next to the file, and all others will be dispatched",
		append(attrs, "messages", v.Lost, "kept", v.Kept)
}

// logLine returns the log line for an event of a partition's log.
func logLine(k engine.Key, v segment.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case segment.Recovered:
		if v.Gap > 0 {
			return slog.LevelError, "partition log recovered with unreadable offsets",
				partitionAttrs(k, "offsets", v.Gap, "next", v.Next)
		}
		if v.TailCut > 0 {
			return slog.LevelInfo, "partition log: truncated a torn write",
				partitionAttrs(k, "bytes", v.TailCut, "next", v.Next)
		}
	case segment.CommitFailed:
		if errors.Is(v.Err, vfs.ErrUnlinked) {
			return slog.LevelError, "partition log: its open file was removed or replaced; " +
					"put it back, or consume its messages before a restart",
				partitionAttrs(k, "error", v.Err)
		}
		return slog.LevelWarn, "partition log: a commit was not confirmed",
			partitionAttrs(k, "error", v.Err)
	case segment.Poisoned:
		return slog.LevelError, "partition log: the disk may have lost writes; closing the log and recovering it from disk",
			partitionAttrs(k, "error", v.Err)
	case segment.CorruptRead:
		return slog.LevelError, "partition log: a record is unreadable",
			partitionAttrs(k, "offset", v.Offset, "file", v.File, "position", v.At, "cause", v.Cause)
	}
	return slog.LevelDebug, "", nil
}

// consumerDamage returns a warning if a consumer state file is corrupt.
func consumerDamage(v event.LeaseTableOpened) (level slog.Level, text string, attrs []any) {
	var damage error
	for _, slot := range v.Report.Slots.Slot {
		if slot.Err != nil && !errors.Is(slot.Err, committer.ErrBlank) {
			damage = errors.Join(damage, slot.Err)
		}
	}
	damage = errors.Join(damage, v.Report.OffsetErr)
	if damage == nil {
		return slog.LevelDebug, "", nil
	}
	return slog.LevelWarn, "consumer state is corrupt: recently acked messages may be redelivered",
		partitionAttrs(v.Key, "error", damage)
}

// consumerLine returns the log line for an event of the committer.
func consumerLine(v committer.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case committer.TickLate:
		return slog.LevelWarn, committer.TickLateText,
			[]any{
				"partitions", v.Partitions, "flush_took", v.Took.String(),
				"interval", v.Interval.String(),
			}
	case committer.WriteoutLate:
		return slog.LevelWarn, committer.WriteoutLateText,
			[]any{
				"partitions", v.Partitions, "oldest", v.Oldest.String(),
				"durability_interval", v.Interval.String(),
			}
	case committer.Abandoned:
		if v.Retired {
			return slog.LevelDebug, "", nil
		}
		return slog.LevelError, committer.AbandonedText, consumerAttrs(v.Key)
	case committer.Primed:
		return consumerFailure("consumer offsets could not be read or prepared", v.Key, v.Err)
	case committer.WindowWritten:
		return consumerFailure("consumer offsets could not be written", v.Key, v.Err)
	case committer.WrittenOut:
		return consumerFailure("consumer offsets could not be made durable", v.Key, v.Err)
	case committer.OffsetFileWritten:
		return consumerFailure("consumer.offset could not be updated", v.Key, v.Err)
	case committer.Reopened:
		return consumerFailure("consumer.ahead could not be reopened", v.Key, v.Err)
	case committer.Closed:
		if v.Err != nil {
			return slog.LevelError, "the last acks are not on disk: acked messages may be redelivered",
				[]any{"error", v.Err}
		}
	}
	return slog.LevelDebug, "", nil
}

// consumerFailure returns a warning for an operation that will be retried, or nothing if err is
// nil.
func consumerFailure(text string, k base.Key, err error) (slog.Level, string, []any) {
	if err == nil {
		return slog.LevelDebug, "", nil
	}
	return slog.LevelWarn, text, append(consumerAttrs(k), "error", err)
}

func consumerAttrs(k base.Key) []any { return []any{"topic", k.Topic, "partition", k.Partition} }
