package engine

import (
	"cmp"
	"time"

	"narad/env"
	"narad/internal/openfiles"
	"narad/internal/record"
)

// Options configure an engine. The zero value of every field selects its default, so Options{} is
// ready to use.
type Options struct {
	// Env provides the clock, file system and tasks. Default: the operating system.
	Env *env.Env
	// CommitInterval is the durability interval D for consumer state. A power loss can lose the
	// acks of about the last D + T + one sync, where T = min(TickInterval, D), and those
	// messages are redelivered. Default 1 s; range 10 ms to 60 s (CFG-01).
	CommitInterval time.Duration
	// TickInterval bounds T, the interval at which consumer state is written to the page cache.
	// If the process is killed, the acks of about the last T are lost. Default 100 ms; range 10 ms
	// to 100 ms.
	TickInterval time.Duration
	// SegmentBytes is the size at which a partition log starts a new segment. Default 64 MiB;
	// minimum 4096.
	SegmentBytes int64
	// FrameBytes is the target size of a frame in a partition log. A larger commit is split into
	// several frames, each with its own sync. Default 1 MiB; maximum 128 MiB.
	FrameBytes int
	// WALSegmentBytes is the size at which the WAL starts a new segment. Default 64 MiB; minimum
	// 4096.
	WALSegmentBytes int64
	// WALPreallocate preallocates WAL segments; see [wal.Options.Preallocate]. It speeds up
	// produces at the cost of up to two extra files of WALSegmentBytes. Default off.
	WALPreallocate bool
	// MinFreeBytes is the free disk space below which produces fail with [ErrDiskFull]. Default 5%
	// of the disk, at most 256 MiB. A negative value disables the check.
	MinFreeBytes int64
	// Stalled, if set, reports whether a disk operation is hanging. While it returns true, produces
	// fail with [ErrDiskStalled] instead of waiting. It must not block.
	Stalled func() bool
	// OpenFiles is the file descriptor limit that the engine sizes its file caches for. Default:
	// the process's limit. A negative value means unlimited.
	OpenFiles int
	// MaxConsumerFiles limits how many consumer.ahead files are open at once. Default: the smaller
	// of 4096 and a quarter of OpenFiles (COM-33).
	MaxConsumerFiles int
	// DispatchWindow limits the number of messages in transit from the WAL to the partition logs.
	// One partition may use a quarter of it. Default 16,384, or more if there are over 256
	// partitions.
	DispatchWindow int
	// DispatchBytes limits the total size of those messages' keys and payloads. One partition may
	// use a quarter of it. Default 64 MiB.
	DispatchBytes int
	// CacheBytes limits the read cache shared by all partition logs. Each log also keeps its last
	// frame. Default: a separate 8 MiB cache per log.
	CacheBytes int64
	// LedgerEntries is how many delayed and waiting messages of tracked topics are indexed in
	// memory, at about 100 bytes each. The open partitions share it by their demand, with at least
	// 8 and at most 8192 each. The rest are indexed on disk. While that fails, up to twice this
	// many stay in memory, in any of the partitions. The fair partitions also share four times this
	// many due messages, at half the size. Default 1,048,576.
	LedgerEntries int
	// DedupEntries is how many message IDs the partitions of tracked topics remember in total, at
	// 56 bytes each. Near this limit the partitions with the most forget their oldest, whatever
	// their topic's DedupRecords, and emit [event.DedupLimited]. Default 16,777,216.
	DedupEntries int
	// IdleAfter is how long a partition may go unused before its log and lease table are closed.
	// The next use reopens them. Default 30 minutes; minimum 1 s.
	IdleAfter time.Duration
	// RetentionInterval is how often open partitions are checked for expired records. Default 1
	// minute; range 1 s to 10 minutes.
	RetentionInterval time.Duration
	// ColdRetentionInterval is how often closed partitions are checked, rounded down to a multiple
	// of RetentionInterval. Default 5 × RetentionInterval.
	ColdRetentionInterval time.Duration
	// ScrubInterval is how often the engine reads all stored messages to find damage, which it
	// reports with [event.ScrubFound]. The schedule and a pass in progress survive a restart.
	// Default 24 hours; minimum 1 s.
	ScrubInterval time.Duration
	// ScrubBytesPerSecond limits the rate of those reads. Default 8 MiB; minimum 64 KiB.
	ScrubBytesPerSecond int64
	// Codec compresses new records in the partition logs. Existing records stay readable when it
	// changes. Default [CodecNone].
	Codec Codec
	// CompressionLevel applies to [CodecZstd]. Default [LevelFastest].
	CompressionLevel CompressionLevel
	// Listener, if set, receives every event in order. It is called from many goroutines, with
	// engine locks held, so it must be fast and safe for concurrent use, and must not block or call
	// the engine. Logging, metrics and the simulator's checkers are listeners.
	Listener func(Event)
	// Coarse saves an allocation per event by omitting those that only invariant checkers and
	// per-message traces need: Accepted, Dispatched, Recognised, Leased, ConsumerSnapshot,
	// Replayed, and the waiter and pump events. Events that count messages are still emitted:
	// Stored for each commit, Delivered, Acked, and the end of every lease.
	Coarse bool
	// Counters, if set, is notified of deliveries and acks instead of Listener, which avoids
	// allocating an event for each.
	Counters Counters
	// SharedReads saves a copy by letting a delivery's Key and Payload alias the read cache. The
	// caller must not modify them, and should not retain them for long. By default each delivery
	// owns its memory.
	SharedReads bool

	optionsInternals
}

