package dispatch

import (
	"errors"
	"time"

	"narad/internal/base"
	"narad/internal/record"
	"narad/wal"
)

// Event is implemented by the event types in this file.
type Event interface {
	// IsEvent marks the type.
	IsEvent()
}

// Offsets is the range [Base, Next) of a partition.
type Offsets struct {
	At         Address
	Base, Next base.Offset
}

// Events on the normal dispatch path.
type (
	// Dispatched reports that the destination confirmed the commit of one accepted message.
	Dispatched struct {
		Key         Key
		Seq         base.Seq // in the WAL
		Offset      base.Offset
		Incarnation base.Incarnation
	}
	// Recognised reports an accepted message that the destination already had, because a crash or
	// failure lost the outcome of an earlier commit. It is not stored again.
	Recognised struct {
		Key         Key
		Seq         base.Seq // in the WAL
		Offset      base.Offset
		Incarnation base.Incarnation
	}
	// Stored reports a confirmed commit, whose messages can now be consumed. Records is 0 if the
	// destination already had them all.
	Stored struct {
		Key     Key
		Records int
		Bytes   int64 // of keys and payloads
		Took    time.Duration
	}
	// DispatchFailed reports a commit that the destination did not confirm. It is retried with
	// backoff unless Gone is set.
	DispatchFailed struct {
		Key     Key
		Records int
		Err     error
		Gone    bool // the topic's incarnation was deleted: the records are discarded
	}
	// DispatchStalled reports that reading or checkpointing the WAL failed, which blocks all
	// dispatch. The dispatcher retries every second.
	DispatchStalled struct{ Err error }
	// DestinationHung reports a commit that has run for more than a second. It no longer counts
	// against the concurrency limit. The destination gets no more records until the commit ends.
	DestinationHung struct {
		Key     Key
		Records int
	}
	// LoneAccepted reports that a lone record is durable. Switched is set if its commit failed or
	// was slow, so that it took a sync of the WAL.
	LoneAccepted struct {
		Key      Key
		Seq      base.Seq
		Switched bool
	}
	// DestinationBehind reports that a destination's messages are being skipped, starting at Seq,
	// because it is failing, hung or has a full queue. They stay in the WAL and are reread later.
	DestinationBehind struct {
		Key Key
		Seq base.Seq
	}
	// DestinationCaughtUp reports that a destination has no skipped messages left.
	DestinationCaughtUp struct{ Key Key }
	// RecordHeld reports a WAL record that is retained because it has no destination yet.
	RecordHeld struct {
		Seq base.Seq
		At  Address // zero if this binary cannot decode the record
		Err error
	}
	// RecordDiscarded reports a WAL record that will never be dispatched because its topic was
	// deleted. If it was [Redirected], the successor has a copy.
	RecordDiscarded struct{ Seq base.Seq }
	// Checkpointed reports that the WAL checkpoint has advanced to Seq: all earlier messages are
	// done.
	Checkpointed struct{ Seq base.Seq }
)

// Events for rerouted and redirected records. [Dispatched], [Recognised] and [Stored] name the
// partition that finally holds them.
type (
	// Rerouted reports an attempt to commit records to a sibling partition.
	Rerouted struct {
		From, To Address
		Seqs     []uint64
	}
	// Redirected reports an attempt to commit provisional records to their topic's successor.
	Redirected struct {
		From, To Address
		Origins  []record.Origin
	}
	// RedirectFailed reports that the successor did not accept the records. The redirect is
	// retried.
	RedirectFailed struct {
		Key Key
		Err error
	}
	// RerouteBegan reports that a partition's messages are going to the sibling To because of Err.
	RerouteBegan struct {
		Key Key
		To  int32
		Err error
	}
	// RerouteEnded reports that a reroute has been unused for several seconds.
	RerouteEnded struct {
		Key Key
		To  int32
	}
)

// Events that trace every call to a destination, for checkers. Options.Coarse disables them.
type (
	// Routed reports that a batch for Home is about to be sent to To, which is Home or a sibling.
	Routed struct {
		Home, To Address
		Origins  []record.Origin
	}
	// CallBegan reports a commit or, if Find is set, a lookup. A commit without records is a probe.
	CallBegan struct {
		At      Address
		Origins []record.Origin
		Find    bool
	}
	// CallEnded reports the result of the call that the same task began last.
	CallEnded struct{ Err error }
)

