package server

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"

	"narad/engine"
	"narad/internal/frames"
	"narad/internal/phrase"
	"narad/internal/textfile"
	"narad/server/broker"
	"narad/server/internal/httpfront"
)

// A batch produce body has the form
//
//	{"messages":[
//	  {"key":"…","key_encoding":"base64","payload":any,"payload_encoding":"base64","partition":0,
//	   "id":"…","headers":{"name":"…"},"delay_ms":0,
//	   "attributes":[{"name":"…","type":"…","value":"…","value_encoding":"base64"}]},
//	  …]}
//
// with at most engine.MaxProduceBatch messages. As in encoding/json, field names are
// case-insensitive and the last duplicate wins.
//
// The parser reads one element at a time and stops at the first error, and the payloads it returns
// alias the body, so a small body cannot cause a large allocation.

// parseBatch appends the messages in body to dst. Their keys and payloads alias body, which
// parseBatch may modify.
func parseBatch(body []byte, dst []engine.Message) ([]engine.Message, error) {
	return new(batchParser).batch(body, dst)
}

func (p *batchParser) batch(body []byte, dst []engine.Message) ([]engine.Message, error) {
	p.b, p.messages = body, dst
	if err := p.parse(); err != nil {
		return dst, err
	}
	if len(p.messages) == 0 {
		return dst, errBatchSize
	}
	return p.messages, nil
}

var errBatchSize = badf("messages must contain 1 to %d messages", engine.MaxProduceBatch)

// parseFrames is like parseBatch, for a body of frames.
func parseFrames(body []byte, dst []engine.Message) ([]engine.Message, error) {
	return new(batchParser).frames(body, dst)
}

func (p *batchParser) frames(body []byte, dst []engine.Message) ([]engine.Message, error) {
	messages := dst
	for len(body) > 0 && len(messages) < engine.MaxProduceBatch {
		fields, payload, rest, err := frames.Cut(body)
		if err != nil {
			return dst, broker.AtMessage(len(messages), badf("%v", err))
		}
		m, err := p.frame(fields, payload)
		if err != nil {
			return dst, broker.AtMessage(len(messages), err)
		}
		messages, body = append(messages, m), rest
	}
	if len(messages) == 0 || len(body) > 0 {
		return dst, errBatchSize
	}
	return messages, nil
}

var errFrameFields = badRequest(
	"the fields of a frame must be empty, or a JSON object without payload and payload_encoding")

// frame decodes the message of one frame.
func (p *batchParser) frame(fields, payload []byte) (engine.Message, error) {
	var raw rawMessage
	if len(fields) > 0 {
		p.b, p.i, p.vetted = fields, 0, false
		err := p.fields(&raw)
		if err == nil {
			err = p.end()
		}
		if errors.Is(err, errBatchSyntax) || raw.payload != nil || raw.payloadEncoding != nil {
			err = errFrameFields
		}
		if err != nil {
			return engine.Message{}, err
		}
	}
	raw.payload = payload // decode takes it verbatim, since it has no encoding
	return raw.decode()
}

var errBatchSyntax = badRequest(`request body must be JSON of the form {"messages":[…]}`)

// batchParser walks the envelope of a batch itself and uses jsontext for each name and value. A
// single decoder for the whole body would count the envelope against each payload's depth limit.
type batchParser struct {
	b        []byte
	i        int // offset of the next unread byte
	messages []engine.Message
	vetted   bool // no error in b has a long path; see value

	// In a mixed batch each message names its topic, and has its own error.
	mixed bool
	errs  []error

	restoring bool // a message may have the field "restored"

	rest    bytes.Buffer // b[i:]; the decoder reads a bytes.Buffer in place
	decoder jsontext.Decoder
}

func (p *batchParser) parse() error {
	err := p.body(func(name []byte) error {
		if !bytes.EqualFold(name, []byte("messages")) {
			return unknownField(name)
		}
		p.messages = p.messages[:0] // the last duplicate of a field wins
		if p.mixed {
			p.errs = p.errs[:0]
			return p.array(maxMixed, p.message)
		}
		return p.array(engine.MaxProduceBatch, p.message)
	})
	if err != nil {
		return p.locate(err, errBatchSyntax)
	}
	return p.end()
}

// locate replaces errBatchSyntax with form, which describes the body, and adds how far the parser
// has come. That is in bytes, since decoding in place may have changed the lines before it.
func (p *batchParser) locate(err, form error) error {
	if !errors.Is(err, errBatchSyntax) {
		return err
	}
	return badf("%v; see the value at byte %d", form, p.i+1)
}

