package private

import "time"

// Action is an operation on a lease, as a value that can be forwarded to the partition's owner.
type Action struct {
	Op AckOp
	// For is the new length of the lease for OpExtend, where 0 means the default, and the delay for
	// OpNackAfter and OpReleaseAfter. The other operations ignore it.
	For time.Duration
	// Error says what went wrong, for OpNack, OpNackAfter and OpReject; see engine.NackOptions. The
	// other operations and plain topics ignore it.
	Error string
	// Crashed says, for OpNack and OpNackAfter, that the process that ran the message has died,
	// possibly of another message. The nack then leads to isolation, as an expiry does (RTY-09).
	Crashed bool
}

// AckOp selects what an [Action] does with a lease. The zero value is OpAck.
type AckOp uint8

// Values of AckOp. Nodes send them to each other, so the numbers must not change.
const (
	OpAck       AckOp = iota // settle the message
	OpExtend                 // renew the lease
	OpNack                   // count a failure, and retry after the topic's backoff
	OpNackAfter              // count a failure, and retry after Action.For
	OpReject                 // count a failure, and dead-letter the message
	// OpGiveBack returns a message that never reached its consumer, such as one whose response
	// could not be sent. It counts as no failure, and the message keeps its place.
	OpGiveBack
	// OpRequeue is like OpGiveBack, but the message goes behind those that are due in its
	// partition. It needs a tracked topic.
	OpRequeue
	OpRelease      // end the lease without counting a failure
	OpReleaseAfter // like OpRelease, but the message waits for Action.For
	// OpConfirm reports that a message has reached its consumer; see [ConsumeRequest.Tentative].
	OpConfirm
	// OpPlainNack is the nack of a node that takes the topic to be plain. Such a node also gives
	// messages back this way, so it is no failure if the lease began before the topic was tracked.
	OpPlainNack
	// OpKeep gives a tentative lease its full length, as OpConfirm does, but its expiry remains no
	// failure.
	OpKeep
)

// DeliveryTimeout is how long a tentative lease lasts at most, unless it is confirmed, kept or
// extended (RTY-16). It outlasts a failover, so that a confirmation can reach the next leader.
const DeliveryTimeout = 10 * time.Second

// Result is the result of an [Action] or a [ReceiptAction] that has been applied in memory.
type Result struct {
	Err error
	// Await is set if a client must not be told Err before a change to a durable lease is saved. It
	// blocks for at most 1.5 s from the action, and fails with [ErrOwnerSilent].
	Await func() error
}

// Pending reports whether Wait may block.
func (r Result) Pending() bool { return r.Await != nil }

// Wait returns what the client is told.
func (r Result) Wait() error {
	if r.Pending() {
		if err := r.Await(); err != nil {
			return err
		}
	}
	return r.Err
}

// WaitAll calls Wait for each result. Actions that were all applied first share their saves.
func WaitAll(results []Result) []error {
	errs := make([]error, len(results))
	for i, r := range results {
		errs[i] = r.Wait()
	}
	return errs
}
