// Package messagefile reads and writes files of messages, with one JSON object on each line.
// "narad message export", "narad message ls --json" and "narad salvage --json" all write the same
// [Line], and "narad message import" reads it.
//
// This package is not a stable API, but the format is; see docs/reference/message-files.md.
//
// An export also has a header before its messages, and a trailer after them with their number and
// checksum. A [Reader] therefore notices an export that was cut off or changed. Messages that stand
// outside a header and a trailer are taken as they are, so that any program can write a file.
package messagefile

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"narad/client"
)

// Line is one message. Bytes that are not UTF-8 go into the base64 fields. Times are Unix
// milliseconds.
type Line struct {
	// These fields say where the message was, and what had become of it.

	Source     string             `json:"source,omitzero"` // the file that salvage has read
	Topic      string             `json:"topic,omitzero"`
	Partition  int                `json:"partition"`
	Offset     int64              `json:"offset"`
	Name       string             `json:"name,omitzero"`
	State      client.State       `json:"state,omitzero"`
	StoredMs   int64              `json:"stored_ms,omitzero"`
	SentMs     int64              `json:"sent_ms,omitzero"`
	Failures   int                `json:"failures,omitzero"`
	LastError  string             `json:"last_error,omitzero"`
	DeadLetter *client.DeadLetter `json:"dead_letter,omitzero"`
	Dedup      *client.Dedup      `json:"dedup,omitzero"` // only in a backup

	// These fields are the message, which an import stores.

	DueMs         int64             `json:"due_ms,omitzero"` // when its delay or backoff ends
	ID            string            `json:"id,omitzero"`
	Headers       map[string]string `json:"headers,omitempty"`
	Attributes    []Attribute       `json:"attributes,omitempty"`
	Key           string            `json:"key,omitzero"`
	KeyBase64     []byte            `json:"key_base64,omitempty"`
	Payload       Payload           `json:"payload,omitzero"`
	PayloadBase64 []byte            `json:"payload_base64,omitempty"`
}

// Attribute is a [client.Attribute] in a [Line].
type Attribute struct {
	Name        string `json:"name"`
	Type        string `json:"type"`
	Value       string `json:"value,omitzero"`
	ValueBase64 []byte `json:"value_base64,omitempty"`
}

// Payload is text. It is written as a JSON string, which keeps its exact bytes. Any other JSON
// value is read as its own text, so that a program need not encode its jobs twice.
type Payload string

// UnmarshalJSONFrom implements [json.UnmarshalerFrom].
func (p *Payload) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if kind := d.PeekKind(); kind == '"' || kind == 'n' {
		return json.UnmarshalDecode(d, (*string)(p))
	}
	value, err := d.ReadValue()
	*p = Payload(value)
	return err
}

// NewLine returns a line with the key, payload, ID, headers and attributes of m.
func NewLine(m client.Outgoing) Line {
	l := Line{ID: m.ID, Headers: m.Headers}
	l.Key, l.KeyBase64 = textOrBinary(m.Key)
	text, binary := textOrBinary(m.Payload)
	l.Payload, l.PayloadBase64 = Payload(text), binary
	for _, a := range m.Attributes {
		text, binary := textOrBinary(a.Value)
		l.Attributes = append(l.Attributes, Attribute{a.Name, a.Type, text, binary})
	}
	return l
}

// OpenLine returns the line of a message that was listed with its whole payload. listedAt must not
// be before the list's response, so that the message is never due early.
func OpenLine(open *client.OpenMessage, listedAt time.Time) Line {
	m := &open.Message
	l := NewLine(client.Outgoing{
		Key: m.Key, Payload: m.Payload, ID: m.ID, Headers: m.Headers, Attributes: m.Attributes,
	})
	l.Topic, l.Partition, l.Offset = m.Topic, m.Partition, m.Offset
	l.Name, l.State, l.StoredMs = open.Name, open.State, listedAt.Add(-open.Age).UnixMilli()
	l.Failures, l.LastError, l.DeadLetter = open.Failures, open.LastError, m.DeadLetter
	if !m.SentAt.IsZero() {
		l.SentMs = m.SentAt.UnixMilli()
	}
	// The rest of a lease is no delay: the worker that holds it stays behind.
	if open.DueIn > 0 && open.State != client.StateLeased {
		const rounding = 2 // DueIn and UnixMilli are both rounded down
		l.DueMs = listedAt.Add(open.DueIn).UnixMilli() + rounding
	}
	return l
}

// listFields are fields of the HTTP API that "narad message ls --json" has beside those of a
// [Line], because scripts read them. An import stores none of them.
type listFields struct {
	AgeMs        int64  `json:"age_ms"`
	DueInMs      int64  `json:"due_in_ms"`
	PayloadBytes int    `json:"payload_bytes"`
	PayloadText  string `json:"payload_text,omitzero"`
}

