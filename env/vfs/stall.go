package vfs

import "sync/atomic"

// inFlight counts the disk operations of this process by generation. At most two generations are
// active, so tracking an operation costs two atomic adds and no clock read.
var inFlight struct {
	generation atomic.Uint64
	count      [2]atomic.Int64
}

// IO is a disk operation in progress.
type IO struct{ count *atomic.Int64 }

// BeginIO registers a disk operation for stall detection. [OS] does so for its own calls. Code that
// reaches the disk another way uses
//
//	defer BeginIO().End()
func BeginIO() IO {
	op := IO{&inFlight.count[inFlight.generation.Load()%2]}
	op.count.Add(1)
	return op
}

// End marks the operation as finished. It must be called exactly once.
func (op IO) End() { op.count.Add(-1) }

// IOProgress returns a counter that advances with every call, unless an operation that began before
// the previous advance is still running. A poller that keeps seeing one value has therefore found a
// stalled operation, however many others complete meanwhile. It never blocks and is safe for
// concurrent use.
func IOProgress() uint64 {
	// The next generation reuses the previous one's counter, so it can begin only once all of the
	// previous generation's operations have ended.
	g := inFlight.generation.Load()
	if previous := &inFlight.count[(g+1)%2]; previous.Load() == 0 {
		inFlight.generation.CompareAndSwap(g, g+1)
	}
	return inFlight.generation.Load()
}