// end rejects trailing data.
func (p *batchParser) end() error {
	p.space()
	if p.i != len(p.b) {
		return errTrailingData
	}
	return nil
}

func unknownField(name []byte) error {
	return badf("unknown field %.64q", name)
}

// space skips whitespace.
func (p *batchParser) space() {
	for p.at(' ') || p.at('\n') || p.at('\t') || p.at('\r') {
		p.i++
	}
}

func (p *batchParser) at(c byte) bool { return p.i < len(p.b) && p.b[p.i] == c }

// take consumes literal if it comes next after any whitespace.
func (p *batchParser) take(literal string) bool {
	p.space()
	if !bytes.HasPrefix(p.b[p.i:], []byte(literal)) {
		return false
	}
	p.i += len(literal)
	p.space()
	return true
}

// body is like object, for a whole request body, which may be a file with a byte order mark.
func (p *batchParser) body(field func(name []byte) error) error {
	p.i = len(p.b) - len(textfile.TrimBOM(p.b))
	return p.object(field)
}

// object reads an object, calling field for each name. field must consume the value.
func (p *batchParser) object(field func(name []byte) error) error {
	return p.list("{", "}", func() error {
		name, err := p.value()
		if err != nil || name[0] != '"' || !p.take(":") {
			return errBatchSyntax
		}
		return field(unquoteUpTo(name, engine.MaxHeaderBytes)) // headers have the longest names
	})
}

// array reads null or an array of up to limit elements, calling element to consume each one.
func (p *batchParser) array(limit int, element func() error) error {
	if p.take("null") {
		return nil
	}
	n := 0
	return p.list("[", "]", func() error {
		n++
		if n > limit {
			return badf("array has more than %d elements", limit)
		}
		return element()
	})
}

// list reads comma-separated items between two delimiters, calling item to consume each one.
func (p *batchParser) list(start, end string, item func() error) error {
	if !p.take(start) {
		return errBatchSyntax
	}
	for first := true; !p.take(end); first = false {
		if !first && !p.take(",") {
			return errBatchSyntax
		}
		if err := item(); err != nil {
			return err
		}
	}
	return nil
}

// value reads one value of any type and returns its raw bytes.
func (p *batchParser) value() ([]byte, error) {
	// Only a large object or array can have a long path, so most bodies need no pass to find one.
	p.space()
	if end := p.i + httpfront.MaxJSONPath; !p.vetted && end < len(p.b) && (p.at('{') || p.at('[')) {
		if v, err := p.valueBefore(end); err == nil {
			return v, nil
		}
		if httpfront.HasLongJSONPath(p.b) && !json.Valid(p.b) {
			return nil, errBatchSyntax
		}
		p.vetted = true
	}
	return p.valueBefore(len(p.b))
}

func (p *batchParser) valueBefore(end int) ([]byte, error) {
	p.rest = *bytes.NewBuffer(p.b[p.i:end])
	p.decoder.Reset(&p.rest, lenientJSON...)
	v, err := p.decoder.ReadValue()
	if err != nil {
		return nil, errBatchSyntax
	}
	p.i += int(p.decoder.InputOffset())
	return p.b[p.i-len(v) : p.i : p.i], nil
}

// rawMessage holds a message's fields as raw JSON. Absent fields are nil, as are null fields other
// than payload.
type rawMessage struct {
	key, keyEncoding, payload, payloadEncoding, partition []byte
	id, headers, attributes, delayMs                      []byte
	topic                                                 []byte // only in a mixed batch
	restored                                              []byte // only in a restore
}

// message reads one message and appends it.
func (p *batchParser) message() error {
	var raw rawMessage
	if !p.take("null") {
		if err := p.fields(&raw); err != nil {
			return err
		}
	}
	m, err := raw.decode()
	if p.mixed {
		p.addMixed(m, err)
		return nil
	}
	if err != nil {
		return broker.AtMessage(len(p.messages), err)
	}
	p.messages = append(p.messages, m)
	return nil
}

// fields reads a message's object into raw.
func (p *batchParser) fields(raw *rawMessage) error {
	return p.object(func(name []byte) error {
		field := raw.field(name)
		if field == nil || (field == &raw.topic && !p.mixed) ||
			(field == &raw.restored && !p.restoring) {
			return unknownField(name)
		}
		v, err := p.value()
		if err != nil {
			return err
		}
		// A null field counts as absent, except that null is a valid JSON payload.
		if string(v) != "null" || field == &raw.payload {
			*field = v
		}
		return nil
	})
}

