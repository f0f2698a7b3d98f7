package dispatch

import (
	"errors"
	"time"

	"narad/internal/base"
	"narad/wal"
)

// Event is something that the dispatcher did. It has one of the types of this file.
type Event interface {
	// IsEvent marks the type.
	IsEvent()
}

// Events of records on their way to a destination.
type (
	// Dispatched reports that the destination confirmed the commit of one accepted message.
	Dispatched struct {
		Key         Key
		Seq         base.Seq // in the ingress log
		Offset      base.Offset
		Incarnation base.Incarnation
	}
	// Recognised reports an accepted message that the destination had already, from a commit whose
	// end was lost in a crash or a failure. It is not stored again.
	Recognised struct {
		Key         Key
		Seq         base.Seq // in the ingress log
		Offset      base.Offset
		Incarnation base.Incarnation
	}
	// Stored reports that the destination confirmed a commit: its messages can be consumed from now
	// on. There are none if the destination had all of them already.
	Stored struct {
		Key     Key
		Records int
		Bytes   int64 // of keys and payloads
		Took    time.Duration
	}
	// DispatchFailed reports a commit that the destination did not confirm. It is tried again after
	// a pause, unless Gone is set.
	DispatchFailed struct {
		Key     Key
		Records int
		Err     error
		Gone    bool // the topic's incarnation was deleted: the records are discarded
	}
	// DispatchStalled reports that the ingress log cannot be read or does not take a checkpoint, so
	// that no further message can be dispatched. It is tried again every second.
	DispatchStalled struct{ Err error }
	// DestinationHung reports a commit that has taken more than a second. It no longer counts among
	// the commits that may run at a time. The destination accepts nothing until the commit ends.
	DestinationHung struct {
		Key     Key
		Records int
	}
	// DestinationBehind reports that messages for a destination are skipped from Seq on, because it
	// fails, hangs or has a full queue. They stay in the ingress log and are read again.
	DestinationBehind struct {
		Key Key
		Seq base.Seq
	}
	// DestinationCaughtUp reports that no messages for the destination are skipped any more.
	DestinationCaughtUp struct{ Key Key }
	// RecordHeld reports a record of the ingress log that has no destination now. It is kept.
	RecordHeld struct {
		Seq base.Seq
		At  Address // zero for a record that this program cannot read
		Err error
	}
	// RecordDiscarded reports a record of the ingress log that will never be dispatched, because
	// its topic was deleted. If it was [Inherited], it lives on in the successor.
	RecordDiscarded struct{ Seq base.Seq }
	// Checkpointed reports that all messages below Seq are done, and that the checkpoint of the
	// ingress log is Seq.
	Checkpointed struct{ Seq base.Seq }
)

// Events of records that go elsewhere than they were accepted for. [Dispatched], [Recognised] and
// [Stored] name the partition that has them in the end.
type (
	// Rerouted reports an attempt to commit records to a sibling of their partition.
	Rerouted struct {
		From, To Address
		Seqs     []uint64
	}
	// Inherited reports an attempt to commit records to the successor of their topic. The node had
	// accepted them while it was unsure.
	Inherited struct {
		From, To Address
		Seqs     []uint64
	}
	// InheritanceFailed reports that the successor took no records. It is tried again.
	InheritanceFailed struct {
		Key Key
		Err error
	}
	// DetourBegan reports that messages for a partition go to the sibling To. Err is the reason.
	DetourBegan struct {
		Key Key
		To  int32
		Err error
	}
	// DetourEnded reports that no message has gone that way for some seconds.
	DetourEnded struct {
		Key Key
		To  int32
	}
)

// Events of parked logs.
type (
	// ParkingBegan reports that the messages for a partition that takes none go to a parked log
	// from now on. Err is the reason, nil for a parked log that was found at the start.
	ParkingBegan struct {
		Key         Key
		Incarnation base.Incarnation
		Dir         string // of the log, below the data directory
		Err         error
	}
	// Parked reports messages that are durable in a parked log, by their numbers in the ingress
	// log, which is done with them.
	Parked struct {
		Key         Key
		Incarnation base.Incarnation
		Seqs        []uint64
	}
	// ParkedDelivered reports messages of a parked log that the partition has confirmed.
	ParkedDelivered struct {
		Key     Key
		Records int
	}
	// ParkingEnded reports that a partition has taken all parked messages. New messages go to the
	// partition again.
	ParkingEnded struct {
		Key         Key
		Incarnation base.Incarnation
	}
	// ParkedDamaged reports a damaged place in the parked log in Dir. Its messages are lost. The
	// file with their bytes becomes <Dir>.<Kept> when the parked log is removed.
	ParkedDamaged struct {
		Key    Key
		Dir    string
		Damage wal.Damaged
	}
	// ParkingFailed reports a parked log that cannot be opened, read or removed. It is tried again.
	ParkingFailed struct {
		Key Key
		Err error
	}
	// ParkedDiscarded reports a parked log that is removed with its messages: the topic was deleted
	// or purged.
	ParkedDiscarded struct {
		Key         Key
		Incarnation base.Incarnation
		Records     int64
	}
)

// Postponed reports that nothing is wrong: the partition is moving.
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
func (RecordHeld) IsEvent() {}

// IsEvent implements [Event].
func (RecordDiscarded) IsEvent() {}

// IsEvent implements [Event].
func (Checkpointed) IsEvent() {}

// IsEvent implements [Event].
func (ParkingBegan) IsEvent() {}

// IsEvent implements [Event].
func (Parked) IsEvent() {}

// IsEvent implements [Event].
func (ParkedDelivered) IsEvent() {}

// IsEvent implements [Event].
func (ParkingEnded) IsEvent() {}

// IsEvent implements [Event].
func (ParkingFailed) IsEvent() {}

// IsEvent implements [Event].
func (ParkedDamaged) IsEvent() {}

// IsEvent implements [Event].
func (ParkedDiscarded) IsEvent() {}

// IsEvent implements [Event].
func (Rerouted) IsEvent() {}

// IsEvent implements [Event].
func (Inherited) IsEvent() {}

// IsEvent implements [Event].
func (DetourBegan) IsEvent() {}

// IsEvent implements [Event].
func (DetourEnded) IsEvent() {}

// IsEvent implements [Event].
func (InheritanceFailed) IsEvent() {}
