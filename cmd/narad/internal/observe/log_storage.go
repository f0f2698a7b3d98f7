package observe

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

func walLine(v wal.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case wal.Recovered:
		return slog.LevelInfo, "ingress log recovered", []any{"messages_to_dispatch", v.Next - v.Checkpoint, "segments", v.Segments}
	case wal.TailCut:
		level = slog.LevelInfo // the usual result of a crash
		if v.Whole {
			level = slog.LevelWarn
		}
		return level, "ingress log: an unfinished write at its end was cut off", []any{"file", v.File, "offset", v.Offset, "bytes", v.Bytes, "cause", v.Cause}
	case wal.Damaged:
		return damageLine(v)
	case wal.CheckpointIgnored:
		return slog.LevelError, "ingress log: its checkpoint is damaged; all messages that the log still holds are dispatched again", []any{"error", v.Err}
	case wal.NamesLost:
		return slog.LevelWarn, "ingress log: the file of its names is damaged and replaced; partitions may store a few messages twice",
			[]any{"file", v.File, "error", v.Err}
	case wal.BatchSynced:
		if v.Err != nil {
			return slog.LevelError, "ingress log: messages could not be stored", []any{"messages", v.Records, "error", v.Err}
		}
	case wal.Failed:
		return slog.LevelError, "ingress log failed: every produce is answered 500 until this process is restarted", []any{"error", v.Err}
	case wal.RollFailed:
		return slog.LevelError, "ingress log: no new segment could be created", []any{"file", v.File, "error", v.Err}
	case wal.SegmentPrepared:
		if v.Err != nil {
			return slog.LevelWarn, "ingress log: could not prepare a file; the next segment grows as messages arrive", []any{"error", v.Err}
		}
	case wal.SegmentRemoved:
		if v.Err != nil {
			return slog.LevelWarn, "ingress log: a dispatched segment could not be removed", []any{"error", v.Err}
		}
	case wal.CheckpointStored:
		if v.Err != nil {
			return slog.LevelWarn, "ingress log: the checkpoint could not be written", []any{"error", v.Err}
		}
	case wal.CheckpointSynced:
		if v.Err != nil {
			return slog.LevelWarn, "ingress log: the checkpoint could not be synced", []any{"error", v.Err}
		}
	}
	return slog.LevelDebug, "", nil
}

func damageLine(v wal.Damaged) (level slog.Level, text string, attrs []any) {
	attrs = []any{"file", v.File, "offset", v.Offset, "bytes", v.Bytes, "first", v.First, "last", v.Next - 1, "cause", v.Cause}
	switch {
	case v.Lost == 0:
		return slog.LevelWarn, "ingress log: found damaged records; they were dispatched before, so no message is lost", attrs
	case v.Err != nil:
		return slog.LevelError, "ingress log: accepted messages are damaged and lost, and their bytes could not be saved: copy the file",
			append(attrs, "messages", v.Lost, "error", v.Err)
	}
	return slog.LevelError, "ingress log: accepted messages are damaged and lost; everything else is dispatched. Their bytes are kept beside the file",
		append(attrs, "messages", v.Lost, "kept", v.Kept)
}

func logLine(k engine.Key, v segment.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case segment.Recovered:
		if v.Gap > 0 {
			return slog.LevelError, "partition log recovered with unreadable offsets", partitionAttrs(k, "offsets", v.Gap, "next", v.Next)
		}
		if v.TailCut > 0 {
			return slog.LevelInfo, "partition log: an unfinished write at its end was cut off", partitionAttrs(k, "bytes", v.TailCut, "next", v.Next)
		}
	case segment.CommitFailed:
		if errors.Is(v.Err, vfs.ErrUnlinked) {
			return slog.LevelError, "partition log: its open file was removed or replaced; " +
				"put it back, or consume its messages before a restart", partitionAttrs(k, "error", v.Err)
		}
		return slog.LevelWarn, "partition log: a commit was not confirmed", partitionAttrs(k, "error", v.Err)
	case segment.Poisoned:
		return slog.LevelError, "partition log: the disk may have lost writes; the log is closed and recovered from disk", partitionAttrs(k, "error", v.Err)
	case segment.CorruptRead:
		return slog.LevelError, "partition log: a record is unreadable",
			partitionAttrs(k, "offset", v.Offset, "file", v.File, "position", v.At, "cause", v.Cause)
	}
	return slog.LevelDebug, "", nil
}

// consumerDamage returns a warning if a file of consumer state is damaged.
func consumerDamage(v event.LeaseTableOpened) (level slog.Level, text string, attrs []any) {
	var damage error
	for _, slot := range v.Report.Slots.Slot {
		if slot.Err != nil && !errors.Is(slot.Err, committer.ErrBlank) {
			damage = errors.Join(damage, slot.Err)
		}
	}
	if damage == nil && v.Report.OffsetAhead() {
		return slog.LevelWarn, "consumer.offset is unexpectedly ahead of consumer.ahead and is " +
				"used; if it is damaged, unacked messages are skipped: replay them",
			partitionAttrs(v.Key, "from", v.Report.AheadFrontier+1, "to", v.Report.OffsetFrontier)
	}
	if damage = errors.Join(damage, v.Report.OffsetErr); damage == nil {
		return slog.LevelDebug, "", nil
	}
	return slog.LevelWarn, "consumer state is damaged: the last acked messages may be delivered again", partitionAttrs(v.Key, "error", damage)
}

func consumerLine(v committer.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case committer.TickLate:
		return slog.LevelWarn, committer.TickLateText,
			[]any{"partitions", v.Partitions, "flush_took", v.Took.String(), "interval", v.Interval.String()}
	case committer.WriteoutLate:
		return slog.LevelWarn, committer.WriteoutLateText,
			[]any{"partitions", v.Partitions, "oldest", v.Oldest.String(), "durability_interval", v.Interval.String()}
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
		return consumerFailure("consumer.ahead could not be opened again", v.Key, v.Err)
	case committer.Closed:
		if v.Err != nil {
			return slog.LevelError, "the last acks are not on disk: acked messages may be delivered again", []any{"error", v.Err}
		}
	}
	return slog.LevelDebug, "", nil
}

// consumerFailure returns a warning about an operation that will be tried again, or nothing without
// an error.
func consumerFailure(text string, k base.Key, err error) (slog.Level, string, []any) {
	if err == nil {
		return slog.LevelDebug, "", nil
	}
	return slog.LevelWarn, text, append(consumerAttrs(k), "error", err)
}

func consumerAttrs(k base.Key) []any { return []any{"topic", k.Topic, "partition", k.Partition} }
