package engine

import (
	"cmp"
	"time"

	"narad/env"
	"narad/internal/metastore"
	"narad/internal/openfiles"
	"narad/internal/record"
	"narad/internal/routing"
)

// Options configure an engine. The zero value of a field means its default.
type Options struct {
	// Env gives the engine its clock, file system and tasks. Default: the operating system.
	Env *env.Env
	// Metastore holds the topics. The caller closes it after the engine. Its contents must be as
	// new as those of the data directory, so a replica must have caught up. Nil: the engine opens a
	// metastore of its own in the data directory (metastore.OpenLocal).
	Metastore metastore.Store
	// Cluster makes the engine one of several that share Metastore, whose replica may then lag. The
	// engine serves the partitions whose assignments name its volume. Nil: all partitions are here.
	Cluster routing.Cluster
	// CommitInterval is the durability interval D of consumer state. After a power loss the acks of
	// at most about the last D + T + one sync are lost, with T = min(WriteoutInterval, D), and
	// their messages are delivered again. Default 1 s, from 10 ms to 60 s (CFG-01).
	CommitInterval time.Duration
	// WriteoutInterval bounds T, the interval at which consumer state goes to the page cache. After
	// the process was killed, the acks of about the last T are lost. Default 100 ms, from 10 ms to
	// 100 ms.
	WriteoutInterval time.Duration
	// SegmentBytes is the size at which a partition log begins a new segment. Default 64 MiB.
	SegmentBytes int64
	// WALSegmentBytes is the size at which the ingress log begins a new segment. Default 64 MiB.
	WALSegmentBytes int64
	// WALPreallocate prepares the files of the ingress log in advance; see wal.Options.Preallocate.
	// Produces get faster, and up to two more files of WALSegmentBytes take disk space. Default
	// off.
	WALPreallocate bool
	// MinFreeBytes is the free space of the disk below which produces are refused with ErrDiskFull.
	// Default: a twentieth of the disk, at most 256 MiB. Negative: no bound.
	MinFreeBytes int64
	// Stalled, if set, reports whether a disk operation is hanging. While it does, produces and
	// commits from peers fail with ErrDiskStalled instead of waiting. It must not block.
	Stalled func() bool
	// OpenFiles is the limit of open files that the engine plans with; package openfiles divides
	// it. Default: the limit of the process. Negative: none.
	OpenFiles int
	// MaxConsumerFiles bounds the number of consumer.ahead files that are open at the same time.
	// Default: the smaller of 4096 and a quarter of OpenFiles (COM-33).
	MaxConsumerFiles int
	// DispatchWindow is the number of accepted messages that may be on their way from the ingress
	// log to the partition logs; a quarter of it may be for one partition. Default: 16,384, and
	// more with more than 256 partitions.
	DispatchWindow int
	// DispatchBytes bounds the size of the keys and payloads of these messages; a quarter of it may
	// be for one partition. Default: 64 MiB.
	DispatchBytes int
	// CacheBytes bounds the memory in which the logs of all partitions together cache frames that
	// were read. In addition each log keeps its last frame. Default: 8 MiB for each log.
	CacheBytes int64
	// IdleAfter is the time without a use after which a partition's log and lease table are closed.
	// The next use opens them again. Default 30 minutes.
	IdleAfter time.Duration
	// RetentionInterval is the time between two searches for expired records in open partitions.
	// Default 1 minute.
	RetentionInterval time.Duration
	// ColdRetentionInterval is the same for closed partitions, in whole RetentionIntervals.
	// Default: five of them.
	ColdRetentionInterval time.Duration
	// Codec compresses new records of the partition logs. Records of any codec can be read at any
	// time. Default: no compression.
	Codec record.Codec
	// CompressionLevel is the effort of the codec. Default: the fastest level.
	CompressionLevel record.Level
	// Listener gets every event, in order. It is called under locks: it must be quick, must not
	// block and must not call the engine. Logs, metrics and the simulator are listeners.
	Listener func(Event)
	// Coarse leaves out events that only a check of the rules or a trace of single messages needs,
	// because each event costs an allocation: Accepted, Dispatched, Recognised, Leased,
	// ConsumerSnapshot, Replayed, and the events of waiters and of the pump. The events that count
	// messages stay: Stored for each commit, Delivered, Acked, and all ends of leases.
	Coarse bool
	// Tally counts delivered and acked messages in place of the Listener, without an event for
	// each. Default: none.
	Tally Tally
	// SharedReads lets deliveries share the memory of their keys and payloads with other reads,
	// which saves a copy. The caller must not change them, and should drop them soon. Default: each
	// delivery has its own memory.
	SharedReads bool
}

// Tally counts messages. The rules for a Listener hold for it, too.
type Tally interface {
	// Delivered is called when messages of a partition are about to be returned to a consumer.
	// bytes is the size of their keys and payloads.
	Delivered(key Key, messages, bytes int)
	// Acked is called when an ack was accepted.
	Acked(key Key, at env.Instant)
}

func (o Options) withDefaults() Options {
	if o.Env == nil {
		o.Env = env.OS()
	}
	o.CommitInterval = cmp.Or(o.CommitInterval, time.Second)
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 64<<20)
	o.WALSegmentBytes = cmp.Or(o.WALSegmentBytes, 64<<20)
	o.DispatchBytes = cmp.Or(o.DispatchBytes, 64<<20)
	o.IdleAfter = cmp.Or(o.IdleAfter, 30*time.Minute)
	o.RetentionInterval = cmp.Or(o.RetentionInterval, time.Minute)
	o.ColdRetentionInterval = cmp.Or(o.ColdRetentionInterval, coldRounds*o.RetentionInterval)
	o.WriteoutInterval = cmp.Or(o.WriteoutInterval, 100*time.Millisecond)
	o.OpenFiles = cmp.Or(o.OpenFiles, openfiles.Limit(o.Env.FS()))
	o.MaxConsumerFiles = cmp.Or(o.MaxConsumerFiles, openfiles.Divide(o.OpenFiles).Consumers)
	return o
}

// Validate returns an error that names the first option out of its range, and the range.
func (o Options) Validate() error {
	o = o.withDefaults()
	switch {
	case o.CommitInterval < 10*time.Millisecond || o.CommitInterval > 60*time.Second:
		return outOfRange("CommitInterval", o.CommitInterval, "10ms to 60s")
	case o.WriteoutInterval < 10*time.Millisecond || o.WriteoutInterval > 100*time.Millisecond:
		return outOfRange("WriteoutInterval", o.WriteoutInterval, "10ms to 100ms")
	case o.SegmentBytes < 4096:
		return outOfRange("SegmentBytes", o.SegmentBytes, "at least 4096")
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
	case o.Codec > record.CodecZstd:
		return outOfRange("Codec", o.Codec, "none or zstd")
	case o.CompressionLevel > record.LevelBest:
		return outOfRange("CompressionLevel", o.CompressionLevel, "fastest, default, better or best")
	case o.DispatchWindow < 0:
		return outOfRange("DispatchWindow", o.DispatchWindow, "at least 1, or 0 for the default")
	case o.DispatchBytes < 1:
		return outOfRange("DispatchBytes", o.DispatchBytes, "at least 1, or 0 for the default")
	case o.CacheBytes < 0:
		return outOfRange("CacheBytes", o.CacheBytes, "at least 1, or 0 for the default")
	}
	return nil
}
