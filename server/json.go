package server

import (
	"bytes"
	"encoding/json"
	"slices"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"

	"narad/server/internal/httpfront"
)

// Payloads are stored verbatim, so the server validates JSON without decoding it.

// lenientJSON makes jsontext accept the same input as encoding/json. FuzzIsJSON compares the two.
var lenientJSON = []jsontext.Options{
	jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true),
}

// maxDepth is the nesting limit built into both jsontext and encoding/json.
const maxDepth = 10000

// maxSpliceDepth is the nesting limit for a payload embedded in a response as JSON. A batch
// response wraps it in three more levels, and a client that could not decode the response could
// never ack the message.
const maxSpliceDepth = maxDepth - 3

// isJSON reports whether b is a single JSON value, optionally surrounded by whitespace, that nests
// at most depth levels. depth must not exceed maxDepth.
func isJSON(b []byte, depth int) bool {
	if !isValidJSON(b) {
		return false
	}

	// Each level takes an opening and a closing bracket, so most values cannot be too deep.
	if len(b) <= 2*depth {
		return true
	}
	if opened := bytes.Count(b, []byte("[")) + bytes.Count(b, []byte("{")); opened <= depth {
		return true
	}

	// jsontext's limit is not configurable, so use up the spare levels with brackets.
	spare := maxDepth - depth
	wrapped := slices.Concat(bytes.Repeat([]byte("["), spare), b, bytes.Repeat([]byte("]"), spare))
	return isValidJSON(wrapped)
}

// isValidJSON is like [json.Valid], and usually faster.
func isValidJSON(b []byte) bool {
	if httpfront.HasLongJSONPath(b) {
		return json.Valid(b)
	}
	return jsontext.Value(b).IsValid(lenientJSON...)
}

// unquote decodes a valid JSON string as encoding/json would, replacing invalid UTF-8 with U+FFFD.
// If nothing needs replacing or unescaping, the result aliases quoted.
func unquote(quoted []byte) []byte {
	text := quoted[1 : len(quoted)-1]
	if bytes.IndexByte(text, '\\') < 0 && utf8.Valid(text) {
		return text
	}
	text, _ = jsontext.AppendUnquote(make([]byte, 0, len(text)), quoted) // the error is a replacement
	return text
}

// maxEscape is the most bytes of JSON that one byte of a string can take.
const maxEscape = len(`\u0000`)

// unquoteUpTo is like unquote, for a caller that refuses more than limit bytes. A string that must
// have more is cut short instead of decoded, since replacing invalid UTF-8 triples its size.
func unquoteUpTo(quoted []byte, limit int) []byte {
	if len(quoted)-2 > maxEscape*limit {
		return quoted[1 : limit+2]
	}
	return unquote(quoted)
}
