package engine

import (
	"errors"
	"fmt"

	"narad/internal/topicdir"
)

// Errors that callers can distinguish. The server maps each to a status; any other error is an
// internal one (500).
var (
	// ErrInvalid reports an argument that the operation does not accept. (400)
	ErrInvalid = errors.New("invalid argument")
	// ErrTooLarge reports a payload or key above its limit. (413)
	ErrTooLarge = errors.New("message too large")
	// ErrTopicNotFound reports a topic that does not exist. (404)
	ErrTopicNotFound = errors.New("topic not found")
	// ErrTopicExists reports a name that is taken, perhaps by a topic whose name differs only in
	// case. (409)
	ErrTopicExists = errors.New("topic exists")
	// ErrTopicChanged reports a message that was checked for another incarnation of its topic.
	// Nothing was stored. Check the message again.
	ErrTopicChanged = errors.New("the topic was replaced meanwhile")
	// ErrEmpty reports that no message was available within the wait. (204)
	ErrEmpty = errors.New("nothing to consume")
	// ErrOffsetGone reports an offset that retention has deleted or that cannot be read any more.
	// (410)
	ErrOffsetGone = errors.New("the offset is gone")
	// ErrLeaseGone reports a receipt handle that names no live lease. (410)
	ErrLeaseGone = errors.New("the lease is gone")
	// ErrCancelled reports a consume that its caller cancelled.
	ErrCancelled = errors.New("cancelled")
	// ErrProduceFailed reports that the ingress log failed. The message may have been accepted or
	// not. The log takes no further message until the engine is opened again. (500)
	ErrProduceFailed = errors.New("produce failed")
	// ErrDiskFull reports a message that was not stored for lack of free space. (503)
	ErrDiskFull = errors.New("the disk is nearly full")
	// ErrDiskStalled is an ErrUnavailable: nothing was stored, because the disk does not respond.
	ErrDiskStalled = fmt.Errorf("%w: the disk is stalled", ErrUnavailable)
	// ErrClosed reports a call to an engine that is closing or closed. Nothing was done. (503)
	ErrClosed = topicdir.ErrClosed
)

// Errors of requests that need another node. An engine without a cluster never returns them.
var (
	// ErrOwnerSilent reports that the owner of a partition did not answer. The request may have
	// had its effect. (502)
	ErrOwnerSilent = errors.New("the owner of the partition does not answer")
	// ErrUnavailable reports a request that had no effect and may be repeated. (503)
	ErrUnavailable = errors.New("not available now")
	// ErrOwnerDead is an ErrUnavailable: the owner of the partition is marked dead.
	ErrOwnerDead = fmt.Errorf("%w: the owner of the partition is down", ErrUnavailable)
)

// CorruptError reports a file of the data directory whose content the engine did not write. Nothing
// was changed.
type CorruptError = topicdir.CorruptError
