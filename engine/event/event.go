// Package event defines the events that an engine passes to engine.Options.Listener. Logging,
// metrics and the simulator's checkers are all built on them.
//
// Events are delivered synchronously, often with engine locks held. Listeners must treat them as
// read-only, and should ignore types they do not recognize.
package event

import (
	"time"

	"narad/committer"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/inflight"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
	"narad/wal"
)

// Event is something that happened in the engine. Its dynamic type is one of the event types in
// this package, or a dispatcher event.
type Event interface {
	// IsEvent is a marker method.
	IsEvent()
}

// WaiterID identifies a parked request. Seq increases in the order in which a topic's requests
// joined their queues.
type WaiterID struct {
	Topic       string
	Incarnation base.Incarnation
	Partition   int32 // engine.AnyPartition for the shared queue
	Seq         uint64
}

type (
	// Opened reports that the engine has recovered its data directory and is serving.
	Opened struct {
		Clean bool // the last shutdown was graceful
		New   bool // the data directory had not been used before
	}
	// CleanMarkIgnored reports that the clean shutdown mark is corrupt. The engine treats the
	// shutdown as unclean.
	CleanMarkIgnored struct{ Err error }
	// ClockMarkIgnored reports that the clock file is corrupt or could not be read. Retention
	// counts the age of existing messages from now.
	ClockMarkIgnored struct{ Err error }
	// Accepted reports that Produce is about to return nil for a message.
	Accepted struct {
		Key         base.Key
		Incarnation base.Incarnation
		Seq         uint64 // WAL sequence number
	}
	// TopicCreated reports that a topic has been durably created.
	TopicCreated struct{ Topic metastore.Topic }
)

// Events about a partition's stored state.
type (
	// LeaseTableOpened reports that a partition's lease table was seeded from disk. Here and in
	// other events, HW is the log's high watermark.
	LeaseTableOpened struct {
		Key         base.Key
		Incarnation base.Incarnation
		State       inflight.State
		Report      committer.Report
		HW          int64
	}
	// FrontierClamped reports consumer state beyond the end of the log, which means that files on
	// the volume are missing or older than others. The engine has clamped it so that new messages
	// are delivered.
	FrontierClamped struct {
		Key      base.Key
		Frontier int64 // as found in the files
		HW       int64
	}
	// OffsetFileRepaired reports a consumer.offset that was ahead of consumer.ahead. The engine has
	// rewritten it, so no message is skipped.
	OffsetFileRepaired struct {
		Key             base.Key
		Found, Frontier int64
	}
	// CursorClamped reports that a child's cursor was beyond the end of its parent's log, which has
	// lost records. The engine moved it back, so the child gets the records that reuse the offsets.
	CursorClamped struct {
		Key      base.Key // of the parent
		Child    string
		From, To int64
	}
	// ReplicaQuarantined reports that a replica has set its copy of a partition aside, to be filled
	// anew. The fill removes that copy, unless the partition's group has ever been recovered.
	ReplicaQuarantined struct {
		Key base.Key
		Dir string // of the copy, in the data directory
	}
	// ReplicaMended reports that a replica has replaced the offsets [From, To), which it could not
	// read, from other replicas. GivenUp counts those that none had; their messages were finished.
	ReplicaMended struct {
		Key               base.Key
		From, To, GivenUp int64
	}
	// ReplicaLost reports what the survivor of a recovery goes on without.
	ReplicaLost struct {
		Key  base.Key
		What string
	}
	// ConsumerSnapshot reports that the committer took a snapshot of a partition's state to write
	// it.
	ConsumerSnapshot struct {
		Key   base.Key
		State inflight.State
	}
)

// Events about leases.
type (
	// Leased reports a reservation. The record has not been read yet.
	Leased struct {
		Key base.Key
		// Incarnation is the incarnation of the log from which the record will be read. The lease
		// table may already belong to its successor. Then the log is closed, and the reservation is
		// released (LOG-19).
		Incarnation base.Incarnation
		Lease       inflight.Lease
		At          env.Instant
		HW          int64
		Oldest      int64
		Handout     Handout
	}
	// Withheld reports that a partition has unsettled messages but could not lease any.
	Withheld struct {
		Key     base.Key
		Outcome inflight.Outcome
	}
	// Delivered reports that a leased message is about to be returned to a consumer.
	Delivered struct {
		Key        base.Key
		Offset     base.Offset
		Nonce      base.Nonce
		Bytes      int // of key and payload
		At         env.Instant
		MessageKey []byte // must not be modified
	}
	// Replayed reports a message that is about to be returned without a lease.
	Replayed struct {
		Key    base.Key
		Offset base.Offset
	}
	// Acked reports an accepted ack.
	Acked struct {
		Key       base.Key
		Offset    base.Offset
		Nonce     base.Nonce
		Committed int64 // the frontier after the ack
		At        env.Instant
		// Committing is set if the offset committer will store the ack.
		Committing bool
	}
	// LeaseEnded reports a lease that ended without an ack.
	LeaseEnded struct {
		Key    base.Key
		Offset base.Offset
		Nonce  base.Nonce
		Cause  Cause
		At     env.Instant
	}
	// LeasesExpired reports that Count leases expired.
	LeasesExpired struct {
		Key   base.Key
		Count int
		At    env.Instant
		// Stalled is set in a tracked partition if the process has just been stalled. The expiries
		// then do not count as failures.
		Stalled bool
	}
	// LeaseExtended reports a lease with a new expiry.
	LeaseExtended struct {
		Key   base.Key
		Lease inflight.Lease
		At    env.Instant
		// Restarted is set if no consumer asked for it: the lease was offered for less than its
		// length, or the response that carried it was slow to be sent.
		Restarted bool
		// Withheld is the part of its length that an offered lease gets only when it is restarted.
		Withheld time.Duration
	}
	// HandleRefused reports an ack, extend or nack whose handle has no live lease.
	HandleRefused struct {
		Key    base.Key
		Handle inflight.Handle
		At     env.Instant
	}
	// CorruptSkipped reports an offset whose record is permanently unreadable. The offset is
	// settled and the message is lost.
	CorruptSkipped struct {
		Key       base.Key
		Offset    base.Offset
		Committed int64 // the frontier after the skip
		Err       error
	}
)

