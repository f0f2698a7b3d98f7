package private

import (
	"sync"
	"sync/atomic"
	"time"

	"narad/engine/waitqueue"
)

// PartitionSelector selects one partition of a topic or, if it is zero, any of them.
type PartitionSelector struct {
	offset int32 // from waitqueue.Any, so that the zero value is not partition 0
}

// Pin selects the partition with the given index, or any partition for [waitqueue.Any].
func Pin(index int32) PartitionSelector { return PartitionSelector{index - waitqueue.Any} }

// Pinned reports whether s selects a single partition.
func (s PartitionSelector) Pinned() bool { return s.offset != 0 }

// Index returns the selected partition, or [waitqueue.Any].
func (s PartitionSelector) Index() int32 { return s.offset + waitqueue.Any }

// ConsumeRequest describes one consume by a server or a peer. Unlike engine.ConsumeRequest, it is
// cancelled by a method instead of a context, which works in the simulator and allocates nothing.
// Only Topic is required. A request must not be reused or copied after use.
type ConsumeRequest struct {
	Topic     string
	Partition PartitionSelector // default: all partitions
	// Wait is how long to wait if no message is available, capped at engine.MaxWait. Zero means not
	// to wait.
	Wait time.Duration
	// Visibility is how long the lease lasts, from 1 ms to engine.MaxVisibility. It needs a tracked
	// topic. Default: the topic's visibility timeout.
	Visibility time.Duration
	// Tentative is for a caller that passes the messages on to their consumer. In a tracked topic,
	// their leases then end after [DeliveryTimeout], and as no failure, unless [OpConfirm] comes
	// first. They outlast a graceful stop or a move, because their consumer does.
	Tentative bool
	// NoIsolation lets a batch take last deliveries like any others, and marks none as isolated.
	NoIsolation bool
	// Successors lets a batch from an ordered topic take several messages of one key, each directly
	// after its predecessor. The key has no other delivery while its first open message is leased.
	// A caller that does not pass on one of them must not pass on the later ones.
	Successors bool
	// Fair makes a consume of a plain topic take turns with the nodes that have messages but no
	// consumers, instead of emptying this node first. Tracked topics are always served by age.
	Fair bool
	// Continues says that the caller's response has messages already. Even the first message of the
	// batch must then fit, and must not be isolated, or the result is engine.ErrEmpty.
	Continues bool
	// Waiting, if set, is called before the request starts to wait, possibly more than once. Use it
	// to defer costly cancellation setup, which a request that finds a message never needs.
	Waiting func()
	// Holding, if set, is told the total size of the messages that the request has read so far:
	// after each message, and with 0 before the request waits or reports that it found nothing. It
	// runs on the caller's goroutine without locks, and may block to limit concurrent work. A
	// message whose lease expires meanwhile is not returned.
	Holding func(bytes int)

	cancelled, waitEnded atomic.Bool

	mu     sync.Mutex // guards parked
	parked waitqueue.Party
}

// ReportBytes calls r.Holding, if it is set.
func (r *ConsumeRequest) ReportBytes(bytes int) {
	if r.Holding != nil {
		r.Holding(bytes)
	}
}

// Cancel makes the call return [ErrCancelled] as soon as possible. It may be called from any
// goroutine, at any time and more than once. A message handed over at the same moment is released
// immediately (INF-37).
func (r *ConsumeRequest) Cancel() {
	r.cancelled.Store(true)
	r.wake()
}

// EndWait ends the wait as if it had timed out. Unlike Cancel, it lets the call return a message
// that was handed over at the same moment. It may be called from any goroutine.
func (r *ConsumeRequest) EndWait() {
	r.waitEnded.Store(true)
	r.wake()
}

func (r *ConsumeRequest) wake() {
	r.mu.Lock()
	parked := r.parked
	r.mu.Unlock()
	if parked != nil {
		parked.Wake()
	}
}

// Cancelled reports whether Cancel was called.
func (r *ConsumeRequest) Cancelled() bool { return r.cancelled.Load() }

// Attach sets the party that Cancel and EndWait wake. A call to either may have come first, so the
// caller must check Cancelled and WaitEnded afterwards.
func (r *ConsumeRequest) Attach(p waitqueue.Party) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.parked = p
}

// WaitEnded reports whether EndWait was called.
func (r *ConsumeRequest) WaitEnded() bool { return r.waitEnded.Load() }
