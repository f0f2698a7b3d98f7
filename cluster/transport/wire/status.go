package wire

import (
	"errors"
	"fmt"
)

// Status is the outcome of a request. The numbers follow HTTP.
type Status uint16

// Reply statuses.
const (
	OK          Status = 200
	Refused     Status = 400 // the node does not know the operation or one of its fields
	NotFound    Status = 404
	NotRun      Status = 408 // no handler has seen the request
	Conflict    Status = 409
	Gone        Status = 410
	WrongState  Status = 412 // a named message is in no state for the action
	NotOpen     Status = 416 // a named message is settled
	Elsewhere   Status = 421 // another node is responsible; look it up again
	Invalid     Status = 422 // the request is well-formed but invalid
	Leased      Status = 423 // a named message is leased
	NoTarget    Status = 424 // the topic has no dead-letter topic
	NotReached  Status = 425 // a repeated request gets closer to a named message
	NotTracked  Status = 428 // the request needs a tracked topic
	Undone      Status = 499 // the node reverted the effect because the caller had gone
	Failed      Status = 500
	InDoubt     Status = 502 // the request has taken effect, but a failover may undo that
	Unavailable Status = 503
	NotSaved    Status = 507 // an action on a named message is not durable
)

// Error is a reply with a status other than [OK].
type Error struct {
	Status Status
	Text   string
}

// Error returns the text.
func (e *Error) Error() string { return e.Text }

// Errorf returns an [Error] with a formatted text.
func Errorf(status Status, format string, args ...any) error {
	return &Error{status, fmt.Sprintf(format, args...)}
}

// StatusOf returns err's status: [OK] for nil, and 0 for an error that is not a reply.
func StatusOf(err error) Status {
	if err == nil {
		return OK
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Status
	}
	return 0
}
