package schema

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
	"golang.org/x/text/language"
	"golang.org/x/text/message"
)

// Report size limits, in bytes.
const (
	maxText = 2 << 10 // error message
	// maxReport is the largest validator report that is rendered. Larger ones get a summary.
	maxReport = 32 << 20
)

var printer = message.NewPrinter(language.English)

// report returns the error for a message that does not match its schema. It lists the failures in
// path order, up to maxText.
func report(err *jsonschema.ValidationError) *Error {
	w := &writer{hidden: 1}
	if reportSize(err, maxReport) > maxReport {
		summary := err.ErrorKind.LocalizedString(printer)
		w.add(prefix + summary + ": there are too many errors to list them")
	} else {
		w.add(prefix)
		w.show(err, 0)
	}
	return &Error{Reason: ReasonInvalid, Text: cut(w.text.String())}
}

// reportSize estimates a report's memory use, stopping once it exceeds enough.
func reportSize(err *jsonschema.ValidationError, enough int) int {
	size := 128
	for _, token := range err.InstanceLocation {
		size += 16 + len(token)
	}
	for _, cause := range err.Causes {
		if size > enough {
			break
		}
		size += reportSize(cause, enough-size)
	}
	return size
}

// writer collects text until it exceeds maxText.
type writer struct {
	text   strings.Builder
	hidden int // leading tokens of each location that are not shown; see [meter.token]
}

func (w *writer) full() bool { return w.text.Len() > maxText }

func (w *writer) add(s string) {
	if !w.full() {
		w.text.WriteString(s)
	}
}

// show writes an error and its causes, each on its own line. Causes are indented.
func (w *writer) show(err *jsonschema.ValidationError, depth int) {
	if w.full() {
		return
	}

	// A reference with a single cause adds nothing to that cause, so it gets no line.
	_, isReference := err.ErrorKind.(*kind.Reference)
	if !isReference || len(err.Causes) != 1 {
		if depth > 0 {
			at := pointer(err.InstanceLocation[w.hidden:])
			w.add("\n" + strings.Repeat("  ", depth-1) + "- at '" + at + "': ")
		}
		w.add(err.ErrorKind.LocalizedString(printer))
		depth++
	}

	slices.SortStableFunc(err.Causes, func(a, b *jsonschema.ValidationError) int {
		return slices.Compare(a.InstanceLocation, b.InstanceLocation)
	})
	for _, cause := range err.Causes {
		w.show(cause, depth)
	}
}

// pointer returns a JSON pointer for display, with control characters escaped.
func pointer(tokens []string) string {
	var b strings.Builder
	for _, token := range tokens {
		b.WriteString("/" + escapeToken(token))
	}
	quoted := fmt.Sprintf("%q", b.String())
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}

// escapeToken escapes one token of a JSON pointer.
func escapeToken(token string) string {
	return strings.ReplaceAll(strings.ReplaceAll(token, "~", "~0"), "/", "~1")
}

// unescapeToken reverses escapeToken.
func unescapeToken(token string) string {
	return strings.ReplaceAll(strings.ReplaceAll(token, "~1", "/"), "~0", "~")
}

// cut truncates text to maxText bytes of valid UTF-8.
func cut(text string) string { return truncate(strings.ToValidUTF8(text, "\uFFFD"), maxText) }

// truncate shortens text to maxLen bytes, ending in "…", without splitting a character.
func truncate(text string, maxLen int) string {
	const more = "…"
	if len(text) <= maxLen {
		return text
	}
	end := maxLen - len(more)
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end] + more
}

// render returns the text of the validator's report about a document.
func render(err *jsonschema.ValidationError) string {
	w := &writer{}
	w.show(err, 0)
	return w.text.String()
}

// hasExpensivePattern reports whether a document was rejected for an expensive pattern.
func hasExpensivePattern(err *jsonschema.ValidationError) bool {
	if format, ok := err.ErrorKind.(*kind.Format); ok {
		_, pattern := format.Err.(*errPattern)
		return pattern
	}
	return slices.ContainsFunc(err.Causes, hasExpensivePattern)
}
