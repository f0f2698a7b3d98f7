package engine

import (
	"context"
	"errors"

	"narad/engine/private"
	"narad/internal/metastore"
)

// CreateTopic creates a topic and returns its settings, with defaults filled in. The topic is
// durable when CreateTopic returns nil.
//
// After [ErrInvalid], [ErrTopicExists], [ErrRetryConflict] or [ErrClosed], nothing has changed.
// After [ErrOutcomeUnknown] the topic may or may not exist.
func (e *Engine) CreateTopic(ctx context.Context, spec TopicSpec) (Topic, error) {
	if err := ctx.Err(); err != nil {
		return Topic{}, err
	}
	return changedTopic(e.core.CreateTopic(spec))
}

// AlterTopic applies patch to a topic atomically and returns the new settings, which are durable on
// success. Waiting consumers rescan the topic, because a higher cap or a new partition may make a
// message available. Adding partitions changes the partition that a key maps to.
//
// After [ErrInvalid], [ErrTopicNotFound], [ErrRetryConflict], [ErrOrderConflict] or [ErrClosed],
// nothing has changed. After [ErrOutcomeUnknown] the change may still take effect, at the latest on
// restart.
func (e *Engine) AlterTopic(ctx context.Context, name string, patch TopicPatch) (Topic, error) {
	if err := ctx.Err(); err != nil {
		return Topic{}, err
	}
	return changedTopic(e.core.AlterTopic(name, patch))
}

// PurgeTopic deletes all of a topic's messages, whether stored, leased or not yet dispatched. The
// topic continues with the same settings as a new incarnation, which PurgeTopic returns. Offsets
// restart at 0, earlier receipt handles fail with [ErrLeaseGone], and waiting consumers continue to
// wait.
//
// The purge is atomic, and durable when PurgeTopic returns nil. After [ErrTopicNotFound] or
// [ErrClosed], nothing has changed. After a crash or [ErrOutcomeUnknown], either all messages are
// gone or none are.
func (e *Engine) PurgeTopic(ctx context.Context, name string) (Topic, error) {
	if err := ctx.Err(); err != nil {
		return Topic{}, err
	}
	return changedTopic(e.core.PurgeTopic(name))
}

// DeleteTopic deletes a topic and all its messages. When it returns nil, the deletion is durable
// and:
//
//   - No consume that starts afterwards receives one of its messages.
//   - Accepted messages that have not been dispatched are discarded.
//   - Its receipt handles fail with [ErrTopicNotFound], or [ErrLeaseGone] once the name is reused.
//   - Waiting consumers get ErrTopicNotFound, or continue to wait if the topic has been recreated
//     by then.
//   - Topics that sent their dead letters to it have no dead-letter topic and no delivery limit.
//
// After ErrTopicNotFound or [ErrClosed], nothing has changed. After [ErrOutcomeUnknown] the
// deletion may still take effect, at the latest on restart.
func (e *Engine) DeleteTopic(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return changeError(e.core.DeleteTopic(name))
}

// changedTopic converts the result of a topic change.
func changedTopic(t metastore.Topic, err error) (Topic, error) {
	if err != nil {
		return Topic{}, changeError(err)
	}
	return topicOf(t), nil
}

// changeError makes the error of a topic change match ErrOutcomeUnknown, unless it is a refusal.
// Any other error may have come after the metastore recorded the change.
func changeError(err error) error {
	if err == nil {
		return nil
	}
	// The metastore has rejected the spec's Owner or Schema, with an error that is not exported.
	if errors.Is(err, metastore.ErrUserNotFound) || errors.Is(err, metastore.ErrSchemaBudget) {
		return invalidError{err}
	}
	refusals := []error{
		ErrInvalid, ErrTopicExists, ErrTopicNotFound, ErrRetryConflict, ErrOrderConflict,
		ErrNotPlaced, ErrClosed,
	}
	for _, refusal := range refusals {
		if errors.Is(err, refusal) {
			return err
		}
	}
	return private.OutcomeUnknown(err)
}

// Topic returns a topic's current settings, or [ErrTopicNotFound]. It does no I/O.
func (e *Engine) Topic(ctx context.Context, name string) (Topic, error) {
	if err := ctx.Err(); err != nil {
		return Topic{}, err
	}
	t, err := e.core.Topic(name)
	if err != nil {
		return Topic{}, err
	}
	return topicOf(t), nil
}

// Topics returns up to limit topics whose names sort after the given name, in byte order. A limit
// of zero or less means no limit, so Topics(ctx, "", 0) returns them all. It does no I/O.
func (e *Engine) Topics(ctx context.Context, after string, limit int) ([]Topic, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var topics []Topic
	for _, t := range e.core.Topics(after, limit) {
		topics = append(topics, topicOf(t))
	}
	return topics, nil
}

// Stats returns the current state of each of a topic's partitions, in partition order. It opens
// closed partitions, so it may block on I/O. A partition that cannot be opened is reported through
// [PartitionStats.Refused]. Stats returns [ErrTopicNotFound] or [ErrClosed] on failure.
func (e *Engine) Stats(ctx context.Context, name string) ([]PartitionStats, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return e.core.Stats(name)
}
