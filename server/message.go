package server

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"unicode/utf8"

	"narad/engine"
	"narad/internal/frames"
)

// A message is encoded as one JSON object:
//
//	topic, partition, offset
//	key               omitted if there is no key
//	key_encoding      "base64" if the key is not UTF-8
//	payload           verbatim if it is valid JSON that does not nest too deeply, a JSON string
//	                  if it is other UTF-8, base64 otherwise; null if empty
//	payload_encoding  "base64" if the payload is not UTF-8
//	timestamp         when it was committed to the partition, in Unix seconds
//	id, sent_at_ms    only in a tracked topic, like the next three
//	headers           omitted if there are none
//	delivery_count    omitted in a replay
//	dead_letter       topic, reason, failures and any error; only in a dead letter
//	receipt_handle    partition:offset:nonce; omitted in a replay
//
// A stored JSON string is indistinguishable from stored text, so a client that needs the exact
// bytes asks for frames instead; see package frames.

// appendMessage appends a delivery to dst as a JSON object.
func appendMessage(dst []byte, d *engine.Delivery) []byte {
	return appendAfterPayload(appendPayload(appendBeforePayload(dst, d), d.Payload), d)
}

// appendFrame appends a delivery to dst as a frame.
func appendFrame(dst []byte, d *engine.Delivery) []byte {
	fields := func(b []byte) []byte { return appendAfterPayload(appendBeforePayload(b, d), d) }
	return frames.Append(dst, fields, d.Payload)
}

func appendBeforePayload(dst []byte, d *engine.Delivery) []byte {
	dst = append(dst, `{"topic":`...)
	dst = appendString(dst, d.Topic)
	dst = append(dst, `,"partition":`...)
	dst = strconv.AppendInt(dst, int64(d.Partition), 10)
	dst = append(dst, `,"offset":`...)
	dst = strconv.AppendInt(dst, d.Offset, 10)
	return appendKey(dst, d.Key)
}

func appendAfterPayload(dst []byte, d *engine.Delivery) []byte {
	dst = append(dst, `,"timestamp":`...)
	dst = strconv.AppendInt(dst, d.Timestamp.UnixMilli()/1000, 10)
	dst = appendAttributes(dst, d)
	if d.Handle.Nonce == 0 { // a replay has no lease
		return append(dst, '}')
	}
	dst = append(dst, `,"receipt_handle":"`...)
	dst = d.Handle.Append(dst)
	return append(dst, `"}`...)
}

// messageRoom estimates a message's encoded size. The constants cover field names and numbers, and
// the factors cover base64 and some escaping. Heavy escaping can exceed the estimate.
func messageRoom(d *engine.Delivery) int64 {
	room := 256 + len(d.Topic) + 2*len(d.Key) + len(d.Payload) + len(d.Payload)/2
	if d.ID != "" {
		headers := d.Size() - len(d.Key) - len(d.Payload)
		room += 384 + 2*len(d.ID) + 2*headers + 6*len(d.Headers) + 64*len(d.Attributes)
	}
	if d.DeadLetter != nil {
		room += 16 + 2*len(d.DeadLetter.Error)
	}
	return int64(room)
}

// appendAttributes appends the fields that a message has in a tracked topic.
func appendAttributes(dst []byte, d *engine.Delivery) []byte {
	if d.ID != "" {
		dst = appendString(append(dst, `,"id":`...), d.ID)
	}
	if len(d.Headers) > 0 {
		dst = appendHeaders(dst, d.Headers)
	}
	if len(d.Attributes) > 0 {
		dst = appendTyped(dst, d.Attributes)
	}
	if !d.SentAt.IsZero() {
		dst = strconv.AppendInt(append(dst, `,"sent_at_ms":`...), d.SentAt.UnixMilli(), 10)
	}
	if d.DeliveryCount > 0 {
		dst = strconv.AppendInt(append(dst, `,"delivery_count":`...), int64(d.DeliveryCount), 10)
	}
	if d.Isolated {
		dst = append(dst, `,"isolated":true`...)
	}
	if d.DeadLetter != nil {
		dst = appendDeadLetter(dst, d.DeadLetter)
	}
	return dst
}

// appendHeaders appends the headers field, sorted by name.
func appendHeaders(dst []byte, headers map[string]string) []byte {
	dst = append(dst, `,"headers":{`...)
	for i, name := range slices.Sorted(maps.Keys(headers)) {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = appendString(dst, name)
		dst = append(dst, ':')
		dst = appendString(dst, headers[name])
	}
	return append(dst, '}')
}

// appendTyped appends the attributes field.
func appendTyped(dst []byte, attributes []engine.Attribute) []byte {
	dst = append(dst, `,"attributes":[`...)
	for i, a := range attributes {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = appendString(append(dst, `{"name":`...), a.Name)
		dst = appendString(append(dst, `,"type":`...), a.Type)
		dst = append(dst, `,"value":`...)
		if a.Binary() {
			dst = appendBase64(dst, []byte(a.Value))
			dst = append(dst, `,"value_encoding":"base64"`...)
		} else {
			dst = appendString(dst, a.Value)
		}
		dst = append(dst, '}')
	}
	return append(dst, ']')
}

func appendDeadLetter(dst []byte, l *engine.DeadLetter) []byte {
	dst = append(dst, `,"dead_letter":{`...)
	if l.Topic != "" { // otherwise it is hidden
		dst = append(appendString(append(dst, `"topic":`...), l.Topic), ',')
	}
	dst = appendString(append(dst, `"reason":`...), l.Reason.String())
	dst = strconv.AppendInt(append(dst, `,"failures":`...), int64(l.Failures), 10)
	if l.Error != "" {
		dst = appendString(append(dst, `,"error":`...), l.Error)
	}
	return append(dst, '}')
}

func appendKey(dst, key []byte) []byte {
	switch {
	case len(key) == 0:
		return dst
	case utf8.Valid(key):
		return appendString(append(dst, `,"key":`...), string(key))
	default:
		dst = appendBase64(append(dst, `,"key":`...), key)
		return append(dst, `,"key_encoding":"base64"`...)
	}
}

func appendPayload(dst, payload []byte) []byte {
	dst = append(dst, `,"payload":`...)
	switch {
	case len(payload) == 0:
		return append(dst, "null"...)
	case !utf8.Valid(payload): // isJSON accepts invalid UTF-8
		dst = appendBase64(dst, payload)
		return append(dst, `,"payload_encoding":"base64"`...)
	case isJSON(payload, maxSpliceDepth):
		return append(dst, payload...)
	default:
		return appendString(dst, string(payload))
	}
}

// appendString appends s, quoted as encoding/json would. s must be valid UTF-8.
func appendString(dst []byte, s string) []byte {
	for i := range len(s) {
		if !plain[s[i]] {
			quoted, err := json.Marshal(s)
			if err != nil {
				panic(err) // a string can always be encoded
			}
			return append(dst, quoted...)
		}
	}
	dst = append(dst, '"')
	dst = append(dst, s...)
	return append(dst, '"')
}

// plain marks the bytes that encoding/json never escapes.
var plain = func() (t [256]bool) {
	for c := 0x20; c < 0x7f; c++ {
		t[c] = c != '"' && c != '\\' && c != '<' && c != '>' && c != '&'
	}
	return t
}()

func appendBase64(dst, b []byte) []byte {
	dst = append(dst, '"')
	dst = base64.StdEncoding.AppendEncode(dst, b)
	return append(dst, '"')
}
