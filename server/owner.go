package server

import (
	"errors"
	"net/http"

	"narad/engine"
)

// Answers about the owner of a partition. Clients know these texts: they tell a node's 503 from
// that of a proxy.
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

// ownerError returns the answer for an owner that is away. Other errors stay as they are.
func ownerError(err error) error {
	switch {
	case errors.Is(err, engine.ErrOwnerDead):
		return errOwnerDead
	case errors.Is(err, engine.ErrOwnerSilent):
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
