package server

import (
	"encoding/json"
	"math"
	"net/http"
	"strconv"

	"narad/server/broker"
)

// Every error response has these headers, so that clients need not match texts.
const (
	codeHeader    = "X-Narad-Error-Code"
	outcomeHeader = "X-Narad-Outcome"
)

// Codes for errors that exist only in HTTP.
const (
	codeNoRoute   broker.Code = "route_not_found"
	codeMethod    broker.Code = "method_not_allowed"
	codeMediaType broker.Code = "unsupported_media_type"
)

// statuses maps each code to its HTTP status.
var statuses = map[broker.Code]int{
	broker.CodeInvalidArgument:    http.StatusBadRequest,
	broker.CodeSchemaRejected:     http.StatusBadRequest,
	broker.CodeUnauthenticated:    http.StatusUnauthorized,
	broker.CodePermissionDenied:   http.StatusForbidden,
	broker.CodeTopicNotFound:      http.StatusNotFound,
	broker.CodeNotFound:           http.StatusNotFound,
	codeNoRoute:                   http.StatusNotFound,
	codeMethod:                    http.StatusMethodNotAllowed,
	broker.CodeTopicExists:        http.StatusConflict,
	broker.CodeUserExists:         http.StatusConflict,
	broker.CodeNameClash:          http.StatusConflict,
	broker.CodeTopicChanged:       http.StatusConflict,
	broker.CodeNotTracked:         http.StatusConflict,
	broker.CodeNoDeadLetterTopic:  http.StatusConflict,
	broker.CodeTargetNotFound:     http.StatusConflict,
	broker.CodeQuotaExceeded:      http.StatusConflict,
	broker.CodeConflict:           http.StatusConflict,
	broker.CodeMessageLeased:      http.StatusConflict,
	broker.CodeMessageGone:        http.StatusGone,
	broker.CodeLeaseGone:          http.StatusGone,
	broker.CodeOffsetGone:         http.StatusGone,
	broker.CodePreconditionFailed: http.StatusPreconditionFailed,
	broker.CodeTooLarge:           http.StatusRequestEntityTooLarge,
	codeMediaType:                 http.StatusUnsupportedMediaType,
	broker.CodeWrongNode:          http.StatusMisdirectedRequest,
	broker.CodeWrongScheme:        http.StatusMisdirectedRequest,
	broker.CodeTooManyRequests:    http.StatusTooManyRequests,
	broker.CodeTopicFull:          http.StatusTooManyRequests,
	broker.CodeProduceFailed:      http.StatusInternalServerError,
	broker.CodePartitionRefused:   http.StatusInternalServerError,
	broker.CodeInternal:           http.StatusInternalServerError,
	broker.CodeNotSupported:       http.StatusNotImplemented,
	broker.CodeOwnerSilent:        http.StatusBadGateway,
	broker.CodeRemoteUnreachable:  http.StatusBadGateway,
	broker.CodeOverloaded:         http.StatusServiceUnavailable,
	broker.CodeUnavailable:        http.StatusServiceUnavailable,
	broker.CodeShuttingDown:       http.StatusServiceUnavailable,
	broker.CodeDiskFull:           http.StatusServiceUnavailable,
	broker.CodeNoLeader:           http.StatusServiceUnavailable,
	broker.CodeOwnerDown:          http.StatusServiceUnavailable,
	broker.CodeAckNotApplied:      http.StatusServiceUnavailable,
	broker.CodeNotReached:         http.StatusServiceUnavailable,
	broker.CodeChangeUncertain:    http.StatusServiceUnavailable,
	broker.CodeOutOfResources:     http.StatusServiceUnavailable,
	broker.CodeClientLeft:         http.StatusServiceUnavailable,
}

// isPlainText reports whether the API sends an error as plain text instead of as {"error":…}.
func isPlainText(code broker.Code) bool {
	switch code {
	case codeMethod, broker.CodeOwnerSilent, broker.CodeOwnerDown, broker.CodeAckNotApplied:
		return true
	}
	return false
}

