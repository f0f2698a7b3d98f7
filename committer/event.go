package committer

import (
	"time"

	"narad/env"
)

// Log messages for the [TickLate], [WriteoutLate] and [Abandoned] events.
const (
	// TickLateText is logged with the attributes partitions, flush_took and interval (the tick).
	TickLateText = "consumer offset commits cannot keep to their interval: persisted offsets lag acks by about the flush time"
	// WriteoutLateText is logged with the attributes partitions, oldest and durability_interval.
	WriteoutLateText = "consumer offsets wait longer than their durability interval for a device flush: a power loss would redeliver more acks than it promises"
	// AbandonedText is logged with the attributes topic and partition.
	AbandonedText = "consumer offsets: partition directory removed or replaced under its persisted state; its acks are not persisted until the partition is dropped"
)

// Event is a notification passed to [Options.Event]. It is one of [Primed], [WindowWritten],
// [WrittenOut], [OffsetFileWritten], [Evicted], [Reopened], [Abandoned], [Forgotten], [TickDone],
// [TickLate], [WriteoutLate] and [Closed].
type Event interface{ event() }

// Primed reports an attempt to prime a partition. A failed attempt is retried on the next tick.
type Primed struct {
	Key     Key
	Created bool // consumer.ahead was created
	Anchor  int  // slot holding the newest record, or -1
	Start   env.Instant
	End     env.Instant
	Err     error
}

// WindowWritten reports a write to the window slot. If Err is nil, the record is in the page cache
// as of End.
type WindowWritten struct {
	Key        Key
	Slot       int
	Sequence   uint64
	Committed  int64 // frontier in the record
	Ahead      int   // offsets above the frontier in the snapshot
	Stored     int   // how many of those fit in the record, lowest first
	SnapshotAt env.Instant
	End        env.Instant
	Err        error
}

// WrittenOut reports a writeout. If Err is nil, the last record written is durable and its slot is
// now the anchor.
type WrittenOut struct {
	Key       Key
	Slot      int
	Sequence  uint64
	Committed int64
	Start     env.Instant
	End       env.Instant
	Err       error
}

// OffsetFileWritten reports a write of the durable frontier to consumer.offset.
type OffsetFileWritten struct {
	Key      Key
	Frontier int64
	Created  bool // the file was created, or replaced because its size was wrong
	Durable  bool // the file was also synced
	End      env.Instant
	Err      error
}

// Evicted reports that a partition's descriptor was closed to make room for another.
type Evicted struct{ Key Key }

// Reopened reports that a primed partition's consumer.ahead was reopened. OneOff is set if no
// descriptor could be evicted, so that the file was opened for a single operation.
type Reopened struct {
	Key    Key
	OneOff bool
	Err    error
}

// Abandoned reports that a partition's directory was removed or replaced while its lease table was
// live.
type Abandoned struct {
	Key Key
	// Retired is set if this is expected, because the topic is being deleted or purged.
	Retired bool
}

// Forgotten reports that the committer no longer keeps any state for a partition.
type Forgotten struct{ Key Key }

// TickDone reports the end of a tick.
type TickDone struct {
	Partitions int // partitions written or attempted
	Start      env.Instant
	Took       time.Duration
	Primed     int   // primes attempted
	Failed     int   // operations that failed
	Err        error // the first failure
}

// TickLate warns, at most once a minute, that a tick took longer than the tick interval.
type TickLate struct {
	Partitions int
	Took       time.Duration
	Interval   time.Duration // the tick
}

// WriteoutLate warns, at most once a minute, that writeouts are falling behind.
type WriteoutLate struct {
	Partitions int           // partitions that have waited more than twice the interval
	Oldest     time.Duration // the longest wait
	Interval   time.Duration // the durability interval
}

// Closed reports that the committer has stopped. Err is the result of [Committer.Close].
type Closed struct{ Err error }

func (Primed) event()            {}
func (WindowWritten) event()     {}
func (WrittenOut) event()        {}
func (OffsetFileWritten) event() {}
func (Evicted) event()           {}
func (Reopened) event()          {}
func (Abandoned) event()         {}
func (Forgotten) event()         {}
func (TickDone) event()          {}
func (TickLate) event()          {}
func (WriteoutLate) event()      {}
func (Closed) event()            {}
