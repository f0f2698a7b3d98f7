// Package event has the events of an engine. The engine and the packages below it emit them. Logs,
// metrics and the checkers of the simulator listen.
package event

import (
	"time"

	"narad/committer"
	"narad/env"
	"narad/inflight"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
	"narad/wal"
)

// Event is something that happened in the engine. Its dynamic type is one of the event types of
// this package. See engine.Options.Listener.
type Event interface {
	// IsEvent marks the type.
	IsEvent()
}

// WaiterID names a parked request. Seq grows in the order in which the requests of a topic joined
// their queues.
type WaiterID struct {
	Topic       string
	Incarnation base.Incarnation
	Partition   int32 // engine.AnyPartition: in the shared queue
	Seq         uint64
}

type (
	// Opened reports that the engine has recovered its data directory and serves.
	Opened struct {
		Clean bool // the last stop was graceful
		New   bool // nothing had been served from the directory before
	}
	// CleanMarkIgnored reports that the mark of a graceful stop is damaged. The engine treats the
	// stop as unclean.
	CleanMarkIgnored struct{ Err error }
	// ClockMarkIgnored reports that the file clock is damaged. Retention counts the age of existing
	// messages from now on.
	ClockMarkIgnored struct{ Err error }
	// Accepted reports that Produce is about to return nil for a message.
	Accepted struct {
		Key         base.Key
		Incarnation base.Incarnation
		Seq         uint64 // in the ingress log
	}
	// TopicCreated reports a topic that exists durably from now on.
	TopicCreated struct{ Topic metastore.Topic }
	// LeaseTableOpened reports that the lease table of a partition was seeded from disk.
	LeaseTableOpened struct {
		Key         base.Key
		Incarnation base.Incarnation
		State       inflight.State
		Report      committer.Report
		HW          int64
	}
	// FrontierClamped reports consumer state from beyond the end of the log. The engine cut it back
	// to the end of the log, so that new messages are delivered. This means that files on the
	// volume are missing or older than others.
	FrontierClamped struct {
		Key      base.Key
		Frontier int64 // in the files
		HW       int64
	}
	// OffsetFileRepaired reports a consumer.offset that was ahead of consumer.ahead after a
	// graceful stop. The engine has rewritten it, and skips no message.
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
	// ConsumerSnapshot reports that the committer took the live state of a partition in order to
	// write it.
	ConsumerSnapshot struct {
		Key   base.Key
		State inflight.State
	}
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
	// Withheld reports that a partition had no available message although it has unsettled ones.
	Withheld struct {
		Key     base.Key
		Outcome inflight.Outcome
	}
	// Delivered reports that a leased message is about to be returned to a consumer.
	Delivered struct {
		Key    base.Key
		Offset base.Offset
		Nonce  base.Nonce
		Bytes  int // of key and payload
		At     env.Instant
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
		Committed int64 // the frontier after it
		At        env.Instant
	}
	// LeaseEnded reports a lease that ended without an ack.
	LeaseEnded struct {
		Key    base.Key
		Offset base.Offset
		Nonce  base.Nonce
		Cause  Cause
		At     env.Instant
	}
	// LeasesExpired reports leases that ended because they expired.
	LeasesExpired struct {
		Key   base.Key
		Count int
		At    env.Instant
	}
	// LeaseExtended reports a lease with a new expiry.
	LeaseExtended struct {
		Key   base.Key
		Lease inflight.Lease
		At    env.Instant
	}
	// HandleRefused reports an ack, extend or nack whose handle names no live lease.
	HandleRefused struct {
		Key    base.Key
		Handle inflight.Handle
		At     env.Instant
	}
	// CorruptSkipped reports an offset whose record can never be read. The offset is settled, and
	// the message is lost.
	CorruptSkipped struct {
		Key       base.Key
		Offset    base.Offset
		Committed int64 // the frontier after it
		Err       error
	}
	// RetentionRemoved reports segments that retention removed from a partition, acked or not.
	// Oldest is the lowest offset that is left.
	RetentionRemoved struct {
		Key         base.Key
		Incarnation base.Incarnation
		Segments    int
		Records     int64
		Bytes       int64
		Oldest      int64
	}
	// RetentionFailed reports that expired segments of a partition could not be examined or
	// removed. Retention retries.
	RetentionFailed struct {
		Key base.Key
		Err error
	}
	// RetentionRun reports the end of one round over all partitions.
	RetentionRun struct {
		Took   time.Duration
		Cold   bool // closed partitions were looked at too
		Opened int  // of those, how many had something to remove
	}
	// FrontierJumped reports that retention removed messages before they were consumed, and the
	// frontier moved over them.
	FrontierJumped struct {
		Key    base.Key
		From   int64 // the frontier before it
		Oldest int64 // the next offset that a consumer gets
	}
	// JumpLost reports a consume that found its record removed by retention when another consume
	// had moved the frontier already. It reserves again (INF-34).
	JumpLost struct {
		Key    base.Key
		Oldest int64
	}
	// WaiterJoined reports a request that found nothing and joined its queue.
	WaiterJoined struct{ Waiter WaiterID }
	// WaiterLeft reports a request that left its queue without a message: its wait ended, it was
	// cancelled, or the topic or the engine ended.
	WaiterLeft struct{ Waiter WaiterID }
	// WaiterServed reports a request that the pump answered, with a message or an error.
	WaiterServed struct {
		Waiter WaiterID
		Err    error
	}
	// PumpPass reports that the pump begins to serve a topic.
	PumpPass struct {
		Topic       string
		Incarnation base.Incarnation
	}
	// PumpPutBack reports a waiter that the pump could not serve. Again means that the topic had
	// seemed to have no waiters meanwhile, so that it is pumped once more (PUMP-07).
	PumpPutBack struct {
		Waiter WaiterID
		Again  bool
	}
	// WAL carries an event of the ingress log.
	WAL struct{ Event wal.Event }
	// Log carries an event of a partition log.
	Log struct {
		Key         base.Key
		Incarnation base.Incarnation
		Event       segment.Event
	}
	// Consumer carries an event of the offset committer.
	Consumer struct{ Event committer.Event }
)

// Handout is the path by which a record was reserved.
type Handout uint8

// The paths.
const (
	HandoutScan Handout = iota // by the request's own scan
	HandoutPump                // by the pump, for a parked request
)

// Cause is the reason why a lease ended without an ack and without expiring.
type Cause uint8

// The causes.
const (
	CauseNack     Cause = iota // the consumer released it
	CauseCancel                // handed over to a request that had been cancelled (INF-37)
	CauseReadFail              // the record could not be read for now (LOG-13, LOG-17)
	CauseCut                   // reserved for a batch and left out of its answer (CON-32)
)

func (c Cause) String() string {
	return [...]string{"nack", "cancelled hand-over", "read failed", "cut from a batch"}[c]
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
