package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Kinds of [Error]. Test for them with errors.Is.
var (
	// ErrBadRequest reports an invalid request.
	ErrBadRequest = errors.New("bad request")
	// ErrUnauthorized reports missing or wrong credentials.
	ErrUnauthorized = errors.New("unauthorized")
	// ErrForbidden reports that the user lacks a permission.
	ErrForbidden = errors.New("forbidden")
	// ErrNotFound reports a topic, a user or a route that does not exist.
	ErrNotFound = errors.New("not found")
	// ErrExists reports that the object already exists, or that a change conflicts with the current
	// state.
	ErrExists = errors.New("exists")
	// ErrLeaseLost reports a receipt handle whose lease has expired, or whose message was already
	// acked or nacked.
	ErrLeaseLost = errors.New("lease lost")
	// ErrOffsetGone reports that a record cannot be replayed because it was deleted or is corrupt.
	ErrOffsetGone = errors.New("offset gone")
	// ErrMessageGone reports that a named message has finished, or was deleted or purged.
	ErrMessageGone = errors.New("message gone")
	// ErrLeased reports that a named message is leased; see [ActionOptions.Force].
	ErrLeased = errors.New("message leased")
	// ErrTooLarge reports a message or request body that exceeds its limit.
	ErrTooLarge = errors.New("too large")
	// ErrTooMany reports too many concurrent requests or too many failed logins.
	ErrTooMany = errors.New("too many requests")
	// ErrTopicFull reports that a topic has reached its [TopicSpec.MaxSizeBytes], and stayed there
	// through the client's retries. It accepts messages again once it is smaller.
	ErrTopicFull = errors.New("topic full")
	// ErrUnavailable reports that the server is temporarily unable to serve the request, or that
	// something else, such as a proxy, has responded in its place.
	ErrUnavailable = errors.New("unavailable")
	// ErrServer reports a server failure. The operation may have taken effect.
	ErrServer = errors.New("server error")
	// ErrNoResponse reports that there was no response. Unless [Error.NotDone] is true, the
	// operation may have taken effect.
	ErrNoResponse = errors.New("no response")
)

// Error describes a failed operation. Use errors.Is to test for its kind, such as [ErrNotFound].
type Error struct {
	Status     int           // HTTP status, or 0 if there was no response
	Code       string        // stable name of the error, such as "topic_not_found"; empty from a proxy
	Text       string        // the server's error text
	RetryAfter time.Duration // delay requested by the server
	Cause      error         // why there was no response
	Unsent     bool          // the last attempt definitely never reached the server
	Body       []byte        // response body; some errors carry extra fields

	outcome   string // what the server says about the last attempt; empty from a proxy
	foreign   bool   // the response is not recognizably Narad's
	ofBatch   bool   // it is the error of a whole request that the operation shared with others
	replay    bool   // the operation was a replay: 410 means ErrOffsetGone
	abandoned bool   // the caller's context was cancelled
	uncertain bool   // an earlier attempt may have taken effect
	refusal   *Error // the latest earlier attempt that got a response, if any
}

func (e *Error) Error() string {
	if e.Status == 0 && e.refusal != nil {
		return fmt.Sprintf("no response from the server: %v; before that, %v", e.Cause, e.refusal)
	}
	if e.Status == 0 {
		return fmt.Sprintf("no response from the server: %v", e.Cause)
	}
	if e.foreign && e.Status < http.StatusInternalServerError {
		text := fmt.Sprintf("got a %d response that does not seem to be from Narad", e.Status)
		if e.Text != "" {
			text += ": " + e.Text
		}
		return text
	}
	if e.Text == "" {
		return fmt.Sprintf("the server responded %d %s", e.Status, http.StatusText(e.Status))
	}
	return fmt.Sprintf("the server responded %d: %s", e.Status, e.Text)
}

// Unwrap returns the error's kind and, if it has one, its cause.
func (e *Error) Unwrap() []error {
	if e.Cause != nil {
		return []error{e.kind(), e.Cause}
	}
	return []error{e.kind()}
}

func (e *Error) kind() error {
	temporary := e.Status >= http.StatusInternalServerError || e.Status == http.StatusTooManyRequests
	if e.foreign && !temporary {
		return ErrUnavailable
	}
	switch e.Code {
	case "message_gone":
		return ErrMessageGone
	case "message_leased":
		return ErrLeased
	case "topic_full":
		return ErrTopicFull
	}
	switch e.Status {
	case 0:
		return ErrNoResponse
	case http.StatusUnauthorized:
		return ErrUnauthorized
	case http.StatusForbidden:
		return ErrForbidden
	case http.StatusNotFound:
		return ErrNotFound
	case http.StatusConflict:
		return ErrExists
	case http.StatusGone:
		if e.replay {
			return ErrOffsetGone
		}
		return ErrLeaseLost
	case http.StatusRequestEntityTooLarge:
		return ErrTooLarge
	case http.StatusTooManyRequests:
		return ErrTooMany
	case http.StatusMisdirectedRequest, http.StatusServiceUnavailable:
		return ErrUnavailable
	}
	if e.Status >= 500 {
		return ErrServer
	}
	return ErrBadRequest
}

// NotDone reports whether the operation definitely had no effect, because every attempt either
// never reached the server or was rejected. After any other error it may have taken effect.
func (e *Error) NotDone() bool {
	switch {
	case e.uncertain:
		return false
	case e.Unsent:
		return true
	case e.foreign:
		return false
	case e.outcome != "":
		return e.outcome == "no_effect"
	}
	// The response has no outcome, so a 5xx proves nothing.
	return e.Status >= 400 && e.Status < 500 && e.Status != 499
}

// mayBeDone reports whether a failed metadata change may have taken effect.
func mayBeDone(e *Error) bool { return !e.NotDone() }

// mayBeSettled reports whether a failed ack or nack may have taken effect. After a 503 it has not.
func mayBeSettled(e *Error) bool {
	switch e.Status {
	case 0:
		return !e.Unsent
	case 499, http.StatusBadGateway, http.StatusGatewayTimeout:
		return true
	}
	return false
}

// mayBeRestart reports whether a node's restart can have caused e.
func (e *Error) mayBeRestart() bool {
	switch e.Status {
	case 0:
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](e.Cause)
		return !untrusted
	case http.StatusMisdirectedRequest, http.StatusBadGateway, http.StatusServiceUnavailable,
		http.StatusGatewayTimeout:
		return true
	}
	return false
}

func isGone(e *Error) bool { return e.Status == http.StatusGone && !e.foreign }

func isAbsent(e *Error) bool { return e.Status == http.StatusNotFound && !e.foreign }

// retryable reports whether a retry may succeed.
func retryable(err error) bool {
	var e *Error
	if !errors.As(err, &e) {
		return false
	}
	switch e.kind() {
	case ErrNoResponse, ErrUnavailable, ErrTooMany, ErrTopicFull, ErrServer:
		return true
	}
	return false
}
