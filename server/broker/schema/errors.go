package schema

import (
	"errors"
	"fmt"
)

// Reason is a one-word reason for a rejection, used as a metric label.
type Reason string

const (
	// ReasonDepth: the message or the document is nested too deeply.
	ReasonDepth Reason = "depth"
	// ReasonMalformed: the input is not exactly one JSON text, or the document is not a JSON
	// Schema.
	ReasonMalformed Reason = "malformed"
	// ReasonInvalid: the message does not match its schema.
	ReasonInvalid Reason = "invalid"
	// ReasonBusy: no slot for an expensive check became free in time.
	ReasonBusy Reason = "busy"
	// ReasonCanceled: the client disconnected while its check waited or ran.
	ReasonCanceled Reason = "canceled"
	// ReasonBudget: the check was stopped because it exceeded its CPU or memory budget.
	ReasonBudget Reason = "budget"
	// ReasonPaths: the document has too many subschemas, or applies them too many times.
	ReasonPaths Reason = "definition_paths"
	// ReasonPattern: the document has an expensive pattern.
	ReasonPattern Reason = "definition_pattern"
)

// Error reports a rejected message or document. Its text is meant for the client and may quote the
// input.
type Error struct {
	Reason Reason
	Text   string
}

func (e *Error) Error() string { return e.Text }

// prefix starts every error caused by the client.
const prefix = "invalid argument: schema: "

func reject(reason Reason, format string, args ...any) *Error {
	return &Error{Reason: reason, Text: cut(prefix + fmt.Sprintf(format, args...))}
}

// ErrBusy reports that no slot for an expensive check became free in time. Nothing was stored.
var ErrBusy = &Error{Reason: ReasonBusy, Text: "schema: validation capacity busy, retry"}

var errCanceled = reject(ReasonCanceled, "client disconnected during validation")

// Errors from changing a topic's schema.
var (
	// ErrVersion reports that the change is not based on the latest version.
	ErrVersion = errors.New("schema: this change is not based on the newest version")
	// ErrIncompatible reports a document that may reject messages the latest version accepts. It is
	// wrapped in an error that gives the location and the reason.
	ErrIncompatible = errors.New("schema: the new version may reject messages that are valid now")
	// ErrFull reports that the history has reached its version or size limit.
	ErrFull = errors.New("schema: the history is full")
)
