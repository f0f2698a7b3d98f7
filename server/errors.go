package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"narad/cluster/fanout"
	"narad/engine"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/private"
)

// badRequest is a 400 detected by the server itself. Its text is sent to the client.
type badRequest string

func (e badRequest) Error() string { return string(e) }

func badf(format string, args ...any) error { return badRequest(fmt.Sprintf(format, args...)) }

var (
	errUserDeleted = denied("the authenticated user has been deleted")
	errContent     = &Error{Status: http.StatusUnsupportedMediaType,
		Text: "Content-Type must be application/json or application/octet-stream, unless the " + clientHeader + " header is set"}
	errStopping     = &Error{Status: http.StatusServiceUnavailable, Text: "shutting down; no longer delivering messages"}
	errTrailingData = badRequest("unexpected data after the JSON value in the request body")
)

// statusOf returns the HTTP status of an error.
func statusOf(err error) int {
	var bad badRequest
	var own *Error
	switch {
	case errors.As(err, &own):
		return own.Status
	case errors.As(err, &bad), errors.Is(err, engine.ErrInvalid):
		return http.StatusBadRequest
	case errors.Is(err, engine.ErrTopicNotFound):
		return http.StatusNotFound
	case errors.Is(err, engine.ErrTopicExists), errors.Is(err, engine.ErrNotTracked), errors.Is(err, engine.ErrNoDeadLetterTopic):
		return http.StatusConflict
	case errors.Is(err, engine.ErrLeaseGone), errors.Is(err, engine.ErrOffsetGone):
		return http.StatusGone
	case errors.Is(err, engine.ErrTooLarge), errors.Is(err, errBodyTooLarge):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, engine.ErrClosed), errors.Is(err, engine.ErrDiskFull),
		errors.Is(err, engine.ErrUnavailable), errors.Is(err, engine.ErrNotPlaced):
		return http.StatusServiceUnavailable
	case errors.Is(err, private.ErrElsewhere):
		return http.StatusMisdirectedRequest
	case (vfs.IsOutOfFiles(err) || vfs.IsNoSpace(err)) && !errors.Is(err, engine.ErrProduceFailed):
		return http.StatusServiceUnavailable
	default:
		return metastoreStatus(err)
	}
}

// textOf returns the message to send to the client. Internal errors may contain file names and
// causes, so they are replaced by a generic message.
func textOf(err error) string {
	var own *Error
	switch {
	case errors.As(err, &own):
		return err.Error()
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
	case statusOf(err) == http.StatusInternalServerError:
		return "internal error"
	default:
		return err.Error()
	}
}

// outOfFilesText explains that the node hit its open file limit, and whether the request may have
// taken effect.
func outOfFilesText(err error) string {
	const text = "the node has too many open files: an operator must raise the limit (ulimit -n)"
	switch {
	case errors.Is(err, engine.ErrProduceFailed):
		return engine.ErrProduceFailed.Error() + ": " + text
	case errors.Is(err, engine.ErrRefused):
		return text
	}
	return text + "; the change may still be applied"
}

// metastoreStatus returns the HTTP status for a metastore error.
func metastoreStatus(err error) int {
	var clash *metastore.CaseClashError
	switch {
	case errors.Is(err, metastore.ErrNoLeader), errors.Is(err, metastore.ErrUncertain), errors.Is(err, metastore.ErrClosed),
		errors.Is(err, metastore.ErrNoReceiver):
		return http.StatusServiceUnavailable
	case errors.As(err, &clash), errors.Is(err, metastore.ErrExists), errors.Is(err, metastore.ErrUserExists),
		errors.Is(err, metastore.ErrSchemaConflict), errors.Is(err, metastore.ErrSchemaBudget),
		errors.Is(err, metastore.ErrLinkConflict), errors.Is(err, metastore.ErrTopicChanged),
		errors.Is(err, metastore.ErrRetryConflict), errors.Is(err, metastore.ErrOlderMember):
		return http.StatusConflict
	case errors.Is(err, metastore.ErrNotFound), errors.Is(err, metastore.ErrUserNotFound),
		errors.Is(err, metastore.ErrMemberNotFound):
		return http.StatusNotFound
	case errors.Is(err, metastore.ErrNotAttached):
		return http.StatusNotFound
	case errors.Is(err, fanout.ErrNoAttachPoint):
		return http.StatusServiceUnavailable
	case errors.Is(err, metastore.ErrInvalid):
		return http.StatusBadRequest
	}
	return http.StatusInternalServerError
}