// Retention events.
type (
	// RetentionRemoved reports that retention removed segments from a partition, acked or not.
	// Oldest is the lowest remaining offset.
	RetentionRemoved struct {
		Key         base.Key
		Incarnation base.Incarnation
		Segments    int
		Records     int64
		Bytes       int64
		Oldest      int64
		// Incomplete is set if deleting the files failed, so that a crash may bring the records
		// back.
		Incomplete bool
	}
	// PausedExpiring reports that a paused partition has an unsettled message that has used three
	// quarters of its retention. It is not repeated while that remains so.
	PausedExpiring struct {
		Key         base.Key
		RetentionMs int64
		Limited     bool // the topic is not paused, but has a limit
	}
	// AheadCapped reports that a plain partition has messages waiting, but has reached its limit
	// on acks above Offset, which is still leased. It is not repeated while that lasts.
	AheadCapped struct {
		Key        base.Key
		Offset     int64
		AckedAhead int
	}
	// Reclaimed reports the removal of settled segments from a topic that deletes acked messages.
	Reclaimed RetentionRemoved
	// Compacted reports that the segment with the offsets [Base, End) has become Bytes smaller,
	// because tombstones have replaced its settled records.
	Compacted struct {
		Key              base.Key
		Base, End, Bytes int64
	}
	// TombstoneSkipped reports that a compacted record, whose ack the consumer state had lost, is
	// settled again.
	TombstoneSkipped struct {
		Key    base.Key
		Offset int64
	}
	// ReclaimFailed reports that settled segments could not be examined or removed. It is retried.
	ReclaimFailed RetentionFailed
	// RetentionFailed reports that expired segments of a partition could not be examined or
	// removed. Retention retries.
	RetentionFailed struct {
		Key base.Key
		Err error
	}
	// RetentionRun reports the end of one round over all partitions.
	RetentionRun struct {
		Took   time.Duration
		Cold   bool // closed partitions were checked too
		Opened int  // closed partitions that had something to remove
	}
	// FrontierJumped reports that retention removed unconsumed messages, and the frontier skipped
	// past them.
	FrontierJumped struct {
		Key    base.Key
		From   int64 // the frontier before the jump
		Oldest int64 // the next offset that a consumer gets
		// Tracked means that most of the offsets passed may have been settled. [OpenExpired] counts
		// the others.
		Tracked bool
	}
	// JumpLost reports a consume whose record was removed by retention after another consume had
	// already advanced the frontier. It reserves again (INF-34).
	JumpLost struct {
		Key    base.Key
		Oldest int64
	}
)

// Events about requests that wait for a message.
type (
	// WaiterJoined reports a request that found nothing and joined its queue.
	WaiterJoined struct{ Waiter WaiterID }
	// WaiterLeft reports a request that left its queue without a message, because it timed out or
	// was cancelled, the topic ended, or the engine closed.
	WaiterLeft struct{ Waiter WaiterID }
	// WaiterServed reports that the pump gave a request a message or an error.
	WaiterServed struct {
		Waiter WaiterID
		Err    error
	}
	// PumpPass reports that the pump is starting a pass over a topic.
	PumpPass struct {
		Topic       string
		Incarnation base.Incarnation
	}
	// PumpPutBack reports a waiter that the pump could not serve. Again means that the topic
	// appeared to have no waiters in the meantime, so another pass is scheduled (PUMP-07).
	PumpPutBack struct {
		Waiter WaiterID
		Again  bool
	}
)

// Events of other packages, wrapped.
type (
	// WAL wraps an event from the write-ahead log.
	WAL struct{ Event wal.Event }
	// Log wraps an event from a partition log.
	Log struct {
		Key         base.Key
		Incarnation base.Incarnation
		Event       segment.Event
	}
	// Consumer wraps an event from the offset committer.
	Consumer struct{ Event committer.Event }
)

// Handout is the path by which a record was reserved.
type Handout uint8