// messageFields lists the names that [rawMessage.field] knows.
var messageFields = []string{
	"payload", "key", "partition", "payload_encoding", "key_encoding", "id", "headers", "delay_ms",
	"attributes", "topic", "restored",
}

// field returns the field with the given name, or nil. It tries an exact match first, because that
// is cheaper than ignoring case.
func (m *rawMessage) field(name []byte) *[]byte {
	switch string(name) {
	case "payload":
		return &m.payload
	case "key":
		return &m.key
	case "partition":
		return &m.partition
	case "payload_encoding":
		return &m.payloadEncoding
	case "key_encoding":
		return &m.keyEncoding
	case "id":
		return &m.id
	case "headers":
		return &m.headers
	case "attributes":
		return &m.attributes
	case "delay_ms":
		return &m.delayMs
	case "topic":
		return &m.topic
	case "restored":
		return &m.restored
	}
	for _, known := range messageFields {
		if bytes.EqualFold(name, []byte(known)) {
			return m.field([]byte(known))
		}
	}
	return nil
}

// decode runs the first validation pass: the checks that do not need the topic.
func (m *rawMessage) decode() (out engine.Message, err error) {
	if m.topic != nil {
		var ok bool
		if out.Topic, ok = exactString(m.topic); !ok {
			return out, errTopicField
		}
	}
	if out.Key, err = decodeText("key", m.key, m.keyEncoding); err != nil {
		return out, err
	}
	if out.Payload, err = m.decodePayload(); err != nil {
		return out, err
	}
	partition, err := decodePartition(m.partition)
	if err != nil {
		return out, err
	}
	out.Partition = engine.Pin(partition)

	if len(out.Payload) == 0 {
		return out, badf("payload must not be empty")
	}
	if len(out.Payload) > engine.MaxPayload || len(out.Key) > engine.MaxKey {
		return out, errMessageTooLarge
	}
	if m.restored != nil {
		if err := decodeRestored(m.restored, &out); err != nil {
			return out, err
		}
	}
	err = m.decodeAttributes(&out)
	return out, err
}

// decodeAttributes decodes the fields that need a tracked topic. The engine validates them further.
func (m *rawMessage) decodeAttributes(out *engine.Message) (err error) {
	if m.id != nil {
		id, ok := exactString(m.id)
		if !ok || id == "" || len(id) > engine.MaxID {
			return badf("{id} must be a string of 1 to %d bytes of UTF-8", engine.MaxID)
		}
		out.ID = id
	}
	if m.delayMs != nil {
		ms, err := parseJSONInt(m.delayMs, 64)
		if err != nil || ms < 0 || ms > engine.MaxDelay.Milliseconds() {
			return badf("{delay_ms} must be an integer between 0 and %v",
				phrase.Millis(engine.MaxDelay.Milliseconds()))
		}
		out.Delay = time.Duration(ms) * time.Millisecond
	}
	if m.attributes != nil {
		if out.Attributes, err = decodeTyped(m.attributes); err != nil {
			return err
		}
	}
	if m.headers != nil {
		out.Headers, err = decodeHeaders(m.headers)
	}
	return err
}

var errAttributeSyntax = badRequest(
	"attributes must be an array of objects whose name, type and value are strings of UTF-8")

// decodeTyped decodes the JSON array of a message's attributes.
func decodeTyped(raw []byte) (attributes []engine.Attribute, err error) {
	p := batchParser{b: raw}
	err = p.array(engine.MaxAttributes, func() error {
		a, err := p.attribute()
		attributes = append(attributes, a)
		return err
	})
	if errors.Is(err, errBatchSyntax) {
		return nil, errAttributeSyntax
	}
	return attributes, err
}

// attribute reads one element of a message's attributes.
func (p *batchParser) attribute() (a engine.Attribute, err error) {
	encoded := false
	err = p.object(func(name []byte) error {
		v, err := p.value()
		if err != nil {
			return err
		}
		text, ok := exactString(v)
		if !ok {
			return errAttributeSyntax
		}
		switch strings.ToLower(string(name)) {
		case "name":
			a.Name = text
		case "type":
			a.Type = text
		case "value":
			a.Value = text
		case "value_encoding":
			encoded, err = isBase64("value", v)
		default:
			err = unknownField(name)
		}
		return err
	})
	if err != nil || !encoded {
		return a, err
	}
	value, err := base64.StdEncoding.DecodeString(a.Value)
	if err != nil {
		return a, badf("the value of attribute %.64q is not valid base64", a.Name)
	}
	a.Value = string(value)
	return a, nil
}

