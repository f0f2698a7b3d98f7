package sqs

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"

	"narad/server/internal/httpfront"
)

// jsonReader reads a request of the JSON protocol. It stands for the decoder's next value. A null
// counts as absent.
type jsonReader struct {
	decoder jsontext.Decoder
	source  bytes.Buffer
	body    []byte
	values  int // see maxValues
}

var jsonReaders = sync.Pool{New: func() any { return new(jsonReader) }}

// Invalid UTF-8 is left to the actions, which know the error for each member.
var lenientJSON = []jsontext.Options{
	jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true),
}

// decodeJSON fills q from a body, which q may alias.
func decodeJSON(body []byte, q *request) error {
	if len(body) == 0 {
		return nil
	}
	if httpfront.HasLongJSONPath(body) {
		return malformedJSON.errorf("A name in the body is too long.")
	}
	r := jsonReaders.Get().(*jsonReader)
	defer jsonReaders.Put(r)
	r.reset(body)
	defer r.reset(nil)

	if err := q.read(r); err != nil {
		if _, ours := errors.AsType[*apiError](err); ours {
			return err
		}
		return malformedJSON.errorf("The body is not valid JSON.")
	}
	if _, err := r.decoder.ReadToken(); !errors.Is(err, io.EOF) {
		return malformedJSON.errorf("The body continues after its JSON object.")
	}
	return nil
}

func (r *jsonReader) reset(body []byte) {
	r.source = *bytes.NewBuffer(body) // the decoder reads this type without a copy
	r.decoder.Reset(&r.source, lenientJSON...)
	r.body = body
	r.values = 0
}

// expect returns an error unless the next value is of the given kind.
func (r *jsonReader) expect(kind jsontext.Kind, what string) error {
	if r.decoder.PeekKind() == kind {
		return nil
	}
	if err := r.decoder.SkipValue(); err != nil {
		return err
	}
	return malformedJSON.errorf("Expected %s at %.200q.", what, r.decoder.StackPointer())
}

func (r *jsonReader) members(fn func(name []byte, v reader) error) error {
	if err := r.expect('{', "an object"); err != nil {
		return err
	}
	if _, err := r.decoder.ReadToken(); err != nil {
		return err
	}
	for r.decoder.PeekKind() != '}' {
		name, err := r.text()
		if err != nil {
			return err
		}
		if r.decoder.PeekKind() == 'n' {
			err = r.skip()
		} else {
			err = fn(name, r)
		}
		if err != nil {
			return err
		}
	}
	_, err := r.decoder.ReadToken()
	return err
}

func (r *jsonReader) items(fn func(v reader) error) error {
	if err := r.expect('[', "a list"); err != nil {
		return err
	}
	if _, err := r.decoder.ReadToken(); err != nil {
		return err
	}
	for r.decoder.PeekKind() != ']' {
		if err := r.count(); err != nil {
			return err
		}
		if err := fn(r); err != nil {
			return err
		}
	}
	_, err := r.decoder.ReadToken()
	return err
}

func (r *jsonReader) entries(fn func(key string, v reader) error) error {
	return r.members(func(name []byte, v reader) error {
		if err := r.count(); err != nil {
			return err
		}
		return fn(string(name), v)
	})
}

func (r *jsonReader) count() error {
	r.values++
	if r.values > maxValues {
		return errTooManyValues
	}
	return nil
}

// raw returns the next value as a part of the body, which outlives the decoder's own result.
func (r *jsonReader) raw(kind jsontext.Kind, what string) ([]byte, error) {
	if err := r.expect(kind, what); err != nil {
		return nil, err
	}
	value, err := r.decoder.ReadValue()
	if err != nil {
		return nil, err
	}
	end := int(r.decoder.InputOffset())
	return r.body[end-len(value) : end], nil
}

func (r *jsonReader) text() ([]byte, error) {
	quoted, err := r.raw('"', "a string")
	if err != nil {
		return nil, err
	}
	// Decoding would triple the size of invalid UTF-8, which is refused anyway.
	if bytes.IndexByte(quoted, '\\') < 0 || !utf8.Valid(quoted) {
		return quoted[1 : len(quoted)-1], nil
	}
	text, err := jsontext.AppendUnquote(make([]byte, 0, len(quoted)), quoted)
	if err != nil { // half a surrogate pair, for example, has become a valid U+FFFD
		text = append(text, 0xff)
	}
	return text, nil
}

func (r *jsonReader) digits() ([]byte, error) {
	if r.decoder.PeekKind() == '"' { // clients that take their settings from text send these
		return r.text()
	}
	return r.raw('0', "a number")
}

func (r *jsonReader) skip() error { return r.decoder.SkipValue() }

// jsonWriter writes a response of the JSON protocol.
type jsonWriter struct{ buf []byte }

func (*jsonWriter) contentType() string { return "application/x-amz-json-1.0" }

func (w *jsonWriter) size() int { return len(w.buf) }

func (w *jsonWriter) begin(buf []byte, _ *action) { w.buf = append(buf, '{') }

func (w *jsonWriter) end(string) []byte { return append(w.buf, '}') }

func (w *jsonWriter) failure(buf []byte, e *apiError, requestID string) []byte {
	w.begin(buf, nil)
	w.text("__type", "com.amazonaws.sqs#"+e.shape)
	w.text("message", e.text)
	return w.end(requestID)
}

// next starts a member, or an item of a list if name is empty.
func (w *jsonWriter) next(name string) {
	if last := w.buf[len(w.buf)-1]; last != '{' && last != '[' {
		w.buf = append(w.buf, ',')
	}
	if name != "" {
		w.buf = append(appendQuoted(w.buf, name), ':')
	}
}

// appendQuoted replaces invalid UTF-8 with U+FFFD, which is all that AppendQuote's error reports.
func appendQuoted[T string | []byte](dst []byte, s T) []byte {
	dst, _ = jsontext.AppendQuote(dst, s)
	return dst
}

func (w *jsonWriter) text(name, value string) {
	w.next(name)
	w.buf = appendQuoted(w.buf, value)
}

func (w *jsonWriter) bytes(name string, value []byte) {
	w.next(name)
	w.buf = appendQuoted(w.buf, value)
}

func (w *jsonWriter) literal(name, value string) {
	w.next(name)
	w.buf = append(w.buf, value...)
}

func (c *collection) brackets() string {
	if c.key == "" {
		return "[]"
	}
	return "{}"
}

func (w *jsonWriter) open(c *collection) {
	w.next(c.member)
	w.buf = append(w.buf, c.brackets()[0])
}

func (w *jsonWriter) close(c *collection) {
	empty := strings.IndexByte("[{", w.buf[len(w.buf)-1]) >= 0
	if !empty || c.required {
		w.buf = append(w.buf, c.brackets()[1])
		return
	}
	w.buf = w.buf[:len(w.buf)-len(c.member)-len(`"":[`)]
	w.buf = bytes.TrimSuffix(w.buf, []byte(","))
}

func (w *jsonWriter) textItem(_ *collection, key, value string) { w.text(key, value) }

func (w *jsonWriter) beginItem(_ *collection, key string) {
	w.next(key)
	w.buf = append(w.buf, '{')
}

func (w *jsonWriter) endItem(*collection) { w.buf = append(w.buf, '}') }
