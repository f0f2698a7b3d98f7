package server

import (
	"bytes"
	"encoding/base64"
	"net/http"
	"strconv"

	"narad/engine"
)

// The body of a batch is
//
//	{"messages":[
//	  {"key":"…","key_encoding":"base64","payload":any,"payload_encoding":"base64","partition":0},
//	  …]}
//
// with at most engine.MaxProduceBatch messages. Like encoding/json, the parser ignores the case of
// names, and the last of several equal fields counts.
//
// The parser reads one element after the other and stops at the first error. Its result is a list
// of at most that many messages, and their bytes are the ones of the body. So a small body cannot
// cost much memory.

// parseBatch appends the messages of a body to dst. Their keys and payloads share the memory of the
// body, and parseBatch may change it.
func parseBatch(body []byte, dst []engine.Message) ([]engine.Message, error) {
	p := batchParser{b: body, messages: dst}
	if err := p.parse(); err != nil {
		return dst, err
	}
	if len(p.messages) == 0 {
		return dst, badf("messages is missing or empty, allowed are 1 to %d", engine.MaxProduceBatch)
	}
	return p.messages, nil
}

var errBatchSyntax = badRequest(`the request body is not {"messages":[…]} in JSON`)

type batchParser struct {
	b        []byte
	i        int
	messages []engine.Message
}

func (p *batchParser) parse() error {
	p.space()
	err := p.object(func(name []byte) error {
		if !bytes.EqualFold(name, []byte("messages")) {
			return unknownField(name)
		}
		p.messages = p.messages[:0]
		return p.array(engine.MaxProduceBatch, p.message)
	})
	if err != nil {
		return err
	}
	return p.end()
}

// end refuses anything behind the value.
func (p *batchParser) end() error {
	if p.space(); p.i != len(p.b) {
		return badf("the request body goes on after its JSON value")
	}
	return nil
}

func unknownField(name []byte) error {
	return badf("unknown field %.64q", name)
}

func (p *batchParser) space()         { p.i = skipSpace(p.b, p.i) }
func (p *batchParser) at(c byte) bool { return p.i < len(p.b) && p.b[p.i] == c }

func (p *batchParser) take(literal string) bool {
	end := scanLiteral(p.b, p.i, literal)
	if end < 0 {
		return false
	}
	p.i = end
	return true
}

// object reads an object. It calls field with each name, and field reads the value.
func (p *batchParser) object(field func(name []byte) error) error {
	if !p.at('{') {
		return errBatchSyntax
	}
	p.i++
	if p.space(); p.at('}') {
		p.i++
		return nil
	}
	for {
		if !p.at('"') {
			return errBatchSyntax
		}
		name, err := p.value()
		if err != nil {
			return err
		}
		if p.space(); !p.at(':') {
			return errBatchSyntax
		}
		p.i++
		p.space()
		if err := field(unquote(name)); err != nil {
			return err
		}
		if more, err := p.next('}'); !more {
			return err
		}
	}
}

// next reads the bytes behind an element. It reports whether another element follows.
func (p *batchParser) next(end byte) (more bool, err error) {
	i, more := scanNext(p.b, p.i, end)
	if i < 0 {
		return false, errBatchSyntax
	}
	p.i = i
	return more, nil
}

// value reads any value and returns its bytes unchanged.
func (p *batchParser) value() ([]byte, error) {
	end := scanValue(p.b, p.i, 0)
	if end < 0 {
		return nil, errBatchSyntax
	}
	v := p.b[p.i:end:end]
	p.i = end
	return v, nil
}

// array reads null, or an array of at most most elements. It calls element at each one.
func (p *batchParser) array(most int, element func() error) error {
	if p.at('n') && p.take("null") {
		return nil
	}
	if !p.at('[') {
		return errBatchSyntax
	}
	p.i++
	if p.space(); p.at(']') {
		p.i++
		return nil
	}
	for n := 0; ; n++ {
		if n == most {
			return badf("more than %d elements", most)
		}
		if err := element(); err != nil {
			return err
		}
		if more, err := p.next(']'); !more {
			return err
		}
	}
}

