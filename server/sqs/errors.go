package sqs

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/internal/httpfront"
)

// fault is a kind of error that SQS clients know.
type fault struct {
	shape  string // its type in the JSON protocol
	code   string // its code in the Query protocol, which JSON clients get in a header
	status int
}

// plainFault returns a fault whose code is its type.
func plainFault(shape string, status int) *fault { return &fault{shape, shape, status} }

// serviceFault returns a fault whose code has the service's prefix.
func serviceFault(shape string) *fault {
	return &fault{shape, "AWS.SimpleQueueService." + shape, http.StatusBadRequest}
}

var (
	noSuchQueue      = &fault{"QueueDoesNotExist", "AWS.SimpleQueueService.NonExistentQueue", 400}
	queueExists      = &fault{"QueueNameExists", "QueueAlreadyExists", 400}
	invalidParameter = &fault{"InvalidParameterValueException", "InvalidParameterValue", 400}
	missingParameter = &fault{"MissingRequiredParameterException", "MissingParameter", 400}

	emptyBatch     = serviceFault("EmptyBatchRequest")
	tooManyEntries = serviceFault("TooManyEntriesInBatchRequest")
	repeatedID     = serviceFault("BatchEntryIdsNotDistinct")
	invalidID      = serviceFault("InvalidBatchEntryId")
	batchTooLong   = serviceFault("BatchRequestTooLong")
	unsupported    = serviceFault("UnsupportedOperation")

	invalidAttributeName  = plainFault("InvalidAttributeName", 400)
	invalidAttributeValue = plainFault("InvalidAttributeValue", 400)
	invalidContents       = plainFault("InvalidMessageContents", 400)
	invalidReceipt        = plainFault("ReceiptHandleIsInvalid", 400)
	noSuchResource        = plainFault("ResourceNotFoundException", 404)
	overLimit             = plainFault("OverLimit", 403)

	invalidAction    = plainFault("InvalidAction", 400)
	unknownOperation = plainFault("UnknownOperationException", 404)
	malformedJSON    = plainFault("SerializationException", 400)
	malformedQuery   = plainFault("MalformedQueryString", 400)

	missingToken        = plainFault("MissingAuthenticationToken", 403)
	incompleteSignature = plainFault("IncompleteSignature", 400)
	unknownKey          = plainFault("InvalidClientTokenId", 403)
	wrongSignature      = plainFault("SignatureDoesNotMatch", 403)
	accessDenied        = plainFault("AccessDenied", 403)

	internalError = plainFault("InternalError", 500)
	unavailable   = plainFault("ServiceUnavailable", 503)
)

// faults maps the broker's codes. Those that are not listed mean unavailable (Q2), which includes
// the refusals of limits.
var faults = map[broker.Code]*fault{
	broker.CodeInvalidArgument:    invalidParameter,
	broker.CodeSchemaRejected:     invalidParameter,
	broker.CodeTooLarge:           invalidParameter,
	broker.CodeNoDeadLetterTopic:  invalidParameter,
	broker.CodeTargetNotFound:     invalidParameter,
	broker.CodeConflict:           invalidParameter,
	broker.CodePreconditionFailed: invalidParameter,
	broker.CodeLeaseGone:          invalidParameter,
	broker.CodeUnauthenticated:    unknownKey,
	broker.CodePermissionDenied:   accessDenied,
	broker.CodeTopicNotFound:      noSuchQueue,
	broker.CodeNotTracked:         noSuchQueue,
	broker.CodeNotFound:           noSuchResource,
	broker.CodeTopicExists:        queueExists,
	broker.CodeNameClash:          queueExists,
	broker.CodeQuotaExceeded:      overLimit,
	broker.CodeNotSupported:       unsupported,
	broker.CodeProduceFailed:      internalError,
	broker.CodePartitionRefused:   internalError,
	broker.CodeInternal:           internalError,
}

