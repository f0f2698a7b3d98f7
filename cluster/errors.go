package cluster

import (
	"errors"
	"fmt"

	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
)

// statuses maps engine errors to wire statuses. The first match wins.
var statuses = []struct {
	err    error
	status wire.Status
}{
	{engine.ErrLeaseGone, wire.Gone},
	{engine.ErrMessageGone, wire.Gone},
	{engine.ErrTopicNotFound, wire.NotFound},
	{engine.ErrInvalid, wire.Invalid},
	{engine.ErrNotTracked, wire.NotTracked},
	{engine.ErrNoDeadLetterTopic, wire.NoTarget},
	{private.ErrNotOpen, wire.NotOpen},
	{private.ErrLeased, wire.Leased},
	{private.ErrWrongState, wire.WrongState},
	{private.ErrNotReached, wire.NotReached},
	{private.ErrNotSaved, wire.NotSaved},
	{private.ErrElsewhere, wire.Elsewhere},
	{private.ErrOwnerSilent, wire.InDoubt},
	{engine.ErrUnavailable, wire.Unavailable},
	{engine.ErrClosed, wire.Unavailable},
}

// statusOf returns the wire status for an engine error.
func statusOf(err error) wire.Status {
	for _, s := range statuses {
		if errors.Is(err, s.err) {
			return s.status
		}
	}
	return wire.Failed
}

// toPeer converts an engine error, which may be nil, to a handler result.
func toPeer(err error) error {
	if err == nil {
		return nil
	}
	return &wire.Error{Status: statusOf(err), Text: err.Error()}
}

// fromOwner converts the result of a call back to the owner's engine error. A call with no response
// yields ErrOwnerSilent, even if the connection was refused (AVL-08).
func fromOwner(err error) error {
	status := wire.StatusOf(err)
	switch status {
	case wire.OK:
		return nil
	case 0:
		return fmt.Errorf("%w: %w", private.ErrOwnerSilent, err)
	}
	for _, s := range statuses {
		if s.status == status {
			return private.WithText(err.Error(), s.err)
		}
	}
	return err
}
