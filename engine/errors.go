package engine

import (
	"errors"
	"fmt"

	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// Errors returned by the engine, usually wrapped; test for them with [errors.Is].
var (
	// ErrInvalid reports an invalid argument.
	ErrInvalid = private.ErrInvalid
	// ErrTooLarge reports a message above [MaxPayload], [MaxKey], [MaxHeaderBytes] or
	// [MaxMessageBytes].
	ErrTooLarge = errors.New("message too large")
	// ErrTopicNotFound reports a topic that does not exist.
	ErrTopicNotFound = private.ErrTopicNotFound
	// ErrTopicExists reports that a topic name is taken. Names are compared case-insensitively.
	ErrTopicExists = errors.New("topic exists")
	// ErrTopicChanged reports that [Message.Incarnation] is not the topic's current incarnation.
	// Nothing was stored; validate the message again and retry.
	ErrTopicChanged = private.ErrTopicChanged
	// ErrNotTracked reports a request that needs a tracked topic; see [TopicSpec.Tracked].
	ErrNotTracked = errors.New("the topic is not tracked")
	// ErrPaused reports a redrive out of a paused topic; see [TopicPatch.DeliveryPaused].
	ErrPaused = errors.New("the topic is paused")
	// ErrFanoutOnly reports a consume or a redrive from a topic that only feeds its children; see
	// [TopicSpec.FanoutOnly].
	ErrFanoutOnly = errors.New("the topic is fanout-only")
	// ErrLimited reports a redrive out of a topic with a limit; see [TopicSpec.Concurrency].
	ErrLimited = errors.New("the topic has a limit")
	// ErrNoDeadLetterTopic reports a rejection in a topic that has no dead-letter topic. The lease
	// is still live.
	ErrNoDeadLetterTopic = errors.New("the topic has no dead-letter topic")
	// ErrRetryConflict reports a change after which a dead-letter topic would break a rule of
	// [TopicSpec.DeadLetterTopic].
	ErrRetryConflict = metastore.ErrRetryConflict
	// ErrOrderConflict reports a change that [TopicSpec.Ordered] rules out.
	ErrOrderConflict = metastore.ErrOrderConflict
	// ErrEmpty reports that no message was available within the wait.
	ErrEmpty = private.ErrEmpty
	// ErrOffsetGone reports an offset that retention has deleted or that is no longer readable.
	ErrOffsetGone = private.ErrOffsetGone
	// ErrLeaseGone reports a receipt handle whose lease has expired, or was acked or released.
	ErrLeaseGone = private.ErrLeaseGone
	// ErrNotDurable reports a request that needs [TopicSpec.DurableLeases]. It matches
	// ErrNotTracked.
	ErrNotDurable error = notDurableError{}
	// ErrBadReceipt reports a text that is not that of a [Receipt].
	ErrBadReceipt = private.ErrBadReceipt
	// ErrMessageGone reports a [Receipt] that names no open message of the topic.
	ErrMessageGone = private.ErrMessageGone
	// ErrOutcomeUnknown matches every error after which a produce or a topic change may or may not
	// have taken effect, such as a produce whose context ended during the fsync.
	ErrOutcomeUnknown = private.ErrOutcomeUnknown
	// ErrUnavailable reports a request that had no effect and may be retried.
	ErrUnavailable = private.ErrUnavailable
	// ErrProduceFailed reports a failure of the WAL or of a directory sync. All further produces
	// fail until the engine is reopened. It matches ErrOutcomeUnknown, because the message may have
	// been stored.
	ErrProduceFailed = private.OutcomeUnknown(errors.New("produce failed"))
	// ErrDiskFull reports a lack of disk space. Writes resume automatically once space is freed.
	// Normally the call was refused beforehand (see [Options.MinFreeBytes]) and stored nothing. If
	// the disk filled up during the write, the error also matches ErrOutcomeUnknown.
	ErrDiskFull = private.ErrDiskFull
	// ErrTopicFull reports that nothing was stored because the topic has reached its
	// [TopicSpec.MaxSizeBytes]. Produces resume automatically once it is smaller.
	ErrTopicFull = errors.New("the topic is full")
	// ErrDiskStalled reports that nothing was stored because the disk is not responding; see
	// [Options.Stalled]. It wraps ErrUnavailable.
	ErrDiskStalled = fmt.Errorf("%w: the disk is stalled", ErrUnavailable)
	// ErrNewerFormat reports that [Open] has left a data directory untouched, because a newer
	// release has used it.
	ErrNewerFormat = statefile.ErrNewerFormat
	// ErrClosed reports that the engine is closing or closed. The call had no effect.
	ErrClosed = topicdir.ErrClosed
)

// CorruptError reports a corrupt, missing or misplaced file in the data directory. The engine
// leaves such files untouched. Match it as a *CorruptError. Its fields are:
//
//	File   string // relative to the data directory
//	Offset int64  // of the corruption, in bytes
//	Cause  error  // the problem and its remedy
type CorruptError = topicdir.CorruptError
