package fanout

import (
	"time"

	"narad/engine"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
)

// Sink takes the records of one partition of a parent for one child. A single task calls Send and
// Holds. Any task may call Detail and Close.
type Sink interface {
	// Send returns how many of the first records the child has durably. With fewer than all it
	// returns an error. The worker then pauses, reads the rest again and calls Send with that.
	Send(b Batch) (taken int, err error)
	// Holds counts the records in a range that the child has although the cursor is before them.
	// The worker asks when the parent has lost the range. A sink that cannot know returns 0.
	Holds(from, below base.Offset) (int64, error)
	// Detail returns the state of the sink for [Progress], or nil. It must not block.
	Detail() []byte
	// Close makes a running call, and each later one, return soon. It must not block.
	Close()
}

// NewSink returns the sink for a link and a partition of its parent. It returns nil if the child is
// a topic of this cluster.
type NewSink func(parent engine.Address, link metastore.Link) Sink

// Batch is a run of records of the parent. A sink must not write to the records.
type Batch struct {
	Link    metastore.Link // as it is now
	Layout  metastore.Layout
	First   base.Offset
	Records []segment.Record
}

// RetryError lets a sink choose the pause before the next attempt. A change of the metastore ends
// the pause early.
type RetryError struct {
	After time.Duration
	Cause error
}

func (e *RetryError) Error() string { return e.Cause.Error() }

// Unwrap returns the cause.
func (e *RetryError) Unwrap() error { return e.Cause }
