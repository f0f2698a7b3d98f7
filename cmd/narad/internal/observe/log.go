package observe

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/engine"
	"narad/engine/event"
	"narad/internal/dispatch"
	"narad/wal"
)

// eventQueue is how many events may wait to be written as log lines.
const eventQueue = 4096

// EventLog turns engine events into log lines. The engine sends events while it holds locks, so the
// log queues them and a goroutine of its own writes them. If that goroutine cannot keep up, lines
// are dropped, and their number is logged.
//
// Events of every message or tick have the debug level. Events that need an operator, or explain a
// loss or a redelivery, are warnings or errors. Repeated trouble is written a few times a minute
// and then counted (see repeats). No line has a payload or a key.
type EventLog struct {
	logger  *slog.Logger
	queue   chan engine.Event
	done    sync.WaitGroup
	dropped atomic.Int64
	repeats repeats
	onDrop  func(lines int64) // called with the number of dropped lines
	mu      sync.RWMutex      // guards closed and the close of queue
	closed  bool
}

// NewEventLog starts an event log that writes to logger. Close ends it. suppressed gets the number
// of lines that were left out because they repeat others, dropped the number that could not be
// written fast enough. Both may be nil.
func NewEventLog(logger *slog.Logger, suppressed, dropped func(lines int64)) *EventLog {
	l := &EventLog{logger: logger, queue: make(chan engine.Event, eventQueue), repeats: newRepeats(suppressed), onDrop: dropped}
	l.done.Go(l.run)
	return l
}

// debug reports whether the events of every message are logged.
func (l *EventLog) debug() bool { return l.logger.Enabled(context.Background(), slog.LevelDebug) }

