package broker

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/engine"
	"narad/engine/private"
	"narad/engine/schedule"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/phrase"
	"narad/server/broker/auth"
)

// Error is an error that has a code. The methods of [Call] also return errors from lower layers,
// so a front passes every error through [Call.Explain] before it responds.
type Error struct {
	Code Code
	// Outcome is set by [Classify]. Only an error with a front's own code sets it beforehand.
	Outcome    Outcome
	Text       string         // for the client
	Parts      phrase.Phrase  // of Text, unless they are plain; set by [Call.Explain]
	RetryAfter time.Duration  // 0 if the broker has no advice
	Fields     map[string]any // details for the client
	Cause      error          // never sent
}

// Errorf returns an error with a code and a formatted text.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

// Phrasef is like [Errorf], for a text that names fields or other topics as for [phrase.Sprintf].
func Phrasef(code Code, format string, args ...any) *Error {
	err := phrase.Errorf(format, args...)
	return &Error{Code: code, Text: err.Error(), Cause: err}
}

func (e *Error) Error() string { return e.Text }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }

var (
	// ErrCredentials reports credentials that are missing, wrong or revoked.
	ErrCredentials = Errorf(CodeUnauthenticated, "%s", auth.ErrCredentials)
	// ErrClientLeft reports that the client disconnected before the response was sent.
	ErrClientLeft = Errorf(CodeClientLeft, "client disconnected")
)

// Explain is [Classify] for an error of this call. It also considers how far the call got, and
// reveals the names that the user may see. topic is the topic that the request is about, if any.
func (c *Call) Explain(err error, topic string) Error {
	e := Classify(err)
	if e.Code == CodeTopicFull {
		c.b.countProduceRefused(topic, "size_limit")
	}

	// A change or a redrive has several steps, and a lower layer that declines one knows nothing of
	// the others. Limits are the exception: a change waits for them before it proposes anything.
	declinedMidway := c.acting && classes[e.Code] == declined
	waitedForLimit := c.Changing() && e.Code == CodeOverloaded
	if c.partlyDone || (declinedMidway && !waitedForLimit) {
		e.Outcome = OutcomeUnknown
	}

	parts := phrase.Of(e.Text, e.Cause).Reveal(c.MaySee)
	e.Text, e.Parts = parts.String(), nil
	if !parts.IsPlain() {
		e.Parts = parts
	}
	return e
}

// Classify returns the code and the outcome of err, which must not be nil, and a text without
// internal details.
func Classify(err error) Error {
	err = refusalError(ownerError(clashError(err)))
	var e Error
	if own, ok := errors.AsType[*Error](err); ok {
		e = *own
		e.Text = err.Error() // with any prefix, such as the index of a message
	} else {
		e.Code = codeOf(err)
		e.Text = textOf(err, e.Code)
	}
	if deleted, ok := errors.AsType[private.DeletedError](err); ok {
		e.Text, e.Fields = deleted.Error(), map[string]any{"next_offset": deleted.Next}
	}
	if rejected, ok := errors.AsType[*engine.BatchError](err); ok {
		fields := map[string]any{"message_index": rejected.Index}
		maps.Copy(fields, e.Fields)
		e.Fields = fields
	}
	if e.Code == CodeTopicFull {
		e.RetryAfter = time.Second // the topic is measured again by then
	}
	e.Cause = err
	e.Text = shorten(e.Text)

	if classes[e.Code] != failed && !inDoubt(err) {
		e.Outcome = NoEffect
	}
	return e
}

// maxErrorText limits the text of an error, in bytes. It may quote a value of the request, which
// grows with each round of escaping, and no limit covers the response that would hold it.
const maxErrorText = 16 << 10

// shorten cuts a text to maxErrorText. It cuts between words.
func shorten(text string) string {
	if len(text) <= maxErrorText {
		return text
	}
	return text[:strings.LastIndexByte(text[:maxErrorText], ' ')+1] + "..."
}

// inDoubt reports whether err may have left an effect, whatever its code. An error can match
// several sentinels, and only the first one gives it its code.
func inDoubt(err error) bool {
	return errors.Is(err, engine.ErrOutcomeUnknown) || errors.Is(err, metastore.ErrUncertain)
}

// isClientFault reports whether err is an error that the client could have avoided.
func isClientFault(err error) bool { return err != nil && codeOf(err).IsClientFault() }

// sentinel gives the errors that match err a code.
type sentinel struct {
	err  error
	code Code
}

