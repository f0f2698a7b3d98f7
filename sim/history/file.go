package history

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"time"

	strictjson "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	jsonv1 "github.com/go-json-experiment/json/v1"

	"narad/internal/textfile"
)

// A history file has one JSON object on each line, whose "type" says what it is. The format is
// documented in docs/reference/history.md.

const (
	fileVersion = 1
	// maxLineSize keeps a file that is not a history from being read into memory as one line. Only
	// a fault that lists many messages comes near it.
	maxLineSize = 16 << 20
)

// The types of line that are not calls. The type of a call is its [Op].
const (
	headerType = "header"
	topicType  = "topic"
	faultType  = "fault"
)

type (
	headerLine struct {
		Type    string `json:"type"`
		Version int    `json:"version"`
		Header
	}
	topicLine struct {
		Type string `json:"type"`
		Topic
	}
	faultLine struct {
		Type string `json:"type"`
		Fault
	}
)

// Write writes h in the format that [Read] reads. It does not validate h.
func (h *History) Write(w io.Writer) error {
	out := bufio.NewWriterSize(w, 1<<16)
	e := json.NewEncoder(out)
	e.SetEscapeHTML(false)
	if err := e.Encode(headerLine{headerType, fileVersion, h.Header}); err != nil {
		return err
	}
	for _, t := range h.Topics {
		if err := e.Encode(topicLine{topicType, t}); err != nil {
			return err
		}
	}
	for _, f := range h.Faults {
		if err := e.Encode(faultLine{faultType, f}); err != nil {
			return err
		}
	}
	for i := range h.Calls {
		if err := e.Encode(&h.Calls[i]); err != nil {
			return err
		}
	}
	return out.Flush()
}

// LineError says which line of a file is malformed, and how.
type LineError struct {
	Line int // the first is 1
	Err  error
}

// Error implements error.
func (e *LineError) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }

// Unwrap returns e.Err.
func (e *LineError) Unwrap() error { return e.Err }

// Read reads a history file and validates it. If the file is malformed, the error is a
// [*LineError].
//
// If r is also an [io.Seeker], Read goes through it twice and needs half the memory.
func Read(r io.Reader) (*History, error) {
	room, err := roomForCalls(r)
	if err != nil {
		return nil, err
	}
	p := fileParser{
		history: &History{Calls: slices.Grow([]Call(nil), room)},
		lines:   map[section][]int{},
		strings: map[string]string{},
	}
	if err := p.parse(r); err != nil {
		return nil, err
	}
	bad := p.history.firstInvalid()
	if bad == nil {
		bad = p.history.firstHastyDrain()
	}
	if bad != nil {
		return nil, &LineError{p.lines[bad.section][bad.index], bad.err}
	}
	return p.history, nil
}

// roomForCalls returns how many calls r can have at most, or 0 if r cannot be read twice. The calls
// are nearly all of a history's memory, and a slice that grows by appending exists twice whenever
// it is copied.
func roomForCalls(r io.Reader) (int, error) {
	const shortestCall = len(`{"type":"purge","start":0,"end":0,"outcome":"ok","topic":"t"}`)
	seeker, ok := r.(io.Seeker)
	if !ok {
		return 0, nil
	}
	start, err := seeker.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, nil // a pipe
	}
	n := 0
	for lines := scanLines(r); lines.Scan(); { // the second pass reports any error, with its line
		line := trimLine(lines.Bytes())
		if len(line) > 0 && line[0] != '{' {
			break // not a history, however large it is
		}
		if len(line) >= shortestCall && bytes.Contains(line, []byte(`"outcome"`)) {
			n++
		}
	}
	_, err = seeker.Seek(start, io.SeekStart)
	return n, err
}

func scanLines(r io.Reader) *bufio.Scanner {
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 1<<16), maxLineSize)
	return lines
}

func trimLine(line []byte) []byte { return bytes.TrimSpace(textfile.TrimBOM(line)) }

// fileParser turns lines into a History.
type fileParser struct {
	history *History
	line    int               // the number of the current one
	lines   map[section][]int // the line of each element of the history
	strings map[string]string // see intern
}

func (p *fileParser) parse(r io.Reader) error {
	lines := scanLines(r)
	for lines.Scan() {
		p.line++
		text := trimLine(lines.Bytes())
		if len(text) == 0 {
			continue
		}
		if err := p.parseLine(text); err != nil {
			if lines.Err() != nil { // the line is incomplete because reading has failed
				return lines.Err()
			}
			// The decoder refuses all that this does, so only a bad line needs the check.
			if e := textfile.Check(text); e != nil {
				err = errors.New(e.Reason)
			}
			return &LineError{p.line, err}
		}
	}
	switch err := lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return &LineError{p.line + 1, fmt.Errorf("the line is longer than %d MiB", maxLineSize>>20)}
	case err != nil:
		return err
	case !p.hasHeader():
		return &LineError{1, errors.New("the file is empty")}
	}
	return nil
}