// Counters counts delivered and acked messages. Its methods are subject to the same rules as
// [Options.Listener].
type Counters interface {
	// Delivered is called when messages from one partition are about to be returned to a consumer.
	// bytes is the total size of their keys and payloads.
	Delivered(key Key, messages, bytes int)
	// Acked is called for each accepted ack. committing is set if the offset committer will store
	// it, and not just a ledger or a replica group.
	Acked(key Key, at env.Instant, committing bool)
}

func (o Options) withDefaults() Options {
	if o.Env == nil {
		o.Env = env.OS()
	}
	o.CommitInterval = cmp.Or(o.CommitInterval, time.Second)
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 64<<20)
	o.WALSegmentBytes = cmp.Or(o.WALSegmentBytes, 64<<20)
	o.DispatchBytes = cmp.Or(o.DispatchBytes, 64<<20)
	o.LedgerEntries = cmp.Or(o.LedgerEntries, 1<<20)
	o.DedupEntries = cmp.Or(o.DedupEntries, 1<<24)
	o.IdleAfter = cmp.Or(o.IdleAfter, 30*time.Minute)
	o.RetentionInterval = cmp.Or(o.RetentionInterval, time.Minute)
	o.ColdRetentionInterval = cmp.Or(o.ColdRetentionInterval, coldRounds*o.RetentionInterval)
	o.ScrubInterval = cmp.Or(o.ScrubInterval, 24*time.Hour)
	o.ScrubBytesPerSecond = cmp.Or(o.ScrubBytesPerSecond, 8<<20)
	o.TickInterval = cmp.Or(o.TickInterval, 100*time.Millisecond)
	o.OpenFiles = cmp.Or(o.OpenFiles, openfiles.Limit(o.Env.FS()))
	o.MaxConsumerFiles = cmp.Or(o.MaxConsumerFiles, openfiles.Divide(o.OpenFiles).Consumers)
	return o
}

// Validate returns an [ErrInvalid] that names the first out-of-range option and its range, or nil.
// [Open] calls it.
func (o Options) Validate() error {
	o = o.withDefaults()
	switch {
	case o.CommitInterval < 10*time.Millisecond || o.CommitInterval > 60*time.Second:
		return outOfRange("CommitInterval", o.CommitInterval, "10ms to 60s")
	case o.TickInterval < 10*time.Millisecond || o.TickInterval > 100*time.Millisecond:
		return outOfRange("TickInterval", o.TickInterval, "10ms to 100ms")
	case o.SegmentBytes < 4096:
		return outOfRange("SegmentBytes", o.SegmentBytes, "at least 4096")
	case o.FrameBytes < 0 || o.FrameBytes > record.MaxFrame/2:
		return outOfRange("FrameBytes", o.FrameBytes, "at most 128 MiB, or 0 for the default")
	case o.WALSegmentBytes < 4096:
		return outOfRange("WALSegmentBytes", o.WALSegmentBytes, "at least 4096")
	case o.MaxConsumerFiles < 1:
		return outOfRange("MaxConsumerFiles", o.MaxConsumerFiles, "at least 1")
	case o.IdleAfter < time.Second:
		return outOfRange("IdleAfter", o.IdleAfter, "at least 1s")
	case o.RetentionInterval < time.Second || o.RetentionInterval > 10*time.Minute:
		return outOfRange("RetentionInterval", o.RetentionInterval, "1s to 10m")
	case o.ColdRetentionInterval < o.RetentionInterval:
		return outOfRange("ColdRetentionInterval", o.ColdRetentionInterval, "at least RetentionInterval")
	case o.ScrubInterval < time.Second:
		return outOfRange("ScrubInterval", o.ScrubInterval, "at least 1s")
	case o.ScrubBytesPerSecond < 64<<10:
		return outOfRange("ScrubBytesPerSecond", o.ScrubBytesPerSecond, "at least 65536")
	case o.Codec > record.CodecZstd:
		return outOfRange("Codec", o.Codec, "none or zstd")
	case o.CompressionLevel > record.LevelBest:
		return outOfRange("CompressionLevel", o.CompressionLevel, "fastest, default, better or best")
	case o.DispatchWindow < 0:
		return outOfRange("DispatchWindow", o.DispatchWindow, "at least 1, or 0 for the default")
	case o.DispatchBytes < 1:
		return outOfRange("DispatchBytes", o.DispatchBytes, "at least 1, or 0 for the default")
	case o.LedgerEntries < 1:
		return outOfRange("LedgerEntries", o.LedgerEntries, "at least 1, or 0 for the default")
	case o.DedupEntries < 1:
		return outOfRange("DedupEntries", o.DedupEntries, "at least 1, or 0 for the default")
	case o.CacheBytes < 0:
		return outOfRange("CacheBytes", o.CacheBytes, "at least 1, or 0 for the default")
	}
	return nil
}

// coldRounds is the default ColdRetentionInterval, in retention rounds.
const coldRounds = 5
