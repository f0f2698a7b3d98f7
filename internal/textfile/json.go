package textfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	jsonv1 "github.com/go-json-experiment/json/v1"
)

// CheckJSON returns the first syntax error in text, which must be exactly one JSON value.
func CheckJSON(text []byte) *Error {
	if json.Valid(text) {
		return nil
	}
	syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage)))
	if !ok {
		return ErrorAt(text, 0, "invalid JSON")
	}
	// The offset is just past the wrong byte, if there is one.
	return ErrorAt(text, syntax.Offset-1, "invalid JSON: "+syntax.Error())
}

// strict decodes what encoding/json has written, and reports positions.
var strict = jsonv2.JoinOptions(
	jsonv1.DefaultOptionsV1(), jsonv1.ReportErrorsWithLegacySemantics(false),
	jsonv2.RejectUnknownMembers(true), jsontext.AllowDuplicateNames(false))

// UnmarshalJSON is like [json.Unmarshal], but refuses unknown and repeated fields. A mistake in
// text is an [*Error].
func UnmarshalJSON(text []byte, into any) error {
	if err := CheckJSON(text); err != nil {
		return err
	}
	err := jsonv2.Unmarshal(text, into, strict)
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return ErrorAt(text, e.ByteOffset, fmt.Sprintf("%v %.64q", e.Err, e.JSONPointer.LastToken()))
	}
	e, ok := errors.AsType[*jsonv2.SemanticError](err)
	if !ok {
		return err
	}
	field := strings.TrimPrefix(string(e.JSONPointer), "/")
	reason := fmt.Sprintf("the field %.64q has a wrong type or value", field)
	switch {
	case errors.Is(err, jsonv2.ErrUnknownName):
		reason = fmt.Sprintf("unknown field %.64q", field)
	case field == "":
		reason = "expected a JSON object"
	}
	return ErrorAt(text, e.ByteOffset, reason)
}
