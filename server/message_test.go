package server

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/engine"
	"narad/inflight"
)

// Payloads and keys are encoded as docs/reference/http.md describes.
func TestMessageForm(t *testing.T) {
	const head, tail = `{"topic":"t","partition":7,"offset":41`, `,"timestamp":1700000000,"receipt_handle":"7:41:99"}`
	for _, c := range []struct{ key, payload, want string }{
		{"", `{"b": 1,  "a":[ ]}`, `,"payload":{"b": 1,  "a":[ ]}`},
		{"", " 1.50 ", `,"payload": 1.50 `},
		{"", `"quoted"`, `,"payload":"quoted"`},
		{"", "null", `,"payload":null`},
		{"", "", `,"payload":null`},
		{"", "text", `,"payload":"text"`},
		{"", "{", `,"payload":"{"`},
		{"", "<&>\u2028\x01", `,"payload":"\u003c\u0026\u003e\u2028\u0001"`},
		{"", "{} {}", `,"payload":"{} {}"`},
		{"", "\xff\xfe", `,"payload":"//4=","payload_encoding":"base64"`},
		// Syntactically valid JSON, but not UTF-8.
		{"", "\"\xff\"", `,"payload":"Iv8i","payload_encoding":"base64"`},
		{"k", "1", `,"key":"k","payload":1`},
		{"<\x00\u2029", "1", `,"key":"\u003c\u0000\u2029","payload":1`},
		{"\xc3\x28", "1", `,"key":"wyg=","key_encoding":"base64","payload":1`},
		{`"`, "1", `,"key":"\"","payload":1`},
	} {
		d := &engine.Delivery{
			Topic: "t", Partition: 7, Offset: 41, Key: []byte(c.key), Payload: []byte(c.payload), Timestamp: time.UnixMilli(1700000000999),
			Handle: inflight.Handle{Partition: 7, Offset: 41, Nonce: 99},
		}
		require.Equal(t, head+c.want+tail, string(appendMessage(nil, d)))
	}
}

// A payload at encoding/json's depth limit is valid alone but not inside a response. It is sent as
// a string, so that the client can decode the response and ack it.
func TestDeepPayload(t *testing.T) {
	for deep, spliced := range map[int]bool{maxSpliceDepth: true, maxSpliceDepth + 1: false, maxDepth: false, maxDepth + 1: false} {
		payload := strings.Repeat("[", deep) + strings.Repeat("]", deep)
		a := batchEncoder{new(exchange)}
		a.Begin()
		require.True(t, a.Append(&engine.Delivery{Topic: "t", Payload: []byte(payload), Handle: inflight.Handle{Nonce: 1}}))
		var batch struct {
			Messages []struct{ Payload json.RawMessage }
		}
		require.NoError(t, json.Unmarshal(append(a.x.response, "]}"...), &batch), "%d", deep)
		if spliced {
			require.Equal(t, payload, string(batch.Messages[0].Payload))
		} else {
			require.Equal(t, `"`+payload+`"`, string(batch.Messages[0].Payload))
		}
	}
}

// The error for a malformed body uses the request's field names, not Go type names.
func TestDecodeProblem(t *testing.T) {
	for body, want := range map[string]string{
		"": "body is empty", `{"name":`: "line 1, column 8: invalid JSON: unexpected end of JSON input", "[]": "expected a JSON object, got array",
		`{"name":5}`: "name: unexpected number", `{"partitions":3.5}`: "partitions: unexpected number 3.5",
		"{\n\"name\":\"\xe9\"}": "line 2, column 9: the text is not UTF-8; save it as UTF-8",
		"\ufeff" + `{"x":1}`:    `unknown field "x"`, `{"partitions":99999999999999999999}`: "partitions: unexpected number 99999999999999999999",
	} {
		_, _, err := decodeWithSettings[createRequest]([]byte(body))
		require.EqualError(t, err, "invalid request body: "+want)
	}
}

// DEL-17, at this layer: whatever the bytes, the object is valid JSON in UTF-8 from which key and
// payload are recovered exactly.
func TestMessageRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		bytesOrText := rapid.OneOf(
			rapid.SliceOf(rapid.Byte()),
			rapid.Map(rapid.String(), func(s string) []byte { return []byte(s) }),
			rapid.Map(rapid.SampledFrom([]string{`{"a":1}`, `[1, 2]`, "true", ` {"x":"\ud800"} `, `"s"`}), func(s string) []byte { return []byte(s) }),
		)
		key, payload := bytesOrText.Draw(t, "key"), bytesOrText.Draw(t, "payload")
		wire := appendMessage(nil, &engine.Delivery{Topic: "t", Key: key, Payload: payload, Handle: inflight.Handle{Nonce: 1}})
		require.True(t, utf8.Valid(wire))
		m := parseMessage(t, string(wire))
		require.Equal(t, string(key), decoded(t, m.Key, m.KeyEncoding))
		switch {
		case len(payload) == 0:
			require.Equal(t, "null", string(m.Payload))
		case utf8.Valid(payload) && json.Valid(payload):
			require.Contains(t, string(wire), `"payload":`+string(payload)+`,"timestamp"`)
		default:
			var text string
			require.NoError(t, json.Unmarshal(m.Payload, &text))
			require.Equal(t, string(payload), decoded(t, &text, m.PayloadEncoding))
		}
	})
}

func decoded(t require.TestingT, text *string, encoding string) string {
	if text == nil {
		return ""
	}
	if encoding == "" {
		return *text
	}
	require.Equal(t, "base64", encoding)
	b, err := base64.StdEncoding.DecodeString(*text)
	require.NoError(t, err)
	return string(b)
}

func TestBatchBodyMayBeASavedFile(t *testing.T) {
	messages, err := parseBatch([]byte("\ufeff{\"messages\":\r\n[{\"payload\":1}]}\r\n"), nil)
	require.NoError(t, err)
	require.Len(t, messages, 1)
	_, err = parseBatch([]byte(`{"messages":[{"payload":'a'}]}`), nil)
	require.ErrorContains(t, err, "at byte 25")
}
