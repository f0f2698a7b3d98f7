package eventlog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/transport/rpc"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/wal"
)

// eventQueue is how many events may be queued for logging.
const eventQueue = 4096

// Log writes the log lines for events. All methods may be called concurrently.
type Log struct {
	logger  *slog.Logger
	queue   chan engine.Event
	done    sync.WaitGroup
	dropped atomic.Int64      // since run last reported them
	repeats repeats           // only run uses it
	onDrop  func(lines int64) // called with the number of dropped lines
	mu      sync.RWMutex      // guards closed and the close of queue
	closed  bool
}

// New starts an event log that writes to logger until Close. suppressed receives the number
// of rate-limited lines, and dropped the number lost to a full queue. Both may be nil.
func New(logger *slog.Logger, suppressed, dropped func(lines int64)) *Log {
	l := &Log{
		logger:  logger,
		queue:   make(chan engine.Event, eventQueue),
		repeats: newRepeats(suppressed),
		onDrop:  dropped,
	}
	l.done.Go(l.run)
	return l
}

// Debug reports whether per-message events are logged.
func (l *Log) Debug() bool { return l.logger.Enabled(context.Background(), slog.LevelDebug) }

// Listen receives an event without blocking.
func (l *Log) Listen(v engine.Event) {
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

// Close flushes the queued lines and stops the log. Later events are ignored.
func (l *Log) Close() {
	l.mu.Lock()
	if !l.closed {
		l.closed = true
		close(l.queue)
	}
	l.mu.Unlock()
	l.done.Wait()
}

// run writes the queued events until Close.
func (l *Log) run() {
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
			l.logger.Warn("log lines were dropped because they could not be written fast enough",
				"lines", n)
		}
	}
}

// write logs an event, subject to the rate limit.
func (l *Log) write(v engine.Event, now time.Time) {
	level, text, attrs := lineOf(v)
	if text == "" {
		// An event without a line of its own is logged as a Go value, at debug level.
		text = fmt.Sprintf("%T", v)
		attrs = []any{"event", fmt.Sprintf("%+v", v)}
	}
	switch x := (line{level, text, attrs}); {
	case level > slog.LevelDebug && followsPeerOutage(v):
		l.repeats.writeOnce(now, x, l.writeLine)
	case level >= slog.LevelWarn && !neverSuppressed(v):
		l.repeats.write(now, x, l.writeLine)
	default:
		l.writeLine(x)
	}
}

// followsPeerOutage reports whether the restart of a peer causes such an event for each of its
// partitions.
func followsPeerOutage(v engine.Event) bool {
	switch v := v.(type) {
	case dispatch.DispatchFailed:
		return isUnanswered(v.Err)
	case dispatch.RerouteBegan:
		return isUnanswered(v.Err)
	case dispatch.SpillBegan:
		return isUnanswered(v.Err)
	case fanout.Stalled:
		return isUnanswered(v.Cause)
	case dispatch.DestinationBehind, dispatch.DestinationCaughtUp, dispatch.RerouteEnded, dispatch.SpillEnded:
		return true
	}
	return false
}

// isUnanswered reports whether err is about a peer as a whole, and not about one partition.
func isUnanswered(err error) bool {
	return errors.Is(err, rpc.ErrNotSent) || errors.Is(err, rpc.ErrUnknown) || errors.Is(err, private.ErrOwnerDead)
}

func (l *Log) writeLine(x line) {
	l.logger.Log(context.Background(), x.level, x.text, x.attrs...)
}

// neverSuppressed reports whether an event is exempt from rate limiting. Operators must be able to
// find every lost message in the log (OBS-04).
func neverSuppressed(v engine.Event) bool {
	switch v := v.(type) {
	case event.CorruptSkipped, event.FrontierJumped, event.FrontierClamped, event.PartitionRefused,
		event.TopicRefused, event.SectorsLost:
		return true
	case fanout.Dropped, fanout.Abandoned, fanout.Replaying, dispatch.SpillDamaged:
		return true
	case event.OffsetFileRepaired, event.LedgerCut, event.LedgerLost, event.CursorClamped,
		event.ReplicaQuarantined, event.ReplicaMended, event.ReplicaLost, event.PartitionKept,
		event.ScrubFound:
		return true
	case event.WAL:
		_, damaged := v.Event.(wal.Damaged)
		return damaged
	}
	return false
}
