package plainhttp

import (
	"bytes"
	"net/http"
	"net/textproto"
	"strconv"
	"strings"
)

// A request is plain if it has this form, and isPlain accepts its method and path:
//
//	POST /v1/topics/orders/produce?partition=0 HTTP/1.1
//	Host: narad.example:7942
//	Content-Length: 12
//
// The other conditions are:
//
//   - The method is GET without a body, or POST.
//   - The whole head arrived in one piece and is within the size limits below.
//   - The path has no escapes.
//   - The headers are printable ASCII, include exactly one Host and at most one Content-Length, and
//     request no protocol features such as chunking or upgrades.

// headCache caches parsed request heads. A connection's heads tend to repeat, so most requests need
// only a comparison.
type headCache struct {
	line                string // the last plain request line
	method, path, query string // parts of line

	known [4]headerBlock
	next  int // index of the block to replace next
}

// Limits on cached heads, which idle connections retain.
const (
	maxHeaderLines = 32
	maxHeaderBytes = 2 << 10
)

// headerBlock is a parsed block of header lines.
type headerBlock struct {
	// The text around the Content-Length digits. Without a length, before holds the whole block.
	before, after string
	sized         bool        // it has a Content-Length
	header        http.Header // as net/http would parse it, minus Content-Length
	host          string
}

// lengthDigits is the maximum number of Content-Length digits. More would exceed every body limit.
const lengthDigits = 8

// parse fills c.request from the buffer. It returns false if the buffer does not begin with a plain
// request.
func (c *conn) parse() bool {
	b := c.buf[c.at:]
	end := bytes.Index(b, []byte("\r\n\r\n"))
	if end < 0 || end > c.server.web.MaxHeaderBytes {
		return false
	}
	eol := bytes.IndexByte(b, '\r')
	if eol == end || b[eol+1] != '\n' {
		return false // there are no headers, or the request line has a bare CR
	}

	p := &c.heads
	if !p.parseLine(b[:eol], c.server.isPlain) {
		return false
	}
	block := b[eol+2 : end+2] // the header lines, each with its CRLF
	h, length := p.find(block)
	if h == nil {
		h, length = p.learn(block)
	}
	if h == nil {
		return false
	}
	if p.method == http.MethodGet && h.sized {
		return false
	}

	// The request is plain. Until here nothing was consumed, so that net/http could have it.
	c.at += end + len("\r\n\r\n")
	c.url.Path = p.path
	c.url.RawQuery = p.query
	r := &c.request
	*r = c.base
	r.Method = p.method
	r.RequestURI = p.line[len(p.method)+1 : len(p.line)-len(lineEnd)]
	r.Host = h.host
	r.Header = h.header // shared with later requests
	r.ContentLength = length
	r.Body = http.NoBody
	if length > 0 {
		r.Body = &c.body
	}
	c.body.left = length
	c.response.reset()
	return true
}

const lineEnd = " HTTP/1.1"

// parseLine reports whether a request line is plain, and if so leaves its parts in p.
func (p *headCache) parseLine(b []byte, isPlain func(method, path string) bool) bool {
	if len(b) > 0 && string(b) == p.line {
		return true
	}

	line := string(b)
	method, rest, _ := strings.Cut(line, " ")
	target, ok := strings.CutSuffix(rest, lineEnd)
	if !ok {
		return false
	}
	path, query, _ := strings.Cut(target, "?")
	plainMethod := method == http.MethodGet || method == http.MethodPost
	if !plainMethod || !strings.HasPrefix(path, "/") {
		return false
	}
	if !all(path, pathByte) || !all(query, queryByte) || !isPlain(method, path) {
		return false
	}
	p.line = line
	p.method = method
	p.path = path
	p.query = query
	return true
}

// find looks up a header block in the cache. It returns nil on a miss.
func (p *headCache) find(block []byte) (h *headerBlock, length int64) {
	for i := range p.known {
		h := &p.known[i]
		if h.header == nil {
			break // the remaining blocks are unused too
		}
		if !h.sized {
			if string(block) == h.before {
				return h, 0
			}
			continue
		}

		// Only the digits of the length may differ.
		from, to := len(h.before), len(block)-len(h.after)
		if from >= to || string(block[:from]) != h.before || string(block[to:]) != h.after {
			continue
		}
		if length, ok := lengthOf(block[from:to]); ok {
			return h, length
		}
	}
	return nil, 0
}

// lengthOf parses a Content-Length. Unlike strconv, it accepts no sign.
func lengthOf(digits []byte) (length int64, ok bool) {
	for _, d := range digits {
		if d < '0' || d > '9' {
			return 0, false
		}
	}
	if len(digits) == 0 || len(digits) > lengthDigits {
		return 0, false
	}
	length, err := strconv.ParseInt(string(digits), 10, 64)
	return length, err == nil
}

// learn parses a header block and caches it. It returns nil if the block is not plain.
func (p *headCache) learn(block []byte) (h *headerBlock, length int64) {
	if len(block) > maxHeaderBytes || bytes.Count(block, []byte{'\n'}) > maxHeaderLines {
		return nil, 0
	}

	l := headerBlock{before: string(block), header: http.Header{}}
	for rest := l.before; rest != ""; {
		line, more, ok := strings.Cut(rest, "\r\n")
		name, value, found := strings.Cut(line, ":")
		if !ok || !found || name == "" || !all(name, nameByte) || !all(value, valueByte) {
			return nil, 0
		}

		trimmed := strings.Trim(value, " \t")
		name = textproto.CanonicalMIMEHeaderKey(name)
		switch name {
		case "Host":
			if l.host != "" || trimmed == "" || !all(trimmed, hostByte) {
				return nil, 0
			}
			l.host = trimmed
		case "Content-Length":
			length, ok = lengthOf([]byte(trimmed))
			if !ok || l.sized {
				return nil, 0
			}
			l.sized = true
			// The header name has no digits, so the first match is the value.
			at := len(l.before) - len(rest) + strings.Index(line, trimmed)
			l.before, l.after = l.before[:at], l.before[at+len(trimmed):]
		case "Connection":
			if !strings.EqualFold(trimmed, "keep-alive") {
				return nil, 0
			}
			l.header[name] = append(l.header[name], trimmed)
		case "Transfer-Encoding", "Expect", "Upgrade", "Trailer", "Te", "Keep-Alive",
			"Proxy-Connection", "Http2-Settings", "Pragma":
			return nil, 0 // left to net/http, which may treat them specially
		default:
			l.header[name] = append(l.header[name], trimmed)
		}
		rest = more
	}
	if l.host == "" {
		return nil, 0
	}

	h = &p.known[p.next]
	p.next = (p.next + 1) % len(p.known)
	*h = l
	return h, length
}

// byteSet is a set of bytes.
type byteSet [256]bool

// setOf returns the set of the ASCII letters and digits, plus the bytes in more.
func setOf(more string) (t byteSet) {
	for c := range t {
		digit := c >= '0' && c <= '9'
		letter := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')
		t[c] = digit || letter || strings.IndexByte(more, byte(c)) >= 0
	}
	return t
}

// The bytes that each part of a plain request may contain.
var (
	pathByte  = setOf("-._/")
	queryByte = setOf("-._~%=&:+,")
	nameByte  = setOf("-_")
	hostByte  = setOf("-.:[]")
	valueByte = func() byteSet {
		t := setOf("\t ")
		for c := '!'; c <= '~'; c++ {
			t[c] = true
		}
		return t
	}()
)

// all reports whether every byte of s is in the set.
func all(s string, of byteSet) bool {
	for i := range len(s) {
		if !of[s[i]] {
			return false
		}
	}
	return true
}
