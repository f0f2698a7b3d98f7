// Package phrase builds texts that know which of their words are fields of the API, and which are
// quantities. The API says "retention_ms is 300000". From the parts of that text, the CLI can say
// "--retention is 5m" without reading it.
package phrase

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Part is a piece of a text. Its JSON form belongs to the HTTP API.
type Part struct {
	Text  string `json:"text"`            // in the API's terms
	Field string `json:"field,omitempty"` // Text names this field or parameter
	Topic string `json:"topic,omitempty"` // Text advises turning Field on in this topic
	Ms    int64  `json:"ms,omitempty"`    // Text is this duration
	Bytes int64  `json:"bytes,omitempty"` // Text is this size
}

func (p Part) isMarked() bool { return p != Part{Text: p.Text} }

// Phrase is a text in parts.
type Phrase []Part

// String returns the text in the API's terms.
func (p Phrase) String() string {
	var b strings.Builder
	for _, part := range p {
		b.WriteString(part.Text)
	}
	return b.String()
}

// Field returns the name of a field or a parameter.
func Field(name string) Phrase { return Phrase{{Text: name, Field: name}} }

// Count returns a number without a unit.
func Count(n int64) Phrase { return Phrase{{Text: fmt.Sprint(n)}} }

// Millis returns a duration.
func Millis(ms int64) Phrase { return Phrase{{Text: fmt.Sprint(ms), Ms: ms}} }

// Bytes returns a size.
func Bytes(n int64) Phrase { return Phrase{{Text: fmt.Sprint(n), Bytes: n}} }

// TurnOn returns the advice to turn on a setting of a topic.
func TurnOn(field, topic string) Phrase {
	return Phrase{{Text: "set " + field + " on topic " + topic, Field: field, Topic: topic}}
}

// placeholder matches a field in braces, or a verb of package fmt.
var placeholder = regexp.MustCompile(`\{\w+\}|%[^a-zA-Z%]*[a-zA-Z]`)

// Sprintf is like [fmt.Sprintf], but {name} in format stands for a [Field], and an argument that is
// a Phrase keeps its parts. Each verb takes the next argument.
func Sprintf(format string, args ...any) (p Phrase) {
	for {
		at := placeholder.FindStringIndex(format)
		if at == nil {
			return p.plus(format)
		}
		p = p.plus(format[:at[0]])
		if word := format[at[0]:at[1]]; word[0] == '{' {
			p = append(p, Field(strings.Trim(word, "{}"))...)
		} else if nested, ok := args[0].(Phrase); ok {
			p, args = append(p, nested...), args[1:]
		} else {
			p, args = p.plus(fmt.Sprintf(word, args[0])), args[1:]
		}
		format = format[at[1]:]
	}
}

// plus appends plain text.
func (p Phrase) plus(text string) Phrase {
	last := len(p) - 1
	switch {
	case text == "":
	case last >= 0 && !p[last].isMarked():
		p[last].Text += text
	default:
		p = append(p, Part{Text: text})
	}
	return p
}

type phraseError struct{ Phrase }

func (e *phraseError) Error() string { return e.String() }

// Errorf returns an error with the text of [Sprintf]. It wraps nothing, but can be wrapped.
func Errorf(format string, args ...any) error { return &phraseError{Sprintf(format, args...)} }

// In returns the phrase of the first error from [Errorf] in err's chain, or nil.
func In(err error) Phrase {
	if e, ok := errors.AsType[*phraseError](err); ok {
		return e.Phrase
	}
	return nil
}

// Split returns the parts of a text that reports err. It returns nil if they are all plain, or if
// the text lacks err's phrase, for example because a name in that has been hidden.
func Split(text string, err error) Phrase {
	inner := In(err)
	before, after, found := strings.Cut(text, inner.String())
	if !found || !slices.ContainsFunc(inner, Part.isMarked) {
		return nil
	}
	return Sprintf("%s%v%s", before, inner, after)
}
