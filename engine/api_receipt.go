package engine

import (
	"context"
	"errors"
	"time"

	"narad/engine/private"
)

// Receipt names a message that was received from a topic with [TopicSpec.DurableLeases]. Unlike a
// handle it works after its lease has lapsed, and after the message has been received again. It is
// comparable, and its String method returns a text for [ParseReceipt].
type Receipt = private.Receipt

// ParseReceipt parses the text of a [Receipt]. Any error wraps [ErrBadReceipt].
func ParseReceipt(text string) (Receipt, error) { return private.ParseReceipt(text) }

// DurableLease is what a topic with [TopicSpec.DurableLeases] adds to a [Delivery].
type DurableLease struct {
	Receipt Receipt
	// FirstReceived is when the message was first leased in this topic, in whole milliseconds. It
	// is as durable as an ack.
	FirstReceived time.Time
}

// Counts is the result of [Engine.Count]. Its fields are:
//
//	Visible    int64 // a consume could get them now
//	NotVisible int64 // received, and leased or hidden
//	Delayed    int64 // waiting for their first delivery
type Counts = private.Counts

// Delete settles the message that r names, whether or not it is leased, and to whom. It is as
// durable as [Engine.Ack]. If the message is already gone, or r is from another topic or from
// before a purge, Delete changes nothing and returns nil. A dead letter that has been made of the
// message stays.
//
// Delete may read the disk. It returns [ErrNotDurable], [ErrTopicNotFound], [ErrUnavailable],
// [ErrClosed] and the errors of a partition that cannot be read.
func (e *Engine) Delete(ctx context.Context, topic string, r Receipt) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	err := e.core.ApplyReceipt(topic, private.ReceiptAction{Receipt: r, Delete: true})
	if errors.Is(err, ErrMessageGone) {
		return nil
	}
	return err
}

// ChangeVisibility hides the message that r names for visibility from now, which is 0 to
// [MaxVisibility]. A live lease gets that length, whoever has it, and 0 nacks it without a backoff.
// For a message without a lease no failure is counted. Another receive's lease that is still on its
// way to the consumer ends instead.
//
// It returns [ErrMessageGone] where Delete would change nothing, or if the message is about to be
// dead-lettered. It also returns [ErrInvalid] and the errors of [Engine.Delete].
func (e *Engine) ChangeVisibility(
	ctx context.Context, topic string, r Receipt, visibility time.Duration,
) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return e.core.ApplyReceipt(topic, private.ReceiptAction{Receipt: r, Visibility: visibility})
}

// Count counts the open messages of a topic with [TopicSpec.DurableLeases], after waiting up to
// 100 ms for those that have just been produced. With a backlog of thousands in a partition, the
// total is still exact but its division is an estimate. Count opens the partitions. It returns the
// errors of [Engine.Delete].
func (e *Engine) Count(ctx context.Context, topic string) (Counts, error) {
	if err := ctx.Err(); err != nil {
		return Counts{}, err
	}
	e.core.FlushDispatch(topic)
	return e.core.CountHere(topic)
}