// Listen takes an event and never blocks. Pass it as engine.Options.Listener.
func (l *EventLog) Listen(v engine.Event) {
	if level, _, _ := lineOf(v); !l.logger.Enabled(context.Background(), level) {
		return
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.closed {
		return
	}
	select {
	case l.queue <- v:
	default:
		l.dropped.Add(1)
	}
}

// Close writes the queued lines and ends the log. Later events are ignored.
func (l *EventLog) Close() {
	l.mu.Lock()
	closed := l.closed
	l.closed = true
	if !closed {
		close(l.queue)
	}
	l.mu.Unlock()
	l.done.Wait()
}

func (l *EventLog) run() {
	tick := time.NewTicker(repeatWindow)
	defer tick.Stop()
	for {
		select {
		case v, ok := <-l.queue:
			if !ok {
				l.repeats.flush(l.writeLine)
				return
			}
			l.write(v, time.Now())
		case <-tick.C:
			l.repeats.sweep(time.Now(), l.writeLine)
		}
		if n := l.dropped.Swap(0); n > 0 {
			if l.onDrop != nil {
				l.onDrop(n)
			}
			l.logger.Warn("log lines were dropped because they could not be written fast enough", "lines", n)
		}
	}
}

func (l *EventLog) write(v engine.Event, now time.Time) {
	level, text, attrs := lineOf(v)
	if text == "" {
		text, attrs = fmt.Sprintf("%T", v), []any{"event", fmt.Sprintf("%+v", v)}
	}
	if level >= slog.LevelWarn && !everyOne(v) {
		l.repeats.write(now, line{level, text, attrs}, l.writeLine)
		return
	}
	l.writeLine(line{level, text, attrs})
}

func (l *EventLog) writeLine(x line) {
	l.logger.Log(context.Background(), x.level, x.text, x.attrs...)
}

// everyOne reports whether each such event needs a line of its own, even if it repeats others.
// Operators must find each lost message in the log (OBS-04).
func everyOne(v engine.Event) bool {
	switch v := v.(type) {
	case event.CorruptSkipped, event.FrontierJumped, event.FrontierClamped, event.PartitionRefused, event.TopicRefused:
		return true
	case fanout.Dropped, fanout.Abandoned, fanout.Replaying, dispatch.ParkedDamaged:
		return true
	case event.OffsetFileRepaired, event.CursorClamped, event.PartitionKept:
		return true
	case event.LeaseTableOpened:
		return v.Report.OffsetAhead()
	case event.WAL:
		_, damaged := v.Event.(wal.Damaged)
		return damaged
	}
	return false
}

// lineOf returns the line of an event. A frequent event has the debug level and no text, so that
// asking for its line costs only a type switch.
func lineOf(v engine.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case line:
		return v.level, v.text, v.attrs
	case event.WAL:
		return walLine(v.Event)
	case fanout.Dropped, fanout.Stalled, fanout.CursorsFailed, fanout.Abandoned, fanout.Replaying,
		remote.Skipped:
		return childLine(v)
	case event.Log:
		return logLine(v.Key, v.Event)
	case event.Consumer:
		return consumerLine(v.Event)
	case event.Opened:
		if v.New {
			return slog.LevelInfo, "the data directory is new", nil
		}
		return slog.LevelInfo, "data directory recovered", []any{"clean_stop", v.Clean}
	case dispatch.DispatchFailed:
		if v.Postponed() {
			break
		}
		return slog.LevelWarn, "could not commit messages to their partition; they stay in the ingress log, and the node tries again",
			partitionAttrs(v.Key, "messages", v.Records, "error", v.Err)
	case dispatch.DispatchStalled:
		return slog.LevelError, "nothing can be dispatched from the ingress log; produce goes on, consumers see no new messages",
			[]any{"error", v.Err}
	case event.CorruptSkipped:
		return slog.LevelError, "message lost: its record can never be read again and was skipped", partitionAttrs(v.Key, "offset", v.Offset, "error", v.Err)
	case event.RetentionRemoved:
		return slog.LevelInfo, "expired messages removed", partitionAttrs(v.Key, "messages", v.Records, "segments", v.Segments, "bytes", v.Bytes, "oldest", v.Oldest)
	case event.RetentionFailed:
		return slog.LevelWarn, "could not remove expired messages; the node tries again", partitionAttrs(v.Key, "error", v.Err)
	case event.FrontierClamped:
		return slog.LevelError, "consumer state was ahead of its partition log and was cut back: the disk has lost synced data, or consumer.offset is damaged",
			partitionAttrs(v.Key, "frontier", v.Frontier, "high_watermark", v.HW)
	case event.OffsetFileRepaired:
		return slog.LevelWarn, "consumer.offset was damaged and is repaired from consumer.ahead",
			partitionAttrs(v.Key, "found", v.Found, "frontier", v.Frontier)
	case event.CursorClamped:
		return slog.LevelWarn, "a parent's log has lost its end; the child's cursor was moved back",
			partitionAttrs(v.Key, "child", v.Child, "from", v.From, "to", v.To)
	case event.PartitionKept:
		return slog.LevelWarn, "the metastore is older than this partition, which is quarantined: " +
			"raise the topic's partition count to deliver its messages", []any{"path", v.Path}
	case event.CleanMarkIgnored:
		return slog.LevelWarn, "the mark of the last graceful stop is damaged; the node recovers as after a crash", []any{"error", v.Err}
	case event.ClockMarkIgnored:
		return slog.LevelWarn, "the file clock is damaged; retention counts the age of existing messages from now on", []any{"error", v.Err}
	case event.LeaseTableOpened:
		return consumerDamage(v)
	case dispatch.DestinationHung:
		return slog.LevelWarn, "a commit to a partition takes more than a second", partitionAttrs(v.Key, "messages", v.Records)
	case dispatch.DestinationBehind:
		return slog.LevelWarn, "messages for a partition wait in the ingress log because it cannot take them", partitionAttrs(v.Key, "from", v.Seq)
	case dispatch.DetourBegan:
		return slog.LevelWarn, "a partition takes no messages; they go to another partition",
			partitionAttrs(v.Key, "to", v.To, "error", v.Err)
	case dispatch.DetourEnded:
		return slog.LevelInfo, "messages no longer go to another partition",
			partitionAttrs(v.Key, "to", v.To)
	case dispatch.InheritanceFailed:
		return slog.LevelWarn, "messages for a replaced topic wait for its successor",
			partitionAttrs(v.Key, "error", v.Err)
	case dispatch.Inherited:
		return slog.LevelWarn, "messages for a replaced topic go to its successor",
			[]any{"topic", v.To.Topic, "old_id", v.From.Incarnation, "messages", len(v.Seqs)}
	case dispatch.DestinationCaughtUp:
		return slog.LevelInfo, "a partition has caught up with the ingress log", partitionAttrs(v.Key)
	case dispatch.RecordHeld:
		return slog.LevelError, "a message of the ingress log fits no topic; it is kept", []any{"record", v.Seq, "error", v.Err}
	case event.TopicCreated, event.TopicDeleted, event.TopicPurged, event.TopicAltered, event.RetireFailed, event.DirectoryKept, event.TidyFailed:
		return topicLine(v)
	case dispatch.ParkingBegan, dispatch.Parked, dispatch.ParkedDelivered, dispatch.ParkingEnded,
		dispatch.ParkingFailed, dispatch.ParkedDiscarded, dispatch.ParkedDamaged:
		return parkedLine(v)
	case event.FollowFailed:
		return slog.LevelError, "the directories cannot be brought in step with the metastore; the node tries again", []any{"error", v.Err}
	case event.OpenFailed:
		return slog.LevelWarn, "a commit could not open its partition", partitionAttrs(v.Key, "error", v.Err)
	case event.PartitionRefused:
		return slog.LevelError, "a partition cannot be served; the others go on, and the node tries again", partitionAttrs(v.Key, "error", v.Err)
	case event.TopicRefused:
		return slog.LevelError, "a topic cannot be served; its messages wait, the others go on, and the node tries again", []any{"topic", v.Topic.Name, "error", v.Err}
	case event.TopicServed:
		return slog.LevelInfo, "a topic is served again", []any{"topic", v.Topic.Name}
	case event.PartitionServed:
		return slog.LevelInfo, "a partition is served again", partitionAttrs(v.Key)
	case event.DiskFull:
		return slog.LevelError, "the disk is nearly full: produces are answered 503 until there is room", []any{"free_bytes", v.Free, "floor_bytes", v.Floor, "out_of_inodes", v.NoInodes}
	case event.DiskHasRoom:
		return slog.LevelInfo, "the disk has room again: produces are taken", []any{"free_bytes", v.Free, "floor_bytes", v.Floor}
	case event.ReserveRemoved:
		return slog.LevelWarn, "the disk is full: the node uses its reserved space", []any{"bytes", v.Bytes}
	case event.FrontierJumped:
		return slog.LevelWarn, "consumer frontier fell behind retention; skipped to oldest retained offset", partitionAttrs(v.Key, "oldest", v.Oldest, "from", v.From)
	}
	return slog.LevelDebug, "", nil
}