// An error can match several sentinels, so their order matters: the first match wins.
var (
	engineCodes = []sentinel{
		{engine.ErrInvalid, CodeInvalidArgument},
		{engine.ErrTopicNotFound, CodeTopicNotFound},
		{engine.ErrTopicExists, CodeTopicExists},
		{engine.ErrNotTracked, CodeNotTracked},
		{engine.ErrPaused, CodeConflict},
		{engine.ErrFanoutOnly, CodeConflict},
		{engine.ErrLimited, CodeConflict},
		{engine.ErrNoDeadLetterTopic, CodeNoDeadLetterTopic},
		{engine.ErrLeaseGone, CodeLeaseGone},
		{engine.ErrMessageGone, CodeLeaseGone},
		{ErrReceiptExpired, CodeLeaseGone},
		{metastore.ErrTwoPasswords, CodeConflict},
		{engine.ErrBadReceipt, CodeInvalidArgument},
		{engine.ErrOffsetGone, CodeOffsetGone},
		{private.ErrNotOpen, CodeMessageGone},
		{private.ErrLeased, CodeMessageLeased},
		{private.ErrWrongState, CodeConflict},
		{schedule.ErrRefused, CodeConflict},
		{schedule.ErrNotNow, CodeUnavailable},
		{private.ErrNotReached, CodeNotReached},
		{private.ErrNotSaved, CodeChangeUncertain},
		{engine.ErrTooLarge, CodeTooLarge},
		{engine.ErrTopicFull, CodeTopicFull},
		{engine.ErrClosed, CodeShuttingDown},
		{engine.ErrDiskFull, CodeDiskFull},
		{engine.ErrUnavailable, CodeUnavailable},
		{engine.ErrNotPlaced, CodeUnavailable},
		{private.ErrElsewhere, CodeWrongNode},
	}
	otherCodes = []sentinel{
		{metastore.ErrUncertain, CodeChangeUncertain},
		{metastore.ErrNoLeader, CodeNoLeader},
		{metastore.ErrClosed, CodeShuttingDown},
		{metastore.ErrNoReceiver, CodeUnavailable},
		{metastore.ErrExists, CodeTopicExists},
		{metastore.ErrUserExists, CodeUserExists},
		{metastore.ErrTopicChanged, CodeTopicChanged},
		{metastore.ErrSchemaBudget, CodeQuotaExceeded},
		{metastore.ErrLinkConflict, CodeConflict},
		{metastore.ErrRetryConflict, CodeConflict},
		{metastore.ErrOrderConflict, CodeConflict},
		{metastore.ErrOlderMember, CodeConflict},
		{metastore.ErrReplication, CodeConflict},
		{metastore.ErrNotFound, CodeTopicNotFound},
		{metastore.ErrUserNotFound, CodeNotFound},
		{metastore.ErrAccessKeyNotFound, CodeNotFound},
		{metastore.ErrAccessKeyLimit, CodeQuotaExceeded},
		{auth.ErrWeakSecret, CodePreconditionFailed},
		{metastore.ErrMemberNotFound, CodeNotFound},
		{metastore.ErrNotAttached, CodeNotFound},
		{fanout.ErrNoAttachPoint, CodeUnavailable},
		{metastore.ErrInvalid, CodeInvalidArgument},
		{engine.ErrProduceFailed, CodeProduceFailed},
		{engine.ErrRefused, CodePartitionRefused},
	}
)

func match(err error, sentinels []sentinel) (Code, bool) {
	for _, s := range sentinels {
		if errors.Is(err, s.err) {
			return s.code, true
		}
	}
	return "", false
}

// codeOf returns the code of an error that has been through ownerError and refusalError, or that
// cannot need them.
func codeOf(err error) Code {
	if own, ok := errors.AsType[*Error](err); ok {
		return own.Code
	}
	if _, ok := errors.AsType[*metastore.CaseClashError](err); ok {
		return CodeNameClash
	}
	if _, ok := errors.AsType[*metastore.MissingTargetError](err); ok {
		return CodeTargetNotFound
	}
	if code, ok := match(err, engineCodes); ok {
		return code
	}
	// A failed produce may have been stored, so it must not look like a shortage that will pass.
	exhausted := vfs.IsOutOfFiles(err) || vfs.IsNoSpace(err)
	if exhausted && !errors.Is(err, engine.ErrProduceFailed) {
		return CodeOutOfResources
	}
	if code, ok := match(err, otherCodes); ok {
		return code
	}
	return CodeInternal
}

// textOf returns the text to send for an error from a lower layer. Internal errors may contain file
// names and causes, so they are replaced by a generic text.
func textOf(err error, code Code) string {
	switch {
	case vfs.IsOutOfFiles(err):
		return outOfFilesText(err)
	case errors.Is(err, engine.ErrProduceFailed):
		return engine.ErrProduceFailed.Error()
	case errors.Is(err, engine.ErrOffsetGone):
		return engine.ErrOffsetGone.Error()
	case errors.Is(err, engine.ErrDiskFull):
		return engine.ErrDiskFull.Error() + ": produces are rejected until space is freed; retry later"
	case errors.Is(err, engine.ErrTopicRefused):
		return engine.ErrTopicRefused.Error() + "; see the node's log for the affected file"
	case errors.Is(err, engine.ErrRefused):
		return engine.ErrRefused.Error() + "; see the node's log for the cause"
	case vfs.IsNoSpace(err):
		return "the node's disk is full: an operator must free space; the change may still be applied"
	case code == CodeInternal:
		return "internal error"
	}
	return err.Error()
}