func (p *fileParser) hasHeader() bool { return len(p.lines[headerSection]) > 0 }

// lineOutline is what must be known of a line before it is decoded: its type, and whether it has
// those required fields for which 0 is a valid value.
type lineOutline struct {
	Type    string         `json:"type"`
	Version *int           `json:"version"`
	Start   *time.Duration `json:"start"`
	End     *time.Duration `json:"end"`
}

// A misspelled field would be read as zero and so change the verdict. Unknown fields are therefore
// errors, as are those that appear twice or in another case.
var (
	outlineOptions = jsonv1.FormatDurationAsNano(true)
	lineOptions    = strictjson.JoinOptions(outlineOptions, strictjson.RejectUnknownMembers(true))
)

func (p *fileParser) parseLine(text []byte) error {
	if text[0] != '{' {
		return fmt.Errorf("each line must be one JSON object, but this one begins with %.20q", text)
	}
	var outline lineOutline
	if err := strictjson.Unmarshal(text, &outline, outlineOptions); err != nil {
		return explainJSON(err)
	}
	switch {
	case outline.Type == "":
		return errMissing("type")
	case outline.Type == headerType:
		return p.parseHeader(text, outline)
	case !p.hasHeader():
		return fmt.Errorf("the first line must have the type %q, not %.40q", headerType, outline.Type)
	case outline.Type != topicType && outline.Type != faultType && !Op(outline.Type).isKnown():
		return fmt.Errorf("unknown type %.40q; choose from %s, %s, %s",
			outline.Type, topicType, faultType, choices(allOps))
	case outline.Start == nil:
		return errMissing("start")
	case outline.End == nil:
		return errMissing("end")
	}

	h := p.history
	switch outline.Type {
	case topicType:
		var line topicLine
		err := p.decode(text, topicSection, &line)
		h.Topics = append(h.Topics, line.Topic)
		return err
	case faultType:
		var line faultLine
		err := p.decode(text, faultSection, &line)
		h.Faults = append(h.Faults, line.Fault)
		return err
	}
	h.Calls = append(h.Calls, Call{})
	c := &h.Calls[len(h.Calls)-1]
	err := p.decode(text, callSection, c)
	c.Op, c.Outcome = Op(p.intern(string(c.Op))), Outcome(p.intern(string(c.Outcome)))
	c.Topic, c.Node, c.Incarnation = p.intern(c.Topic), p.intern(c.Node), p.intern(c.Incarnation)
	return err
}

func (p *fileParser) parseHeader(text []byte, outline lineOutline) error {
	switch {
	case p.hasHeader():
		return errors.New("a second header; two histories cannot be joined, because their clocks differ")
	case outline.Version == nil:
		return errMissing("version")
	case *outline.Version != fileVersion: // before the other fields, which that version may change
		return fmt.Errorf("unknown version %d; this program reads version %d",
			*outline.Version, fileVersion)
	}
	var line headerLine
	err := p.decode(text, headerSection, &line)
	p.history.Header = line.Header
	return err
}

// decode decodes the current line as the next element of a section.
func (p *fileParser) decode(text []byte, in section, into any) error {
	p.lines[in] = append(p.lines[in], p.line)
	if err := strictjson.Unmarshal(text, into, lineOptions); err != nil {
		return explainJSON(err)
	}
	return nil
}

// intern returns one shared copy of a string that many calls have.
func (p *fileParser) intern(s string) string {
	if shared, ok := p.strings[s]; ok {
		return shared
	}
	p.strings[s] = s
	return s
}

// explainJSON rewords a decoder's error, which speaks of Go's types, for the author of a file.
func explainJSON(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the line ends in the middle of its object; was the file cut off?")
	}
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		if errors.Is(err, jsontext.ErrDuplicateName) {
			return fmt.Errorf("%.40q appears twice", e.JSONPointer.LastToken())
		}
		return fmt.Errorf("invalid JSON at column %d: %v", e.ByteOffset+1, e.Err)
	}
	e, ok := errors.AsType[*strictjson.SemanticError](err)
	if !ok || e.GoType == nil {
		return err
	}
	field := strings.TrimPrefix(string(e.JSONPointer), "/")
	if errors.Is(err, strictjson.ErrUnknownName) {
		return fmt.Errorf("unknown field %.40q", field)
	}
	return fmt.Errorf("%.40q must be %s", field, describeJSONType(e.GoType))
}

func describeJSONType(t reflect.Type) string {
	if t == reflect.TypeFor[time.Duration]() {
		return "a whole number of nanoseconds"
	}
	switch t.Kind() {
	case reflect.Int, reflect.Int64:
		return "a whole number"
	case reflect.Float64:
		return "a number"
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "a string"
	case reflect.Slice:
		return "an array"
	}
	return "an object"
}
