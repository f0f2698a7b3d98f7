package cluster

import (
	"errors"
	"fmt"

	"narad/engine"
	"narad/internal/transport/wire"
)

// statuses pairs the errors of an owner with their statuses on the wire. The first match counts.
var statuses = []struct {
	err    error
	status wire.Status
}{
	{engine.ErrLeaseGone, wire.Gone},
	{engine.ErrTopicNotFound, wire.NotFound},
	{engine.ErrInvalid, wire.Invalid},
	{engine.ErrElsewhere, wire.Elsewhere},
	{engine.ErrUnavailable, wire.Unavailable},
	{engine.ErrClosed, wire.Unavailable},
}

// statusOf returns the status with which an owner reports an error of its engine.
func statusOf(err error) wire.Status {
	for _, s := range statuses {
		if errors.Is(err, s.err) {
			return s.status
		}
	}
	return wire.Failed
}

// toPeer turns an error of the engine, or nil, into the result of a handler.
func toPeer(err error) error {
	if err == nil {
		return nil
	}
	return &wire.Error{Status: statusOf(err), Text: err.Error()}
}

// fromOwner turns the result of a call back into the error of the owner's engine. A call without an
// answer gives ErrOwnerSilent, also if the connection was refused (AVL-08).
func fromOwner(err error) error {
	status := wire.StatusOf(err)
	switch status {
	case wire.OK:
		return nil
	case 0:
		return fmt.Errorf("%w: %w", engine.ErrOwnerSilent, err)
	}
	for _, s := range statuses {
		if s.status == status {
			return &textError{err.Error(), s.err}
		}
	}
	return err
}

// textError is an error of a known kind with a text of its own.
type textError struct {
	text string
	kind error
}

func (e *textError) Error() string { return e.text }
func (e *textError) Unwrap() error { return e.kind }
