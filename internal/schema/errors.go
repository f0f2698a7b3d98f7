package schema

import (
	"errors"
	"fmt"
)

// Reason is the reason for a refusal in one word, as a label for metrics.
type Reason string

// The reasons.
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
	// ReasonCanceled: the client disconnected while its check waited for a slot.
	ReasonCanceled Reason = "canceled"
	// ReasonPaths: the subschemas of the document are too many or would be applied too often.
	ReasonPaths Reason = "definition_paths"
	// ReasonPattern: the document has an expensive pattern.
	ReasonPattern Reason = "definition_pattern"
)

// Error is the refusal of a message or a document. The text is meant for the client and may quote
// its input.
type Error struct {
	Reason Reason
	Text   string
}

func (e *Error) Error() string { return e.Text }

// prefix begins the text of every error that the client has caused.
const prefix = "invalid argument: schema: "

func refuse(reason Reason, format string, args ...any) *Error {
	return &Error{Reason: reason, Text: cut(prefix + fmt.Sprintf(format, args...))}
}

// ErrBusy reports that no slot for an expensive check became free in time. Nothing was stored. Do
// not change the text: clients recognise it.
var ErrBusy = &Error{Reason: ReasonBusy, Text: "schema: validation capacity busy, retry"}

// Errors of a change to the schema of a topic.
var (
	// ErrVersion reports that the change is based on a version that is not the newest one.
	ErrVersion = errors.New("schema: this change is not based on the newest version")
	// ErrIncompatible reports a document that may refuse messages that the newest version accepts.
	// It is wrapped in an error that names the place and the reason.
	ErrIncompatible = errors.New("schema: the new version may refuse messages that are valid now")
	// ErrFull reports that the history has reached its limit of versions or bytes.
	ErrFull = errors.New("schema: the history is full")
)
