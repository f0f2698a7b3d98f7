package server

import (
	"errors"
	"net/http"

	"narad/engine"
)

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
