package worker

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"narad/client"
)

// headerPrefix begins the name of every field, so that a producer can set no other header but the
// type of its own payload.
const headerPrefix = "X-Narad-"

const userAgent = "narad-work"

// The default limits of web servers, in bytes.
const (
	maxLine = 8190 // gunicorn's limit_request_field_size, with the line's end
	// nginx reads a request's head into large_client_header_buffers, and no line may span two.
	nginxBuffers, nginxBuffer = 4, 8192
	// ampleHead leaves room for the names' prefixes and the other headers within Tomcat's 8 KiB.
	ampleHead = 6 << 10
)

const (
	// maxPart is the length of each part of a long field. Two fit in one of nginx's buffers.
	maxPart = 4000
	// otherLines is room for the lines that net/http and a proxy add.
	otherLines = 512
	// maxContentType is far longer than any media type.
	maxContentType = 1024
)

// headersOf returns the request headers that describe m.
func (e *Endpoint) headersOf(m *client.Message) http.Header {
	h := head{url: e.url, base: http.Header{"Content-Type": {contentTypeOf(m)}, "User-Agent": {userAgent}}}
	maps.Copy(h.base, e.header)
	return h.with(fieldsOf(m, h))
}

// contentTypeOf returns the type that m's producer has named, or else a guess.
func contentTypeOf(m *client.Message) string {
	switch named := strings.TrimSpace(m.Headers["content-type"]); {
	case named != "" && len(named) <= maxContentType && fitsHeader(named):
		return named
	case json.Valid(m.Payload):
		return "application/json"
	}
	return "application/octet-stream"
}

// fitsHeader reports whether every web server passes value on unchanged. That rules out all but
// ASCII: Python and Node read a header as Latin-1, where Go and PHP read it as UTF-8.
func fitsHeader(value string) bool {
	return !strings.ContainsFunc(value, isUnprintable) && strings.Trim(value, " ") == value
}

// head is the carrier for a URL: the head of one request.
type head struct {
	url  string
	base http.Header
}

// with returns the request's headers, including the fields.
func (h head) with(fields []field) http.Header {
	header := h.base.Clone()
	for _, f := range fields {
		header.Set(headerPrefix+f.name, f.value)
	}
	return header
}

func lineSize(name, value string) int { return len(name) + len(": \r\n") + len(value) }

func (head) keeps(value string) bool { return fitsHeader(value) }
func (head) ampleBytes() int         { return ampleHead }

func (head) allows(f field) bool {
	return httpguts.ValidHeaderFieldName(f.name) && lineSize(headerPrefix+f.name, f.value) <= maxLine
}

// nginx drops a header with any other character, and gunicorn one with an underscore.
func (head) delivers(name string) bool { return isPlain(name, "-") }

// WSGI, Rack and PHP get headers in the form of variables.
func (head) fold(name string) string { return variableName(name) }

// split cuts JSON into the fields NAME, NAME-2, NAME-3 and so on.
func (head) split(f field) (parts []field) {
	for part := range slices.Chunk([]byte(f.value), maxPart) {
		name, text := f.name, string(part)
		if len(parts) > 0 {
			name = fmt.Sprint(name, "-", len(parts)+1)
		}
		// HTTP trims a value. The JSON has spaces only within strings, where they can be escaped.
		if rest, ok := strings.CutPrefix(text, " "); ok {
			text = `\u0020` + rest
		}
		if rest, ok := strings.CutSuffix(text, " "); ok {
			text = rest + `\u0020`
		}
		parts = append(parts, field{name, text})
	}
	return parts
}

// hasRoom fills nginx's buffers in the order in which net/http writes the lines.
func (h head) hasRoom(fields []field) bool {
	header := h.with(fields)
	buffers, used := 1, len(h.url)+otherLines
	for _, name := range slices.Sorted(maps.Keys(header)) {
		for _, value := range header[name] {
			size := lineSize(name, value)
			if used+size > nginxBuffer {
				buffers, used = buffers+1, 0
			}
			used += size
		}
	}
	return buffers < nginxBuffers || buffers == nginxBuffers && used+otherLines <= nginxBuffer
}
