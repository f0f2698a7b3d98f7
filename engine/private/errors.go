package private

import (
	"errors"
	"fmt"
)

// The engine exports these two classes of errors under the same names. They are defined here
// because the errors below belong to them.
var (
	ErrUnavailable    = errors.New("temporarily unavailable")
	ErrOutcomeUnknown = errors.New("the outcome is unknown")
)

// ErrCancelled reports a consume that was ended by [ConsumeRequest.Cancel].
var ErrCancelled = errors.New("cancelled")

// Errors that occur only in a cluster.
var (
	// ErrElsewhere reports that a partition is not on this node, or not in the requested epoch. The
	// call had no effect; look up the owner again.
	ErrElsewhere = errors.New("the partition is on another node")
	// ErrFrozen reports that a partition is moving to or from this node. The call had no effect;
	// retry shortly.
	ErrFrozen = fmt.Errorf("%w: the partition is moving", ErrUnavailable)
	// ErrOwnerDead reports that a partition's owner is marked dead. The call had no effect.
	ErrOwnerDead = fmt.Errorf("%w: the owner of the partition is down", ErrUnavailable)
	// ErrOwnerSilent reports that a partition's owner did not respond. The request may have taken
	// effect.
	ErrOwnerSilent = OutcomeUnknown(errors.New("the partition's owner did not respond"))
)

// OutcomeUnknown returns an error that has the text of err, and matches both err and
// [ErrOutcomeUnknown].
func OutcomeUnknown(err error) error { return &unknownOutcome{err} }

type unknownOutcome struct{ error }

func (e *unknownOutcome) Unwrap() error        { return e.error }
func (e *unknownOutcome) Is(target error) bool { return target == ErrOutcomeUnknown }