// Values of Handout.
const (
	HandoutScan Handout = iota // by the request's own scan
	HandoutPump                // by the pump, for a parked request
)

// Cause is why a lease ended, other than by an ack or expiry.
type Cause uint8

// Values of Cause.
const (
	CauseNack     Cause = iota // the consumer nacked or rejected it
	CauseCancel                // handed over to a request that had been cancelled (INF-37)
	CauseReadFail              // a transient read error (LOG-13, LOG-17)
	CauseCut                   // reserved for a batch but left out of the response (CON-32)
	CauseRelease               // the consumer released it, which is not a failure
	CauseUnsent                // the response did not reach the consumer; see engine.OpGiveBack
)

func (c Cause) String() string {
	return [...]string{
		CauseNack:     "nack",
		CauseCancel:   "cancelled hand-over",
		CauseReadFail: "read failed",
		CauseCut:      "cut from a batch",
		CauseRelease:  "release",
		CauseUnsent:   "response not sent",
	}[c]
}

func (Opened) IsEvent()           {}
func (CleanMarkIgnored) IsEvent() {}
func (ClockMarkIgnored) IsEvent() {}
func (Accepted) IsEvent()         {}
func (TopicCreated) IsEvent()     {}
func (LeaseTableOpened) IsEvent() {}
func (FrontierClamped) IsEvent()  {}
func (ConsumerSnapshot) IsEvent() {}
func (Leased) IsEvent()           {}
func (Acked) IsEvent()            {}
func (LeaseEnded) IsEvent()       {}
func (LeasesExpired) IsEvent()    {}
func (LeaseExtended) IsEvent()    {}
func (HandleRefused) IsEvent()    {}
func (CorruptSkipped) IsEvent()   {}
func (FrontierJumped) IsEvent()   {}
func (RetentionRemoved) IsEvent() {}
func (PausedExpiring) IsEvent()   {}
func (AheadCapped) IsEvent()      {}
func (Reclaimed) IsEvent()        {}
func (Compacted) IsEvent()        {}
func (TombstoneSkipped) IsEvent() {}
func (ReclaimFailed) IsEvent()    {}
func (RetentionFailed) IsEvent()  {}
func (RetentionRun) IsEvent()     {}
func (PumpPutBack) IsEvent()      {}
func (WAL) IsEvent()              {}
func (Log) IsEvent()              {}
func (Consumer) IsEvent()         {}
func (Withheld) IsEvent()         {}
func (Delivered) IsEvent()        {}
func (Replayed) IsEvent()         {}
func (JumpLost) IsEvent()         {}
func (WaiterJoined) IsEvent()     {}
func (WaiterLeft) IsEvent()       {}
func (WaiterServed) IsEvent()     {}
func (PumpPass) IsEvent()         {}

func (OffsetFileRepaired) IsEvent() {}
func (CursorClamped) IsEvent()      {}
func (ReplicaQuarantined) IsEvent() {}
func (ReplicaMended) IsEvent()      {}
func (ReplicaLost) IsEvent()        {}

// Events of the scrub, which reads all stored messages in the background.
type (
	// ScrubFound reports damage in this node's copy of a partition. Each pass reports it again for
	// as long as it remains.
	ScrubFound struct {
		Key         base.Key
		Incarnation base.Incarnation
		Replicated  bool   // another copy will replace this one
		Detail      string // names the file
	}
	// ScrubEnded reports that a pass is complete.
	ScrubEnded struct {
		Partitions int    // that it has read
		Bytes      int64  // likewise
		Damaged    int    // partitions
		Unread     int    // partitions that it gave up on after an error that may pass
		Error      string // the first of those errors
	}
)

func (ScrubFound) IsEvent() {}
func (ScrubEnded) IsEvent() {}

// Disk space events.
type (
	// DiskFull reports that produces are now being rejected, because fewer than Floor bytes or too
	// few inodes are free. Free and Floor are in bytes.
	DiskFull struct {
		Free, Floor int64
		NoInodes    bool
	}
	// DiskHasRoom reports that produces are accepted again.
	DiskHasRoom struct{ Free, Floor int64 }
	// ReserveRemoved reports that Bytes of the reserve file were released.
	ReserveRemoved struct{ Bytes int64 }
)

func (DiskFull) IsEvent()       {}
func (DiskHasRoom) IsEvent()    {}
func (ReserveRemoved) IsEvent() {}

// DirSyncFailed reports that a directory sync has failed. Until the engine is reopened, it creates,
// renames and removes no file, and produces fail.
type DirSyncFailed struct{ Err error }

func (DirSyncFailed) IsEvent() {}

// SectorsLost reports bytes of a file that have been unreadable for 20 s on a disk that otherwise
// works. From now on they count as corrupt, and other events report what that costs.
type SectorsLost struct {
	Path     string // relative to the data directory
	From, To int64  // the bytes [From, To)
	Err      error
}

func (SectorsLost) IsEvent() {}

// Token wraps an event about a token or a hold in a topic's wait queue.
type Token struct {
	Topic       string
	Incarnation base.Incarnation
	Event       waitqueue.Event
}

// IsEvent implements [Event].
func (Token) IsEvent() {}