// fail responds with the status and message for err, which must not be nil. It does nothing if a
// response has already been sent.
func (x *exchange) fail(err error) {
	if x.status != 0 {
		return
	}
	if errors.Is(err, errClientLeft) {
		x.clientLeft(http.StatusServiceUnavailable)
		return
	}
	err = refusalError(ownerError(err))
	status := statusOf(err)
	x.logInternal(err)
	own := &Error{}
	errors.As(err, &own)
	h := x.Header()
	switch {
	case own.RetryAfter > 1:
		h["Retry-After"] = []string{strconv.Itoa(own.RetryAfter)}
	case own.RetryAfter == 1, status == http.StatusServiceUnavailable:
		h["Retry-After"] = headerOne
	}
	if status == http.StatusUnauthorized {
		h["Www-Authenticate"] = headerBasic
	}
	text := textOf(err)
	if status == http.StatusConflict || x.changing && status != http.StatusForbidden {
		text = x.hideNames(text, err)
	}
	if own.Plain {
		http.Error(x, text, status)
		return
	}
	_ = x.json(status, errorBody(text, own.Fields)) // an error means the client is gone
}

// produceLogInterval rate-limits logging of failed produces. Once the ingress WAL has failed, they
// all fail for the same reason.
const produceLogInterval = 10 * time.Second

// logInternal logs err if its cause is hidden from the client.
func (x *exchange) logInternal(err error) {
	if errors.Is(err, engine.ErrProduceFailed) {
		now, last := time.Now().UnixNano(), x.s.produceLogged.Load()
		if last != 0 && now-last < int64(produceLogInterval) || !x.s.produceLogged.CompareAndSwap(last, now) {
			return
		}
	}
	hidden := statusOf(err) == http.StatusInternalServerError || vfs.IsOutOfFiles(err)
	if hidden && !errors.Is(err, engine.ErrRefused) { // the engine has already logged ErrRefused
		x.s.opts.Logger.Error("request failed", "method", x.r.Method, "route", x.r.Pattern, "topic", x.topic, "error", err)
	}
}

// errorBody encodes {"error":text} plus any extra fields.
func errorBody(text string, fields map[string]any) []byte {
	body := appendString([]byte(`{"error":`), text)
	if len(fields) == 0 {
		return append(body, '}')
	}
	more := encode(fields)
	more[0] = ','
	return append(body, more...)
}

// encode is json.Marshal for values that cannot fail to encode.
func encode(v any) []byte {
	body, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return body
}

// Errors about a partition's owner. Clients match these texts to tell a node's 503 from a proxy's,
// so they must not change.
var (
	errOwnerSilent = plainError(http.StatusBadGateway, "the partition owner did not answer; retry")
	errOwnerDead   = plainError(http.StatusServiceUnavailable, "partition owner is down; retry later")
	errAckUnknown  = plainError(http.StatusBadGateway,
		"the partition owner did not answer; the ack may have been applied; retry")
	errAckNotApplied = plainError(http.StatusServiceUnavailable,
		"the ack did not reach the partition owner and was not applied; retry")
)

func plainError(status int, text string) *Error {
	return &Error{Status: status, Text: text, Plain: true}
}

// ownerError maps an unreachable owner to its response and passes other errors through.
func ownerError(err error) error {
	switch {
	case errors.Is(err, private.ErrOwnerDead):
		return errOwnerDead
	case errors.Is(err, private.ErrOwnerSilent):
		return errOwnerSilent
	}
	return err
}

// ackError is ownerError for an ack, extend or nack.
func ackError(err error) error {
	switch err = ownerError(err); {
	case err == errOwnerSilent:
		return errAckUnknown
	case errors.Is(err, engine.ErrUnavailable):
		return errAckNotApplied
	}
	return err
}