// rejection returns an error for a request that is refused before it has any effect.
func rejection(code broker.Code, text string) error {
	return &broker.Error{Code: code, Outcome: broker.NoEffect, Text: text}
}

func badRequest(text string) error { return rejection(broker.CodeInvalidArgument, text) }

// badf formats its text as [phrase.Sprintf] does, so that a client can translate the fields.
func badf(format string, args ...any) error {
	e := broker.Phrasef(broker.CodeInvalidArgument, format, args...)
	e.Outcome = broker.NoEffect
	return e
}

func denied(text string) error { return rejection(broker.CodePermissionDenied, text) }

var (
	errContent = rejection(codeMediaType, "Content-Type must be application/json or "+
		"application/octet-stream, unless the "+clientHeader+" header is set")
	errTrailingData = badRequest("unexpected data after the JSON value in the request body")
)

// foreignError classifies an error response that another handler writes: the mux, the console or
// the metrics handler.
func foreignError(status int) broker.Error {
	switch {
	case status == http.StatusNotFound:
		return broker.Error{Code: codeNoRoute, Outcome: broker.NoEffect}
	case status == http.StatusMethodNotAllowed:
		return broker.Error{Code: codeMethod, Outcome: broker.NoEffect}
	case status < http.StatusInternalServerError:
		return broker.Error{Code: broker.CodeInvalidArgument, Outcome: broker.NoEffect}
	}
	return broker.Error{Code: broker.CodeInternal}
}

// setErrorHeaders sets the headers that classify an error response.
func setErrorHeaders(h http.Header, e broker.Error) {
	values := []string{string(e.Code), e.Outcome.String()} // one allocation for both
	h[codeHeader] = values[:1:1]
	h[outcomeHeader] = values[1:]
}

// SetUnavailableHeaders classifies a 503 that is sent in the server's place, for a request that the
// server has not seen.
func SetUnavailableHeaders(h http.Header) {
	setErrorHeaders(h, broker.Error{Code: broker.CodeUnavailable, Outcome: broker.NoEffect})
}

// fail responds to err, which must not be nil. It does nothing if a response has already been sent.
func (x *exchange) fail(err error) {
	if x.status != 0 {
		return
	}
	e := x.explain(err)
	status := statuses[e.Code]
	h := x.Header()
	setErrorHeaders(h, e)
	if e.Code == broker.CodeClientLeft {
		x.clientLeft(status)
		return
	}

	// Every 503 has a Retry-After, of at least one second.
	seconds := int(math.Ceil(e.RetryAfter.Seconds()))
	switch {
	case seconds > 1:
		h["Retry-After"] = []string{strconv.Itoa(seconds)}
	case seconds == 1, status == http.StatusServiceUnavailable:
		h["Retry-After"] = headerOne
	}
	if status == http.StatusUnauthorized {
		h["Www-Authenticate"] = headerBasic
	}
	if isPlainText(e.Code) {
		http.Error(x, e.Text, status)
		return
	}
	_ = x.json(status, errorBody(e)) // an error means the client is gone
}

// explain classifies err for the client, and logs it if the client is not told its cause.
func (x *exchange) explain(err error) broker.Error {
	e := x.call.Explain(err, x.topic)
	if x.s.broker.ShouldLog(&e) {
		x.s.logger.Error("request failed",
			"method", x.r.Method, "route", x.r.Pattern, "topic", x.topic, "error", e.Cause)
	}
	return e
}

// errorBody encodes {"error":text} plus any extra fields.
func errorBody(e broker.Error) []byte {
	body := appendString([]byte(`{"error":`), e.Text)
	if e.Parts != nil {
		body = append(append(body, `,"parts":`...), encode(e.Parts)...)
	}
	if len(e.Fields) == 0 {
		return append(body, '}')
	}
	more := encode(e.Fields)
	more[0] = ',' // replaces the opening brace, to merge the two objects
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
