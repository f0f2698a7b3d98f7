package eventlog

import (
	"log/slog"
	"time"

	"narad/engine"
	"narad/engine/event"
)

// ledgerFailures says what each failing operation means for messages.
var ledgerFailures = map[event.LedgerOp]string{
	event.OpJournal: "could not write the ledger; retrying, and until then a crash would undo recent acks and failures",
	event.OpSpill:   "could not move ledger entries to disk; retrying, and messages behind them wait once twice storage.ledger_entries are in memory",
	event.OpForward: "could not forward dying messages to the dead-letter topic; they are kept and will be retried",
}

// ledgerLosses says what each loss means for messages.
var ledgerLosses = map[event.LedgerLoss]string{
	event.LossTorn:        "ledger journal was torn by a crash: the acks, failures and backoffs after its last intact batch are undone",
	event.LossDamagedTail: "ledger journal is damaged, although the last stop was graceful: the acks, failures and backoffs after its last intact batch are undone",
	event.LossMissing:     "ledger journal is missing and is rebuilt from the log: acked messages at these offsets are delivered again, and failure counts and backoffs start over",
	event.LossOutdated:    "ledger journal is older than the one last synced: acks, failures and backoffs at these offsets may be undone",
	event.LossSettled:     "quarantined a damaged ledger journal whose messages were all settled, and rebuilt it from the log",
	event.LossRun:         `ledger run is missing: the partition stops delivering when its messages are due; stop the node and run "narad repair"`,
}

// lossLine returns the log line for a ledger that lacks a part of its files.
func lossLine(v event.LedgerLost) (level slog.Level, text string, attrs []any) {
	switch v.Cause {
	case event.LossTorn, event.LossSettled, event.LossMissing:
		level = slog.LevelWarn
	default:
		level = slog.LevelError
	}

	attrs = partitionAttrs(v.Key, "file", v.File, "detail", v.Detail)

	if v.AfterMs != 0 {
		attrs = append(attrs, "intact_until", time.UnixMilli(v.AfterMs).UTC())
	} else {
		attrs = append(attrs, "from", v.From, "offsets", max(v.To-v.From, 0))
	}
	return level, ledgerLosses[v.Cause], attrs
}

// dedupLimits says what each limit on remembering IDs means for producers.
var dedupLimits = map[event.DedupLimit]string{
	event.LimitRecords:    "dedup_records covers less than dedup_window_ms: late retries may be delivered twice; raise it, or shorten the window",
	event.LimitMemory:     "too little memory for dedup_records: late retries may be delivered twice; add memory or lower the setting",
	event.LimitRebuild:    "dedup reads only the last 256 MiB of a reopened partition: retries of older messages may be delivered twice",
	event.LimitRetention:  "retention ends dedup before dedup_window_ms does: late retries may be delivered twice",
	event.LimitDamage:     "dedup found the first message with an ID unreadable: its retries are delivered",
	event.LimitPartitions: "partitions were added, so dedup may miss retries of earlier messages: they may be delivered twice",
}

// trackedLine returns the log line for an event of a tracked topic.
func trackedLine(v engine.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case event.DeadLettered:
		return slog.LevelWarn, "message moved to the dead-letter topic", partitionAttrs(v.Key,
			"offset", v.Entry.Offset, "reason", v.Entry.Dying.String(),
			"failures", v.Entry.Failures, "to", v.Target)
	case event.OpenExpired:
		return slog.LevelWarn, "retention removed messages that were not acked",
			partitionAttrs(v.Key, "messages", v.Count)
	case event.LedgerFailed:
		return slog.LevelWarn, ledgerFailures[v.Op], partitionAttrs(v.Key, "error", v.Err)
	case event.DedupLimited:
		attrs = partitionAttrs(v.Key)
		if v.Limit == event.LimitPartitions {
			attrs = []any{"topic", v.Key.Topic}
		}
		if v.Records > 0 {
			attrs = append(attrs, "remembered", v.Records)
		}
		return slog.LevelWarn, dedupLimits[v.Limit], attrs
	case event.LedgersLate:
		return slog.LevelWarn, "ledger journals are late: a crash would undo more acks, failures and backoffs than the ack window",
			[]any{"partitions", v.Partitions, "unwritten", v.Unwritten, "unsynced", v.Unsynced}
	case event.LedgerLost:
		return lossLine(v)
	case event.LedgerCut:
		return slog.LevelError, "ledger was ahead of its partition log and was cut: the disk lost synced data",
			partitionAttrs(v.Key, "mark", v.Mark, "high_watermark", v.HW)
	}
	return slog.LevelDebug, "", nil
}