// Spill log events.
type (
	// SpillBegan reports that an unavailable partition's messages now go to a spill log. Err is the
	// cause, or nil if the log was found at startup.
	SpillBegan struct {
		Key         Key
		Incarnation base.Incarnation
		Dir         string // relative to the data directory
		Err         error
		Dedup       bool // the log holds only idempotent messages, which cannot be rerouted
	}
	// Spilled reports messages, by WAL sequence number, that are durable in a spill log and no
	// longer needed in the WAL.
	Spilled struct {
		Key         Key
		Incarnation base.Incarnation
		Seqs        []uint64
		Dedup       bool // as in SpillBegan; the messages may come from the partition's other spill log
	}
	// SpillDelivered reports spilled messages that the partition has confirmed.
	SpillDelivered struct {
		Key     Key
		Records int
	}
	// SpillEnded reports that a spill log has been drained. New messages go directly to the
	// partition again.
	SpillEnded struct {
		Key         Key
		Incarnation base.Incarnation
		Dedup       bool // as in SpillBegan
	}
	// SpillDamaged reports corruption in the spill log in Dir. The affected messages are lost. The
	// file that holds their bytes is renamed to <Dir>.<Kept> when the spill log is removed.
	SpillDamaged struct {
		Key    Key
		Dir    string
		Damage wal.Damaged
	}
	// SpillFailed reports that a spill log cannot be opened, read or removed. The operation is
	// retried.
	SpillFailed struct {
		Key Key
		Err error
		// Stored has the offsets at a sibling of the batch's other records, if those were rerouted.
		// The whole batch is retried, and they are recognized then.
		Stored Offsets
	}
	// SpillDiscarded reports that a spill log and its messages were removed because the topic was
	// deleted or purged.
	SpillDiscarded struct {
		Key         Key
		Incarnation base.Incarnation
		Records     int64
	}
)

// Postponed reports whether the failure is benign, because the partition is moving.
func (v DispatchFailed) Postponed() bool { return errors.Is(v.Err, ErrLater) }

// IsEvent implements [Event].
func (Dispatched) IsEvent() {}

// IsEvent implements [Event].
func (Recognised) IsEvent() {}

// IsEvent implements [Event].
func (Stored) IsEvent() {}

// IsEvent implements [Event].
func (DispatchFailed) IsEvent() {}

// IsEvent implements [Event].
func (DispatchStalled) IsEvent() {}

// IsEvent implements [Event].
func (DestinationHung) IsEvent() {}

// IsEvent implements [Event].
func (DestinationBehind) IsEvent() {}

// IsEvent implements [Event].
func (DestinationCaughtUp) IsEvent() {}

// IsEvent implements [Event].
func (LoneAccepted) IsEvent() {}

// IsEvent implements [Event].
func (RecordHeld) IsEvent() {}

// IsEvent implements [Event].
func (RecordDiscarded) IsEvent() {}

// IsEvent implements [Event].
func (Checkpointed) IsEvent() {}

// IsEvent implements [Event].
func (SpillBegan) IsEvent() {}

// IsEvent implements [Event].
func (Spilled) IsEvent() {}

// IsEvent implements [Event].
func (SpillDelivered) IsEvent() {}

// IsEvent implements [Event].
func (SpillEnded) IsEvent() {}

// IsEvent implements [Event].
func (SpillFailed) IsEvent() {}

// IsEvent implements [Event].
func (SpillDamaged) IsEvent() {}

// IsEvent implements [Event].
func (SpillDiscarded) IsEvent() {}

// IsEvent implements [Event].
func (Rerouted) IsEvent() {}

// IsEvent implements [Event].
func (Redirected) IsEvent() {}

// IsEvent implements [Event].
func (RerouteBegan) IsEvent() {}

// IsEvent implements [Event].
func (RerouteEnded) IsEvent() {}

// IsEvent implements [Event].
func (RedirectFailed) IsEvent() {}

// IsEvent implements [Event].
func (Routed) IsEvent() {}

// IsEvent implements [Event].
func (CallBegan) IsEvent() {}

// IsEvent implements [Event].
func (CallEnded) IsEvent() {}