// party returns who is to blame, in SQS's words.
func (f *fault) party() string {
	if f.status < http.StatusInternalServerError {
		return "Sender"
	}
	return "Receiver"
}

// apiError is an error as the client gets it. Like the native API's errors, it also has a code of
// the broker and an outcome.
type apiError struct {
	*fault
	text    string
	native  broker.Code
	outcome broker.Outcome

	retryAfter time.Duration // as in [broker.Error]
}

func (e *apiError) Error() string { return e.text }

// errorf returns the error for a request that the front refuses, before it has any effect.
func (f *fault) errorf(format string, args ...any) error {
	e := &apiError{f, fmt.Sprintf(format, args...), broker.CodeInvalidArgument, broker.NoEffect, 0}
	switch f {
	case missingToken, incompleteSignature:
		e.native = broker.CodeUnauthenticated
	case queueExists:
		e.native = broker.CodeTopicExists
	case noSuchResource:
		e.native = broker.CodeNotFound
	}
	return e
}

// The next two have SQS's wording, because applications match it.

func invalidValue(name, value, reason string, args ...any) error {
	return invalidParameter.errorf("Value %.1024s for parameter %s is invalid. Reason: %s",
		value, name, fmt.Sprintf(reason, args...))
}

func missing(name string) error {
	return missingParameter.errorf("The request must contain the parameter %s.", name)
}

const notAQueue = "A topic with this name exists, but is not a queue. " +
	"To make it one, run: narad topic edit NAME --durable-leases"

var errQueueChanged = broker.Errorf(broker.CodeTopicChanged, "the queue has just changed; retry")

// queueExists reports whether the local replica has the request's queue.
func (x *exchange) queueExists() bool {
	t, _ := x.s.broker.Node().Metastore().Get(x.queue)
	return t.DurableLeases
}

// noSuchQueueText returns SQS's wording, which depends on the protocol.
func (x *exchange) noSuchQueueText() string {
	if x.out == &x.xml {
		return "The specified queue does not exist for this wsdl version."
	}
	return "The specified queue does not exist."
}

// explain classifies err for the client, and logs it if the client is not told its cause.
func (x *exchange) explain(err error) *apiError {
	if e, ours := errors.AsType[*apiError](err); ours {
		return e
	}
	cause := x.call.Explain(err, x.queue)
	if x.s.broker.ShouldLog(&cause) {
		x.s.broker.Logger().Error("request failed",
			"protocol", protocol, "route", x.route(), "topic", x.queue, "error", cause.Cause)
	}

	e := &apiError{faults[cause.Code], cause.Text, cause.Code, cause.Outcome, cause.RetryAfter}
	switch {
	case errors.Is(err, broker.ErrSignature):
		e.fault = wrongSignature
	case errors.Is(err, engine.ErrBadReceipt):
		e.fault = invalidReceipt
	case errors.Is(err, broker.ErrNotDeadLetterTopic):
		e.text = "Source queue must be configured as a Dead Letter Queue."
	case errors.Is(err, broker.ErrTaskRunning):
		e.text = "There is already a task running. " +
			"Only one active task is allowed for a source queue arn at a given time."
	case errors.Is(err, broker.ErrNoSuchTask):
		e.text = "Task does not exist."
	case errors.Is(err, metastore.ErrTooFewNodes): // not the client's fault, and the nodes may return
		e.fault = unavailable
	case e.fault == noSuchQueue && x.queueExists(): // a purge, or an owner whose replica lags
		e.fault = unavailable
		e.text = errQueueChanged.Text
	case errors.Is(err, engine.ErrNotDurable):
		e.fault = noSuchQueue
		e.text = x.noSuchQueueText() + " " + notAQueue
	case e.fault == noSuchQueue:
		e.text = x.noSuchQueueText()
	case e.fault == nil, errors.Is(err, httpfront.ErrBodyUnread): // perhaps a timeout
		e.fault = unavailable
	}
	return e
}