// WriteListed writes the result of [OpenLine] as "narad message ls --json" has it: with the
// listFields, and with the fields that scripts expect even if they are empty.
func WriteListed(w io.Writer, open *client.OpenMessage, listedAt time.Time) error {
	l := OpenLine(open, listedAt)
	return write(w, struct {
		Failures   int                `json:"failures"`
		LastError  string             `json:"last_error"`
		DeadLetter *client.DeadLetter `json:"dead_letter"`
		ID         string             `json:"id"`
		Headers    map[string]string  `json:"headers"`
		Key        string             `json:"key"`
		Line
		listFields
	}{
		l.Failures, l.LastError, l.DeadLetter, l.ID, l.Headers, l.Key, l,
		listFields{open.Age.Milliseconds(), open.DueIn.Milliseconds(), open.PayloadBytes, string(l.Payload)},
	})
}

func textOrBinary(b []byte) (text string, binary []byte) {
	if utf8.Valid(b) {
		return string(b), nil
	}
	return "", b
}

func bytesOf(text string, binary []byte) []byte {
	if len(binary) > 0 {
		return binary
	}
	return []byte(text)
}

// Outgoing returns the message, with the delay that is left of it at now.
func (l *Line) Outgoing(now time.Time) client.Outgoing {
	m := client.Outgoing{
		Key: bytesOf(l.Key, l.KeyBase64), Payload: bytesOf(string(l.Payload), l.PayloadBase64),
		// Different open messages can have the same ID, so deduplication could drop one.
		ID: l.ID, NoDedup: l.ID != "",
		Headers: l.Headers,
	}
	if l.DueMs > now.UnixMilli() {
		m.Delay = time.UnixMilli(l.DueMs).Sub(now)
	}
	for _, a := range l.Attributes {
		value := bytesOf(a.Value, a.ValueBase64)
		m.Attributes = append(m.Attributes, client.Attribute{Name: a.Name, Type: a.Type, Value: value})
	}
	return m
}

// WasIn reports whether the message has been through a topic, so that the topic's children have had
// their copies. A salvage cannot tell: its messages may have been lost before they were copied.
func (l *Line) WasIn(topic string) bool {
	return l.Source == "" && (l.Topic == topic || l.DeadLetter != nil && l.DeadLetter.Topic == topic)
}

// check returns an error if a line that was read has no payload, or is ambiguous.
func (l *Line) check() error {
	switch {
	case l.Payload == "" && len(l.PayloadBase64) == 0:
		return errors.New(`it has no "payload"`)
	case l.Payload != "" && len(l.PayloadBase64) > 0:
		return errors.New(`it has both "payload" and "payload_base64"`)
	case l.Key != "" && len(l.KeyBase64) > 0:
		return errors.New(`it has both "key" and "key_base64"`)
	}
	for _, a := range l.Attributes {
		if a.Value != "" && len(a.ValueBase64) > 0 {
			return fmt.Errorf(`its attribute %.64q has both "value" and "value_base64"`, a.Name)
		}
	}
	return nil
}

// A due time outside these bounds, the years 2001 and 2286, is in another unit than Unix
// milliseconds, or is a delay.
const earliestDueMs, latestDueMs = 1e12, 1e13

// setDue takes the fields due_ms, which may be nil, and due_in_ms of a line that was read. It
// returns an error if the line would not be due when its author means.
func (l *Line) setDue(dueMs *int64, dueInMs int64) error {
	if dueMs != nil {
		l.DueMs = *dueMs
	}
	switch {
	case dueMs != nil && (l.DueMs < earliestDueMs || l.DueMs > latestDueMs):
		return fmt.Errorf(`its "due_ms" is %d, which is in the year %d: it must be a Unix time in milliseconds`,
			l.DueMs, time.UnixMilli(l.DueMs).UTC().Year())
	case dueInMs != 0 && l.DueMs == 0 && l.State != client.StateLeased:
		// A list writes it without due_ms only for the rest of a lease.
		return errors.New(`its "due_in_ms" does not delay it: give "due_ms", a Unix time in milliseconds`)
	}
	return nil
}

// setHeaders takes the headers of a line that was read. It returns an error if one is null.
func (l *Line) setHeaders(headers map[string]*string) error {
	if headers != nil {
		l.Headers = make(map[string]string, len(headers))
	}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		if headers[name] == nil {
			return fmt.Errorf("its header %.64q is null: it must be a string", name)
		}
		l.Headers[name] = *headers[name]
	}
	return nil
}

// Encode returns the line as JSON, with a newline.
func (l *Line) Encode() ([]byte, error) { return encode(l) }

// WriteLine writes the result of [Line.Encode].
func (l *Line) WriteLine(w io.Writer) error { return write(w, l) }

func encode(line any) ([]byte, error) {
	// A stored error text may have been cut within a character. The message itself is never
	// affected, since the server checks the text of its fields, and NewLine that of the rest.
	b, err := json.Marshal(line, json.Deterministic(true), jsontext.AllowInvalidUTF8(true))
	return append(b, '\n'), err
}

func write(w io.Writer, line any) error {
	encoded, err := encode(line)
	if err == nil {
		_, err = w.Write(encoded)
	}
	return err
}