// rawMessage has the fields of a message as they were written. An absent field is nil, and so is
// null.
type rawMessage struct {
	key, keyEncoding, payload, payloadEncoding, partition []byte
}

// message reads one message and appends it.
func (p *batchParser) message() error {
	var raw rawMessage
	if !p.at('n') || !p.take("null") {
		if err := p.fields(&raw); err != nil {
			return err
		}
	}
	m, err := raw.decode(len(p.messages))
	if err != nil {
		return err
	}
	p.messages = append(p.messages, m)
	return nil
}

func (p *batchParser) fields(raw *rawMessage) error {
	return p.object(func(name []byte) error {
		field := raw.field(name)
		if field == nil {
			return unknownField(name)
		}
		v, err := p.value()
		if err != nil {
			return err
		}
		if string(v) != "null" || field == &raw.payload {
			*field = v
		}
		return nil
	})
}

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
	}
	for _, known := range []string{"payload", "key", "partition", "payload_encoding", "key_encoding"} {
		if bytes.EqualFold(name, []byte(known)) {
			return m.field([]byte(known))
		}
	}
	return nil
}

// decode makes the first pass over a message, with the checks that do not need the topic.
func (m *rawMessage) decode(index int) (engine.Message, error) {
	var out engine.Message
	var err error
	if out.Key, err = decodeText("key", m.key, m.keyEncoding); err != nil {
		return out, atMessage(index, err)
	}
	out.Payload, err = m.decodePayload()
	if err == nil {
		var partition int32
		partition, err = decodePartition(m.partition)
		out.Partition = engine.Pin(partition)
	}
	switch {
	case err != nil:
	case len(out.Payload) == 0:
		err = badf("the payload is empty")
	case len(out.Payload) > engine.MaxPayload || len(out.Key) > engine.MaxKey:
		err = errMessageTooLarge
	}
	if err != nil {
		return out, atMessage(index, err)
	}
	return out, nil
}

var errMessageTooLarge = &Error{Status: http.StatusRequestEntityTooLarge, Text: "message too large"}

// decodePayload returns the payload: the bytes of a JSON value unchanged, or the decoded bytes of a
// base64 string.
func (m *rawMessage) decodePayload() ([]byte, error) {
	kind, err := encodingOf("payload", m.payloadEncoding)
	if err != nil || kind == "" {
		return m.payload, err
	}
	if string(m.payload) == "null" {
		return nil, nil
	}
	return decodeText("payload", m.payload, m.payloadEncoding)
}

// encodingOf returns the value of key_encoding or payload_encoding.
func encodingOf(what string, encoding []byte) (string, error) {
	if encoding == nil {
		return "", nil
	}
	if encoding[0] == '"' {
		switch text := unquote(encoding); string(text) {
		case "":
			return "", nil
		case "base64":
			return "base64", nil
		}
	}
	return "", badf(`%s_encoding is not "base64"`, what)
}

// decodeText returns the bytes that a JSON string stands for.
func decodeText(what string, quoted, encoding []byte) ([]byte, error) {
	kind, err := encodingOf(what, encoding)
	if err != nil || quoted == nil {
		return nil, err
	}
	if quoted[0] != '"' {
		return nil, badf("%s is not a string", what)
	}
	text := unquote(quoted)
	if kind == "" {
		return text, nil
	}
	// decoding in place is safe: the output is never ahead of the input
	n, err := base64.StdEncoding.Decode(text, text)
	if err != nil {
		return nil, badf("%s is not base64", what)
	}
	return text[:n], nil
}

func decodePartition(raw []byte) (int32, error) {
	if raw == nil {
		return engine.AnyPartition, nil
	}
	n, err := strconv.ParseInt(string(raw), 10, 32)
	if err != nil || n < 0 {
		return 0, badf("partition is not a number from 0 on")
	}
	return int32(n), nil
}
