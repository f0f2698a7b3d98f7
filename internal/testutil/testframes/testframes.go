// Package testframes lets the scripted servers of tests write their messages as JSON, although
// clients ask for frames.
//
// This package is not a stable API.
package testframes

import (
	"encoding/json"
	"net/http"

	"narad/internal/frames"
)

// Convert returns body as frames, and sets the Content-Type in response, if the request accepts
// frames and body is a message or {"messages": [...]}. It returns any other body as it is. A
// payload that is a JSON string becomes its text.
func Convert(request, response http.Header, body string) string {
	var parsed struct {
		Messages []json.RawMessage
		Topic    string
		Handle   string `json:"receipt_handle"`
	}
	if !frames.Named(request.Get("Accept")) || json.Unmarshal([]byte(body), &parsed) != nil {
		return body
	}
	if parsed.Topic != "" || parsed.Handle != "" {
		parsed.Messages = []json.RawMessage{[]byte(body)}
	}
	if parsed.Messages == nil {
		return body
	}

	var framed []byte
	for _, fields := range parsed.Messages {
		var raw struct{ Payload json.RawMessage }
		var text struct{ Payload string }
		if json.Unmarshal(fields, &raw) == nil && json.Unmarshal(fields, &text) == nil {
			raw.Payload = []byte(text.Payload)
		}
		framed = frames.Append(framed, func(b []byte) []byte { return append(b, fields...) }, raw.Payload)
	}
	response.Set("Content-Type", frames.ContentType)
	return string(framed)
}
