package messagefile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"narad/internal/textfile"
)

// maxLineBytes has room for the largest message, of which escapes can make each byte six.
const maxLineBytes = 8 << 20

// maxEntries limits the entries of a field other than the payload. Each takes many times its bytes
// once it is decoded. The limit is above those of a message, so that a line which is only a little
// beyond them can still be set aside as rejected.
const maxEntries = 1024

// ErrNotWhole is wrapped by the errors for an export that was cut off or changed, or that says that
// it may lack messages.
var ErrNotWhole = errors.New("the export is not whole")

// Reader reads a file of messages, which may hold any number of exports. It is not safe for
// concurrent use.
type Reader struct {
	// AllowPartial suppresses the errors that wrap [ErrNotWhole].
	AllowPartial bool

	lines    *bufio.Scanner
	number   int64
	bytes    int64
	export   *tally // nil outside an export
	checksum string
}

// NewReader returns a reader that holds at most one line of in, of up to 8 MiB, in memory.
func NewReader(in io.Reader) *Reader {
	lines := bufio.NewScanner(in)
	lines.Buffer(make([]byte, 256<<10), maxLineBytes)
	return &Reader{lines: lines}
}

// Number returns the number of the last line that was read, from 1.
func (r *Reader) Number() int64 { return r.number }

// Bytes returns about how much of the file has been read.
func (r *Reader) Bytes() int64 { return r.bytes }

// Checksum returns the [Writer.Checksum] of the last export that has ended, or "".
func (r *Reader) Checksum() string { return r.checksum }

// Next returns the next message, or io.EOF. Other errors name the line, and end the reading. An
// export is known to be whole only once Next has returned io.EOF.
func (r *Reader) Next() (*Line, error) {
	for r.lines.Scan() {
		r.number++
		r.bytes += int64(len(r.lines.Bytes())) + 1
		line, err := r.parse(r.lines.Bytes())
		if err != nil && !(r.AllowPartial && errors.Is(err, ErrNotWhole)) {
			return nil, fmt.Errorf("line %d: %w", r.number, err)
		}
		if line != nil {
			return line, nil
		}
	}
	switch err := r.lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return nil, fmt.Errorf("line %d: it is longer than %d bytes", r.number+1, maxLineBytes)
	case err != nil:
		return nil, fmt.Errorf("after line %d: %w", r.number, err)
	case r.export != nil && !r.AllowPartial:
		return nil, fmt.Errorf("%w: it was cut off after line %d", ErrNotWhole, r.number)
	}
	return nil, io.EOF
}

// parse returns nil for a line that is not a message.
func (r *Reader) parse(text []byte) (*Line, error) {
	// What an editor adds around a line is not covered by the checksum.
	text = bytes.TrimRight(textfile.TrimBOM(text), " \t\r")
	if len(text) == 0 {
		return nil, nil
	}
	if err := checkEntries(text); err != nil {
		return nil, err
	}
	var fields struct {
		Line
		listFields
		framing
		// These hide the fields of Line, which cannot tell 0 or null from a value that is left out.
		DueMs   *int64             `json:"due_ms"`
		Headers map[string]*string `json:"headers"`
	}
	// A field with a wrong name would otherwise be lost without a word.
	if err := json.Unmarshal(text, &fields, json.RejectUnknownMembers(true)); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) && r.export != nil {
			return nil, fmt.Errorf("%w: it was cut off", ErrNotWhole)
		}
		return nil, explain(text, err)
	}
	isFraming := fields.framing != framing{}
	switch lineErr := fields.Line.check(); {
	case isFraming && lineErr == nil:
		return nil, errors.New("it is both a message and the start or end of an export")
	case fields.Header != nil:
		return nil, r.begin(fields.Header)
	case fields.Trailer != nil:
		return nil, r.end(fields.Trailer)
	case lineErr != nil:
		return nil, lineErr
	}
	if err := fields.Line.setDue(fields.DueMs, fields.DueInMs); err != nil {
		return nil, err
	}
	if err := fields.Line.setHeaders(fields.Headers); err != nil {
		return nil, err
	}
	if r.export != nil {
		r.export.add(text)
	}
	return &fields.Line, nil
}

// checkEntries refuses a line with a field beyond maxEntries, without decoding it. It leaves all
// other mistakes to the decoder.
func checkEntries(line []byte) error {
	if bytes.Count(line, []byte(",")) < maxEntries {
		return nil
	}
	// The search for repeated names would keep them all.
	d := jsontext.NewDecoder(bytes.NewBuffer(line), jsontext.AllowDuplicateNames(true))
	for {
		token, err := d.ReadToken()
		if err != nil {
			return nil
		}
		kind, tokens := d.StackIndex(d.StackDepth())
		switch {
		case d.StackDepth() == 1 && tokens%2 == 1 && token.String() == "payload":
			_ = d.SkipValue() // the next token has the same error
		case d.StackDepth() > 1 && (kind == '[' && tokens > maxEntries || tokens > 2*maxEntries):
			field := strings.TrimPrefix(string(d.StackPointer().Parent()), "/")
			return fmt.Errorf("its field %.64q has over %d entries, far beyond the limit for a message",
				field, maxEntries)
		}
	}
}

func (r *Reader) begin(h *header) error {
	if h.Version != version {
		return fmt.Errorf("the export has version %d, and this release reads only %d", h.Version, version)
	}
	previous := r.export
	if r.export = newTally(); previous != nil {
		return fmt.Errorf("%w: it was cut off, and another begins here", ErrNotWhole)
	}
	return nil
}

func (r *Reader) end(want *trailer) error {
	if r.export == nil {
		return fmt.Errorf("%w: its beginning is missing", ErrNotWhole)
	}
	got := r.export.trailer()
	r.export, r.checksum = nil, got.SHA256
	switch {
	case got.Messages != want.Messages:
		return fmt.Errorf("%w: it had %d messages, and now has %d", ErrNotWhole, want.Messages, got.Messages)
	case got.SHA256 != want.SHA256:
		return fmt.Errorf("%w: a message has changed since it was written", ErrNotWhole)
	case len(want.Omissions) > 0:
		return fmt.Errorf("%w: %s", ErrNotWhole, strings.Join(want.Omissions, "; "))
	}
	return nil
}

// explain words an error of the JSON decoder without Go's types.
func explain(line []byte, err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) { // perhaps within a character
		return errors.New("it was cut off, or its object is not on one line")
	}
	// The decoder refuses all that this does, so only a bad line needs the check.
	if e := textfile.Check(line); e != nil {
		return fmt.Errorf("at column %d, %s", e.Column, e.Reason)
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		column := textfile.ErrorAt(line, syntax.ByteOffset, "").Column
		return fmt.Errorf("it is not valid JSON at column %d: %w", column, syntax.Err)
	}
	semantic, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return err
	}
	field := strings.TrimPrefix(string(semantic.JSONPointer), "/")
	switch {
	case errors.Is(err, json.ErrUnknownName):
		return fmt.Errorf("it has the unknown field %.64q", field)
	case field == "":
		return errors.New(`it is not a JSON object such as {"payload":"text"}`)
	}
	return fmt.Errorf("its field %.64q has a wrong type or value", field)
}
