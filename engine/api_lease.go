package engine

import (
	"context"
	"fmt"
	"time"

	"narad/engine/private"
)

// Ack settles a delivered message, so that it is not delivered again (INF-12…INF-15). Like the
// other calls on a lease, it uses only d.Topic and d.Handle. To ack work that was finished after
// ctx ended, pass [context.WithoutCancel].
//
// The ack is in memory when Ack returns (INF-38), in the page cache within about T, and on disk
// within about D + T (see [Options.CommitInterval]). A crash within those windows causes a
// redelivery. With [TopicSpec.DurableLeases], the calls on a lease may wait for a sync, for at most
// 250 ms, so that a crash does not bring the lease back (SQS-16).
//
// Ack returns [ErrLeaseGone] if the lease has expired or was released, or if the message is already
// acked. It can also return [ErrTopicNotFound] and [ErrClosed]. After an error nothing has changed.
func (e *Engine) Ack(ctx context.Context, d *Delivery) error {
	return e.apply(ctx, d, private.Action{Op: private.OpAck})
}

// Extend resets a lease to expire after length, counted from now, which may shorten it (INF-16).
// Leases do not survive a restart unless the topic has [TopicSpec.DurableLeases].
//
// A length of 0 means the visibility timeout: the topic's, or in a tracked topic the one that the
// consume asked for. Any other length must be from 1 ms to [MaxVisibility], and needs a tracked
// topic. Extend returns [ErrInvalid], [ErrNotTracked] and the errors of [Engine.Ack].
func (e *Engine) Extend(ctx context.Context, d *Delivery, length time.Duration) error {
	return e.apply(ctx, d, private.Action{Op: private.OpExtend, For: length})
}

// NackOptions says what happens to a message that has failed. The zero value follows the topic's
// settings.
type NackOptions struct {
	// Delay, if set, is how long the message waits instead of the topic's backoff, from 0 to
	// [MaxDelay]. It needs a tracked topic. With [TopicSpec.Expire] it must be less than the
	// retention.
	Delay *time.Duration
	// Reject sends the message to the dead-letter topic whatever its delivery count. It cannot be
	// combined with Delay.
	Reject bool
	// Error says what went wrong. A dead letter carries the text of its last failure, truncated to
	// [MaxError] bytes. A plain topic ignores it.
	Error string
}

// Nack ends a lease because its message has failed. In a plain topic the message is available to
// any consumer immediately (INF-19). In a tracked topic the failure is counted: the message waits
// for the topic's backoff, or is dead-lettered if this was its last delivery. Failures are as
// durable as acks.
//
// Nack returns the errors of [Engine.Ack], and [ErrInvalid], [ErrNotTracked] or
// [ErrNoDeadLetterTopic] if o does not suit the topic. The lease then stays.
func (e *Engine) Nack(ctx context.Context, d *Delivery, o NackOptions) error {
	a := private.Action{Op: private.OpNack, Error: o.Error}
	switch {
	case o.Reject && o.Delay != nil:
		return fmt.Errorf("%w: a nack cannot both reject a message and delay it", ErrInvalid)
	case o.Reject:
		a.Op = private.OpReject
	case o.Delay != nil:
		a.Op = private.OpNackAfter
		a.For = *o.Delay
	}
	return e.apply(ctx, d, a)
}

// Release ends a lease without counting a failure, for a consumer that has not tried the message or
// was interrupted. The message is available again after delay, behind those that are already due in
// its partition. In a plain topic the delay must be 0, and Release is like [Engine.Nack].
//
// A release never makes a dead letter, so the limits on delay are those of [NackOptions.Delay] in a
// topic without a dead-letter topic. Release returns [ErrInvalid], [ErrNotTracked] and the errors
// of [Engine.Ack].
func (e *Engine) Release(ctx context.Context, d *Delivery, delay time.Duration) error {
	if delay == 0 {
		return e.apply(ctx, d, private.Action{Op: private.OpRelease})
	}
	return e.apply(ctx, d, private.Action{Op: private.OpReleaseAfter, For: delay})
}

func (e *Engine) apply(ctx context.Context, d *Delivery, a private.Action) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return e.core.Apply(d.Topic, d.Handle, a)
}
