package committer

import (
	"time"

	"narad/env"
)

// Texts of the log lines that a listener writes for [TickLate], [WriteoutLate] and [Abandoned].
const (
	// TickLateText has the attributes partitions, flush_took and interval (the tick).
	TickLateText = "consumer offset commits cannot keep to their interval: persisted offsets lag acks by about the flush time"
	// WriteoutLateText has the attributes partitions, oldest and durability_interval.
	WriteoutLateText = "consumer offsets wait longer than their durability interval for a device flush: a power loss would redeliver more acks than it promises"
	// AbandonedText has the attributes topic and partition.
	AbandonedText = "consumer offsets: partition directory removed or replaced under its persisted state; its acks are not persisted until the partition is dropped"
)

// Event is something that the committer did or found. It has one of the types below.
type Event interface{ event() }

// Primed reports an attempt to prime a partition. After an error the next tick tries again; nothing
// else changes for later ticks.
type Primed struct {
	Key     Key
	Created bool // consumer.ahead was created
	Anchor  int  // slot of the newest record; -1: none
	Start   env.Instant
	End     env.Instant
	Err     error
}

// WindowWritten reports a write into the window. The record is in the page cache from End on.
type WindowWritten struct {
	Key        Key
	Slot       int
	Sequence   uint64
	Committed  int64 // frontier in the record
	Ahead      int   // number of offsets above the frontier in the snapshot
	Stored     int   // number of these offsets that fit into the record: the lowest
	SnapshotAt env.Instant
	End        env.Instant
	Err        error
}

// WrittenOut reports a writeout. Without Err the last written record is durable, and its slot is
// the anchor.
type WrittenOut struct {
	Key       Key
	Slot      int
	Sequence  uint64
	Committed int64
	Start     env.Instant
	End       env.Instant
	Err       error
}

// OffsetFileWritten reports that consumer.offset was written with the durable frontier.
type OffsetFileWritten struct {
	Key      Key
	Frontier int64
	Created  bool // the file was created, or replaced because its size was wrong
	Durable  bool // the file was synced; readers see the frontier in any case
	End      env.Instant
	Err      error
}

// Evicted reports that the descriptor of a partition was closed to make room for another one.
type Evicted struct{ Key Key }

// Reopened reports that consumer.ahead of a primed partition was opened again. OneOff means that it
// was opened for one operation only, because no other descriptor could be closed.
type Reopened struct {
	Key    Key
	OneOff bool
	Err    error
}

// Abandoned reports that a partition's directory was removed or replaced although its lease table
// lives.
type Abandoned struct {
	Key Key
	// Retired means that the topic is being deleted or purged at this moment: its directory goes
	// first, and nothing is wrong.
	Retired bool
}

// Forgotten reports that the committer keeps nothing for a partition any more.
type Forgotten struct{ Key Key }

// TickDone reports the end of a tick.
type TickDone struct {
	Partitions int // number of partitions that the tick wrote, or tried to write
	Start      env.Instant
	Took       time.Duration
	Primed     int   // number of attempts to prime
	Failed     int   // number of failed operations
	Err        error // error of the first one
}

// TickLate is the warning of [TickLateText], sent at most once a minute.
type TickLate struct {
	Partitions int
	Took       time.Duration
	Interval   time.Duration // the tick
}

// WriteoutLate is the warning of [WriteoutLateText], sent at most once a minute.
type WriteoutLate struct {
	Partitions int           // number of partitions that wait longer than twice the interval
	Oldest     time.Duration // the longest wait
	Interval   time.Duration // the durability interval
}

// Closed reports that the committer has stopped. Without Err both files of every partition are
// exact and durable.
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
