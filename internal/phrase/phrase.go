// Package phrase builds texts that know which of their words are fields of the API, quantities, or
// the names of topics. The API says "retention_ms is 300000". From the parts of that text, the CLI
// can say "--retention is 5m" without reading it.
//
// A user may not see every topic, and the layers that word errors know nothing of grants. So a text
// that names any topic but the one that was asked about takes the name as a [Topic]. Such a name is
// hidden until the broker has called [Phrase.Reveal] for the user. A phrase that is turned into a
// string before that, by a wrapping error or on its way to a peer, has lost the name.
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

	// A user who may see the topic named about gets revealed instead of Text.
	about, revealed string
}

func (p Part) isMarked() bool { return p != Part{Text: p.Text} }

// Phrase is a text in parts.
type Phrase []Part

// String returns the text in the API's terms, without the names that have not been revealed.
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

// Hidden stands for the name of a topic that the user may not see.
const Hidden = "(hidden)"

// Topic returns the name of a topic or of a remote child, for the users who may see it.
func Topic(name string) Phrase { return About(name, name, Hidden) }

// Topics returns a list of names, each a [Topic].
func Topics(names []string) (p Phrase) {
	for i, name := range names {
		if i > 0 {
			p = p.plus(", ")
		}
		p = append(p, Topic(name)...)
	}
	return p
}

// About returns text for the users who may see a topic, and otherwise for the rest. It suits a text
// that may name the topic anywhere, such as a peer's reply to a call about it.
func About(topic, text, otherwise string) Phrase {
	return Phrase{{Text: otherwise, about: topic, revealed: text}}
}

// Reveal returns the phrase for a user who may see the topics that maySee accepts. The others stay
// hidden for good.
func (p Phrase) Reveal(maySee func(topic string) bool) (revealed Phrase) {
	for _, part := range p {
		switch {
		case part.about != "" && maySee(part.about):
			revealed = revealed.plus(part.revealed)
		case part.about != "" || !part.isMarked():
			revealed = revealed.plus(part.Text)
		default:
			revealed = append(revealed, part)
		}
	}
	return revealed
}

// IsPlain reports whether the parts say no more than the text does.
func (p Phrase) IsPlain() bool { return !slices.ContainsFunc(p, Part.isMarked) }

// placeholder matches a field in braces, or a verb of package fmt.
var placeholder = regexp.MustCompile(`\{\w+\}|%[^a-zA-Z%]*[a-zA-Z]`)

// Sprintf is like [fmt.Sprintf], but {name} in format stands for a [Field], and an argument that is
// a Phrase keeps its parts. Each verb takes the next argument.
func Sprintf(format string, args ...any) Phrase { return build(format, args).Phrase }

func build(format string, args []any) (e phraseError) {
	for {
		at := placeholder.FindStringIndex(format)
		if at == nil {
			e.Phrase = e.plus(format)
			return e
		}
		e.Phrase = e.plus(format[:at[0]])
		word := format[at[0]:at[1]]
		format = format[at[1]:]
		if word[0] == '{' {
			e.Phrase = append(e.Phrase, Field(strings.Trim(word, "{}"))...)
			continue
		}
		arg := args[0]
		args = args[1:]
		if err, ok := arg.(error); ok && word == "%w" {
			e.wrapped, arg = append(e.wrapped, err), Of(err.Error(), err)
		}
		if nested, ok := arg.(Phrase); ok {
			e.Phrase = e.join(nested)
		} else {
			e.Phrase = e.plus(fmt.Sprintf(word, arg))
		}
	}
}

// join appends the parts of more.
func (p Phrase) join(more Phrase) Phrase {
	for _, part := range more {
		if part.isMarked() {
			p = append(p, part)
		} else {
			p = p.plus(part.Text)
		}
	}
	return p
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

type phraseError struct {
	Phrase
	wrapped []error
}

func (e *phraseError) Error() string   { return e.String() }
func (e *phraseError) Unwrap() []error { return e.wrapped }

// Errorf returns an error with the text of [Sprintf]. It wraps the arguments of %w, and keeps their
// parts.
func Errorf(format string, args ...any) error { return new(build(format, args)) }

// In returns the phrase of the first error from [Errorf] in err's chain, or nil.
func In(err error) Phrase {
	if e, ok := errors.AsType[*phraseError](err); ok {
		return e.Phrase
	}
	return nil
}

// Of returns the parts of a text that reports err. They are plain if the text lacks err's phrase.
func Of(text string, err error) Phrase {
	inner := In(err)
	before, after, found := strings.Cut(text, inner.String())
	if !found {
		return Phrase{}.plus(text)
	}
	return Phrase{}.plus(before).join(inner).plus(after)
}