var errHeaderSyntax = badRequest("headers must be an object whose values are strings of UTF-8")

// decodeHeaders decodes a JSON object. As in HTTP, names are case-insensitive.
func decodeHeaders(raw []byte) (headers map[string]string, err error) {
	if raw[0] != '{' {
		return nil, errHeaderSyntax
	}
	p := batchParser{b: raw}
	size := 0 // of the names and values so far
	err = p.object(func(given []byte) error {
		v, err := p.value()
		if err != nil {
			return err
		}
		name := strings.ToLower(string(given))
		value, ok := exactString(v)
		_, repeated := headers[name]
		size += len(name) + len(value)
		switch {
		case !ok:
			return errHeaderSyntax
		case strings.ContainsRune(name, utf8.RuneError): // unquote has replaced invalid UTF-8
			return errHeaderSyntax
		case repeated:
			return badf("header %.64q must not be repeated", name)
		case len(headers) == engine.MaxHeaders:
			return badf("a message may have at most %d headers", engine.MaxHeaders)
		case size > engine.MaxHeaderBytes:
			return fmt.Errorf("%w: headers may have at most %d bytes", engine.ErrTooLarge, engine.MaxHeaderBytes)
		}
		if headers == nil {
			headers = map[string]string{}
		}
		headers[name] = value
		return nil
	})
	return headers, err
}

// exactString decodes a JSON string. Unlike unquote it rejects invalid UTF-8, because replacing it
// could turn two IDs into one.
func exactString(quoted []byte) (string, bool) {
	if quoted[0] != '"' || !utf8.Valid(quoted) {
		return "", false
	}
	if bytes.IndexByte(quoted, '\\') < 0 {
		return string(quoted[1 : len(quoted)-1]), true
	}
	text, err := jsontext.AppendUnquote(make([]byte, 0, len(quoted)), quoted)
	return string(text), err == nil
}

var errMessageTooLarge = broker.Errorf(broker.CodeTooLarge, "message too large")

// decodePayload returns the payload's JSON verbatim, or its decoded bytes if it is base64.
func (m *rawMessage) decodePayload() ([]byte, error) {
	encoded, err := isBase64("payload", m.payloadEncoding)
	if err != nil || !encoded {
		return m.payload, err
	}
	if string(m.payload) == "null" {
		return nil, nil
	}
	return decodeText("payload", m.payload, m.payloadEncoding)
}

// isBase64 parses the raw value of the field what_encoding.
func isBase64(what string, encoding []byte) (bool, error) {
	if encoding == nil {
		return false, nil
	}
	if encoding[0] == '"' {
		switch string(unquoteUpTo(encoding, len("base64"))) {
		case "":
			return false, nil
		case "base64":
			return true, nil
		}
	}
	return false, badf(`%s_encoding must be "base64"`, what)
}

// decodeText unquotes a JSON string and, if encoding says so, decodes it from base64.
func decodeText(what string, quoted, encoding []byte) ([]byte, error) {
	encoded, err := isBase64(what, encoding)
	if err != nil || quoted == nil {
		return nil, err
	}
	if quoted[0] != '"' {
		return nil, badf("%s must be a string", what)
	}
	if !encoded { // only a key
		return unquoteUpTo(quoted, engine.MaxKey), nil
	}
	if !utf8.Valid(quoted) {
		return nil, badf("%s is not valid base64", what)
	}
	text := unquote(quoted)
	// Decoding in place is safe because the output never overtakes the input.
	n, err := base64.StdEncoding.Decode(text, text)
	if err != nil {
		return nil, badf("%s is not valid base64", what)
	}
	return text[:n], nil
}

func decodePartition(raw []byte) (int32, error) {
	if raw == nil {
		return engine.AnyPartition, nil
	}
	n, err := parseJSONInt(raw, 32)
	if err != nil || n < 0 {
		return 0, badf("{partition} must be a non-negative integer")
	}
	return int32(n), nil
}

// parseJSONInt parses a raw value as an integer, without copying a long one into the error.
func parseJSONInt(raw []byte, bits int) (int64, error) {
	const tooLong = 21 // digits; JSON has no leading zeros
	return strconv.ParseInt(string(raw[:min(len(raw), tooLong)]), 10, bits)
}
