package remote

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"sync"
	"unicode/utf8"

	"github.com/klauspost/compress/zstd"

	"narad/segment"
)

func topicPath(topic string) string { return "/v1/topics/" + topic }
func batchPath(topic string) string { return topicPath(topic) + "/produce/batch" }

// encode returns a batch produce body holding the first n records. It is at most limit bytes long,
// unless the first record alone is larger.
func encode(records []segment.Record, limit int) (body []byte, n int) {
	const end = "]}"
	body = []byte(`{"messages":[`)
	for ; n < len(records); n++ {
		longer := body
		if n > 0 {
			longer = append(longer, ',')
		}
		longer = appendMessage(longer, &records[n])
		if n > 0 && len(longer)+len(end) > limit {
			break
		}
		body = longer
	}
	return append(body, end...), n
}

// appendMessage appends a record as one JSON message of a batch produce.
func appendMessage(b []byte, r *segment.Record) []byte {
	b = append(b, '{')
	if len(r.Key) > 0 {
		b = append(b, `"key_encoding":"base64","key":"`...)
		b = base64.StdEncoding.AppendEncode(b, r.Key)
		b = append(b, `",`...)
	}
	if len(r.Fields) > 0 {
		b = appendAttributes(b, r.Fields.Attributes())
	}
	if travelsAsJSON(r.Payload) {
		b = append(b, `"payload":`...)
		b = append(b, r.Payload...)
		return append(b, '}')
	}
	b = append(b, `"payload_encoding":"base64","payload":"`...)
	b = base64.StdEncoding.AppendEncode(b, r.Payload)
	return append(b, `"}`...)
}

// appendAttributes appends the attributes that a client can set, each followed by a comma.
func appendAttributes(b []byte, a segment.Attributes) []byte {
	type attribute struct {
		Name     string `json:"name"`
		Type     string `json:"type"`
		Value    []byte `json:"value"` // in base64 even if it is text, which escapes can make longer
		Encoding string `json:"value_encoding"`
	}
	var typed []attribute
	for _, t := range a.Typed {
		typed = append(typed, attribute{t.Name, t.Type, []byte(t.Value), "base64"})
	}
	object := must(json.Marshal(struct {
		ID      string            `json:"id"`
		Headers map[string]string `json:"headers,omitempty"`
		Typed   []attribute       `json:"attributes,omitempty"`
		DelayMs int64             `json:"delay_ms,omitempty"`
	}{a.ID, a.Headers, typed, a.DelayMs}))
	b = append(b, object[1:len(object)-1]...) // without the braces
	return append(b, ',')
}

// travelsAsJSON reports whether a payload survives byte for byte without base64. Servers strip
// whitespace around a JSON value and limit its depth.
func travelsAsJSON(p []byte) bool {
	const maxBrackets = 200
	looksLikeObject := len(p) > 1 && p[0] == '{' && p[len(p)-1] == '}'
	if !looksLikeObject || !utf8.Valid(p) || !json.Valid(p) {
		return false
	}
	// The number of brackets is a cheap upper bound on the depth.
	return bytes.Count(p, []byte("{"))+bytes.Count(p, []byte("[")) <= maxBrackets
}

// Each caller gets its own encoder, which starts no goroutines and never blocks.
var encoders = sync.Pool{New: func() any {
	return must(zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1),
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<20)))
}}

func compress(body []byte) []byte {
	e := encoders.Get().(*zstd.Encoder)
	defer encoders.Put(e)
	return e.EncodeAll(body, nil)
}

// compressIfSmaller compresses a body if that saves at least 10%.
func compressIfSmaller(body []byte) (_ []byte, packed bool) {
	if small := compress(body); len(small) <= len(body)*9/10 {
		return small, true
	}
	return body, false
}