// outOfFilesText explains that the node hit its open file limit, and whether the request may have
// taken effect.
func outOfFilesText(err error) string {
	const text = "the node has too many open files: an operator must raise the limit (ulimit -n)"
	switch {
	case errors.Is(err, engine.ErrProduceFailed):
		return engine.ErrProduceFailed.Error() + ": " + text
	case errors.Is(err, engine.ErrRefused), errors.Is(err, engine.ErrUnavailable):
		return text
	}
	return text + "; the change may still be applied"
}

var (
	errOwnerSilent = Errorf(CodeOwnerSilent, "the partition owner did not answer; retry")
	errOwnerDead   = Errorf(CodeOwnerDown, "partition owner is down; retry later")
)

// ownerError replaces the error for an unreachable owner, and passes other errors through.
func ownerError(err error) error {
	switch {
	case errors.Is(err, private.ErrOwnerDead):
		return errOwnerDead
	case errors.Is(err, private.ErrOwnerSilent):
		return errOwnerSilent
	}
	return err
}

// clashError marks the name of the topic that a new name clashes with, and passes other errors
// through. The metastore's own text is for the library, which has no users.
func clashError(err error) error {
	clash, ok := errors.AsType[*metastore.CaseClashError](err)
	if _, explained := errors.AsType[*Error](err); !ok || explained {
		return err
	}
	existing := fmt.Sprintf("the existing topic %q", clash.Existing)
	return Phrasef(CodeNameClash, "topic %q differs only in letter case from %v",
		clash.Name, phrase.About(clash.Existing, existing, "an existing topic"))
}

// RemoteError gives an error from package remote its code and details, and passes other errors
// through. It is not part of [Classify], because metastore.ErrOlderMember has another code here.
func RemoteError(err error) error {
	var checks remote.Checks
	var quota *remote.QuotaError
	var unshipped *remote.UnshippedError
	e := &Error{}
	switch {
	case errors.As(err, &checks):
		class := checks.Failure().Class
		e.Code = checkCode(class)
		e.Fields = map[string]any{"class": class, "checks": checks}
	case errors.As(err, &quota):
		e.Code = CodeTooManyRequests
		e.RetryAfter = quota.After
	case errors.As(err, &unshipped):
		e.Code, e.Cause = CodeConflict, errors.Join(ErrLoss, err)
		e.Fields = map[string]any{
			"lag_messages": unshipped.Lag, "lag_complete": unshipped.Complete,
			"dispatch_backlog": unshipped.Backlog,
		}
		if len(unshipped.Silent) > 0 {
			e.Fields["not_answering"] = unshipped.Silent
		}
	case errors.Is(err, remote.ErrPrecondition), errors.Is(err, metastore.ErrOlderMember):
		e.Code = CodePreconditionFailed
	case errors.Is(err, metastore.ErrRemoteNotFound):
		e.Code = CodeNotFound
	case errors.Is(err, metastore.ErrRemoteConflict), errors.Is(err, remote.ErrNotBlocked):
		e.Code = CodeConflict
	default:
		return err
	}
	e.Text = err.Error()
	return e
}

// checkCode distinguishes local faults, failures to reach the remote, and misconfiguration of the
// remote.
func checkCode(c remote.Class) Code {
	switch c {
	case remote.Unreachable, remote.Stale, remote.TargetDisagreement,
		remote.CredentialUnreadable, remote.NodeInsecure:
		return CodePreconditionFailed
	case remote.Edge, remote.Unavailable, remote.Throttled, remote.TLSFailed, remote.Unknown:
		return CodeRemoteUnreachable
	}
	return CodeConflict
}

// produceLogInterval rate-limits logging of failed produces. Once the ingress WAL has failed, they
// all fail for the same reason.
const produceLogInterval = 10 * time.Second

// ShouldLog reports whether the front must log e.Cause, because the client is not told the cause
// and nothing else has logged it. e comes from Explain or Classify.
func (b *Broker) ShouldLog(e *Error) bool {
	if errors.Is(e.Cause, engine.ErrProduceFailed) && !b.produceLogDue() {
		return false
	}
	hidden := e.Code == CodeInternal || e.Code == CodeProduceFailed || vfs.IsOutOfFiles(e.Cause)
	return hidden && !errors.Is(e.Cause, engine.ErrRefused) // the engine logs those itself
}

// produceLogDue returns true at most once in each produceLogInterval.
func (b *Broker) produceLogDue() bool {
	now := int64(b.Env().Wall())
	last := b.produceLogged.Load()
	if last != 0 && now-last < int64(produceLogInterval) {
		return false
	}
	return b.produceLogged.CompareAndSwap(last, now)
}
