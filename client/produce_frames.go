package client

import (
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"narad/internal/frames"
)

// This file encodes outgoing messages as the frames of a batch.

// encodeBatch returns the frames of a batch.
func encodeBatch(messages []Outgoing) []byte {
	size := 0
	for i := range messages {
		size += messages[i].size()
	}
	body := make([]byte, 0, size)
	for i := range messages {
		body = appendFrame(body, &messages[i])
	}
	return body
}

// size estimates the size of m's frame.
func (m *Outgoing) size() int {
	const names = len(`{"key":"","key_encoding":"base64","partition":1234567,` +
		`"id":"","delay_ms":31536000000,"headers":{}}`)
	size := frames.Overhead + names + len(m.Payload) + 2*len(m.Key) + len(m.ID)
	for name, value := range m.Headers {
		size += len(`"":"",`) + len(name) + len(value)
	}
	for _, a := range m.Attributes {
		size += len(`{"name":"","type":"","value":"","value_encoding":"base64"},`) +
			len(a.Name) + len(a.Type) + base64.StdEncoding.EncodedLen(len(a.Value))
	}
	return size
}

// appendFrame appends one message of a batch.
func appendFrame(dst []byte, m *Outgoing) []byte {
	return frames.Append(dst, m.appendFields, m.Payload)
}

// appendFields appends all but the payload as a JSON object, or nothing if that would be empty.
func (m *Outgoing) appendFields(dst []byte) []byte {
	begin := len(dst) // each field begins with a comma
	if len(m.Key) > 0 {
		dst = appendKey(dst, m.Key)
	}
	if m.Partition != nil {
		dst = append(dst, `,"partition":`...)
		dst = strconv.AppendInt(dst, int64(*m.Partition), 10)
	}
	if m.ID != "" {
		dst = append(dst, `,"id":`...)
		dst = appendQuoted(dst, m.ID)
	}
	if m.Delay != 0 {
		dst = append(dst, `,"delay_ms":`...)
		dst = strconv.AppendInt(dst, delayMs(m.Delay), 10)
	}
	if len(m.Headers) > 0 {
		dst = appendHeaders(dst, m.Headers)
	}
	if len(m.Attributes) > 0 {
		dst = appendAttributes(dst, m.Attributes)
	}
	if len(dst) == begin {
		return dst
	}
	dst[begin] = '{'
	return append(dst, '}')
}

// appendKey appends the key field, as text if possible and otherwise in base64.
func appendKey(dst, key []byte) []byte {
	dst = append(dst, `,"key":`...)
	if utf8.Valid(key) {
		return appendQuoted(dst, string(key))
	}
	dst = base64.StdEncoding.AppendEncode(append(dst, '"'), key)
	return append(dst, `","key_encoding":"base64"`...)
}

// appendHeaders appends the headers field, sorted by name.
func appendHeaders(dst []byte, headers map[string]string) []byte {
	dst = append(dst, `,"headers":{`...)
	for i, name := range slices.Sorted(maps.Keys(headers)) {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = appendQuoted(dst, name)
		dst = append(dst, ':')
		dst = appendQuoted(dst, headers[name])
	}
	return append(dst, '}')
}

// appendAttributes appends the attributes field. Even text goes in base64, which is never more than
// a third longer, whereas escapes can make it six times as long.
func appendAttributes(dst []byte, attributes []Attribute) []byte {
	dst = append(dst, `,"attributes":[`...)
	for i, a := range attributes {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = appendQuoted(append(dst, `{"name":`...), a.Name)
		dst = appendQuoted(append(dst, `,"type":`...), a.Type)
		dst = base64.StdEncoding.AppendEncode(append(dst, `,"value":"`...), a.Value)
		dst = append(dst, `","value_encoding":"base64"}`...)
	}
	return append(dst, ']')
}

// delayMs converts a delay to milliseconds, rounding away from zero. A message is then never
// delivered early, and a slightly negative delay does not become a valid one of 0.
func delayMs(d time.Duration) int64 {
	ms := d.Milliseconds()
	switch rest := d % time.Millisecond; {
	case rest > 0:
		ms++
	case rest < 0:
		ms--
	}
	return ms
}

// appendQuoted appends s as a JSON string. Unlike encoding/json it does not replace invalid UTF-8,
// which the server must see to reject.
func appendQuoted(dst []byte, s string) []byte {
	dst = append(dst, '"')
	for _, c := range []byte(s) {
		switch {
		case c == '"' || c == '\\':
			dst = append(dst, '\\', c)
		case c < ' ':
			dst = fmt.Appendf(dst, `\u%04x`, c)
		default:
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}
