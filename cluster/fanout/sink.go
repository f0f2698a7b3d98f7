package fanout

import (
	"time"

	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
)

// Sink receives one parent partition's records for one child. Send and Holds are called from a
// single task, while Detail and Close may be called concurrently.
type Sink interface {
	// Send returns how many leading records of b are durable in the child, and an error if that is
	// not all of them. The worker then backs off, rereads the rest and calls Send again.
	Send(b Batch) (taken int, err error)
	// Holds counts the records in a range that the child has even though the cursor has not passed
	// them. It is called when the parent has lost the range. A sink that cannot tell returns 0.
	Holds(from, below base.Offset) (int64, error)
	// Detail returns the sink's state for [Progress], or nil. It must not block.
	Detail() []byte
	// Close makes current and future calls return promptly. It must not block.
	Close()
}

// NewSink returns the sink for a link and a parent partition, or nil if the child is local to this
// cluster.
type NewSink func(parent dispatch.Address, link metastore.Link) Sink

// Batch holds consecutive parent records, which a sink must not modify. A sink takes a redriven
// record without sending it (F11).
type Batch struct {
	Link    metastore.Link // the link's current state
	Layout  metastore.Layout
	First   base.Offset
	Records []segment.Record
	// Duplicates has the original of each record that the parent drops, by the record's offset.
	Duplicates map[base.Offset]private.Original
	// TombstonesBelow bounds the records that may have been compacted before they could be sent.
	TombstonesBelow base.Offset
}

// RepeatsSent reports whether the record at offset is a duplicate whose original was given to the
// sink. partition is the parent's.
func (b *Batch) RepeatsSent(partition int32, offset base.Offset) bool {
	original, duplicate := b.Duplicates[offset]
	passedAsTombstone := original.Tombstone && original.Offset < b.TombstonesBelow
	return duplicate && !passedAsTombstone && original.Offset >= b.Link.Start(partition).Offset
}

// RetryError lets a sink choose the backoff before the next attempt. A metastore change ends the
// backoff early.
type RetryError struct {
	After time.Duration
	Cause error
}

func (e *RetryError) Error() string { return e.Cause.Error() }

// Unwrap returns the cause.
func (e *RetryError) Unwrap() error { return e.Cause }