// topicLine returns the line of an event of a topic and its directory.
func topicLine(v engine.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case event.TopicCreated:
		return slog.LevelInfo, "topic created", []any{"topic", v.Topic.Name, "id", v.Topic.ID, "partitions", v.Topic.Partitions}
	case event.TopicDeleted:
		return slog.LevelInfo, "topic deleted", []any{"topic", v.Name, "id", v.Incarnation}
	case event.TopicPurged:
		return slog.LevelInfo, "topic purged", []any{"topic", v.Topic.Name, "old_id", v.Old, "id", v.Topic.ID}
	case event.TopicAltered:
		return slog.LevelInfo, "topic altered", []any{"topic", v.Topic.Name, "id", v.Topic.ID, "partitions", v.Topic.Partitions,
			"retention_ms", v.Topic.RetentionMs, "max_in_flight", v.Topic.MaxInFlight, "max_acked_ahead", v.Topic.MaxAckedAhead}
	case event.RetireFailed:
		return slog.LevelError, "could not rename the directory of a deleted topic; the node tries again", []any{"topic", v.Name, "id", v.Incarnation, "error", v.Err}
	case event.DirectoryKept:
		return slog.LevelWarn, "a directory belongs to no known topic and may hold messages, so it is kept: restore the newer metastore and restart, " +
			"or remove the directory if nobody needs it", []any{"path", v.Path, "topic", v.Name, "id", v.Incarnation}
	case event.TidyFailed:
		return slog.LevelWarn, "could not clean up a directory; the node tries again", []any{"name", v.Name, "error", v.Err}
	}
	return slog.LevelDebug, "", nil
}

// parkedLine returns the line of an event of a parked log.
func parkedLine(v engine.Event) (level slog.Level, text string, attrs []any) {
	switch v := v.(type) {
	case dispatch.ParkingBegan:
		if v.Err == nil {
			return slog.LevelWarn, "parked messages from before the start wait for their partition", partitionAttrs(v.Key, "dir", v.Dir)
		}
		// The owner is restarting, handing the partition over, or reporting its own trouble.
		if errors.Is(v.Err, dispatch.ErrNotStored) || errors.Is(v.Err, dispatch.ErrLater) {
			return slog.LevelWarn, "a partition is unavailable; its messages are parked until it returns",
				partitionAttrs(v.Key, "dir", v.Dir, "error", v.Err)
		}
		return slog.LevelError, "a partition takes no messages; they wait in a log of their own: repair the partition",
			partitionAttrs(v.Key, "dir", v.Dir, "error", v.Err)
	case dispatch.ParkingEnded:
		return slog.LevelInfo, "a partition has taken all messages that were parked for it", partitionAttrs(v.Key)
	case dispatch.ParkedDamaged:
		v.Damage.File = v.Dir + "/" + v.Damage.File
		_, _, damage := damageLine(v.Damage)
		return slog.LevelError, "parked messages are damaged and lost; all others are delivered", partitionAttrs(v.Key, damage...)
	case dispatch.ParkingFailed:
		return slog.LevelError, "a parked log failed; the node tries again", partitionAttrs(v.Key, "error", v.Err)
	case dispatch.ParkedDiscarded:
		return slog.LevelInfo, "parked messages were discarded with their topic", partitionAttrs(v.Key, "id", v.Incarnation, "messages", v.Records)
	}
	return slog.LevelDebug, "", nil
}

func partitionAttrs(k engine.Key, more ...any) []any {
	return append([]any{"topic", k.Topic, "partition", k.Partition}, more...)
}
