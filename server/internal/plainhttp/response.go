package plainhttp

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"
)

// body is the body of a plain request. Some of it may have been read along with the head.
type body struct {
	conn *conn
	left int64 // bytes that the handler has not read
}

// buffered returns the number of unread body bytes in the connection's buffer.
func (b *body) buffered() int64 { return min(b.left, int64(len(b.conn.buf)-b.conn.at)) }

// missing returns the number of body bytes not yet received.
func (b *body) missing() int64 { return b.left - b.buffered() }

// skip discards the unread bytes, which must all be buffered.
func (b *body) skip() {
	b.conn.at += int(b.left)
	b.left = 0
}

func (b *body) Read(p []byte) (n int, err error) {
	c := b.conn
	switch {
	case b.left == 0:
		return 0, io.EOF
	case b.buffered() > 0:
		n = copy(p, c.buf[c.at:c.at+int(b.buffered())])
		c.at += n
	default:
		c.SetReadDeadline(c.readSince.Add(c.server.web.ReadTimeout))
		n, err = c.Read(p[:min(int64(len(p)), b.left)])
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
	}

	b.left -= int64(n)
	if b.left == 0 {
		b.conn.bodyRead()
	}
	return n, err
}

func (b *body) Close() error { return nil }

// MaxDrainBytes limits how much of an unread body is discarded in order to reuse the connection.
// net/http has the same limit.
const MaxDrainBytes = 256 << 10

// drain reads the rest of the body. It returns false if that is too large or does not arrive.
func (b *body) drain() bool {
	if b.missing() == 0 {
		return true
	}
	if b.left >= MaxDrainBytes {
		return false
	}
	buf := GetBuffer(bufferSize) // no limit accounts for it, so keep it small
	defer PutBuffer(buf)
	for b.left > 0 {
		if n, err := b.Read((*buf)[:cap(*buf)]); n == 0 && err != nil {
			return false
		}
	}
	return true
}

// Response is the ResponseWriter for a plain request. It is sent when the handler returns, or
// immediately by [Response.Send].
type Response struct {
	conn    *conn
	header  http.Header
	status  int
	body    []byte
	kind    string // the body's Content-Type, if Send was given it
	sent    bool
	failed  error     // write error
	closes  bool      // close the connection after this response
	writeBy time.Time // zero: WriteTimeout after the request began
	noStore bool      // send Cache-Control: no-store
}

// maxRetainedResponse limits the size of the response buffer that an idle connection retains.
const maxRetainedResponse = 4 << 10

// reset prepares the Response for the next request on its connection.
func (a *Response) reset() {
	clear(a.header)
	a.body = a.body[:0]
	if cap(a.body) > maxRetainedResponse {
		a.body = nil
	}
	a.status = 0
	a.kind = ""
	a.writeBy = time.Time{}
	a.sent = false
	a.failed = nil
	a.closes = false
	a.noStore = false
}

// Header implements [http.ResponseWriter].
func (a *Response) Header() http.Header {
	if a.header == nil {
		a.header = http.Header{}
	}
	return a.header
}

// WriteHeader implements [http.ResponseWriter].
func (a *Response) WriteHeader(status int) {
	if a.status == 0 && status >= http.StatusOK {
		a.status = status
	}
}

// Write implements [http.ResponseWriter].
func (a *Response) Write(p []byte) (int, error) {
	a.WriteHeader(http.StatusOK)
	switch {
	case !hasBody(a.status):
		return 0, http.ErrBodyNotAllowed
	case a.sent:
		return 0, http.ErrContentLength
	}
	a.body = append(a.body, p...)
	return len(p), nil
}

func hasBody(status int) bool {
	return status != http.StatusNoContent && status != http.StatusNotModified
}

// Send responds with a body of the given type, without retaining it. It writes
// immediately, so that the handler learns of a failure. The exception is a request whose body has
// not fully arrived: Send then buffers the response and returns nil.
func (a *Response) Send(status int, contentType string, body []byte) error {
	a.WriteHeader(status)
	// Drain the request body after the handler has returned and released its memory.
	if a.conn.body.missing() > 0 {
		a.body = append(a.body, body...)
		a.kind = contentType
		return nil
	}
	return a.send(body, contentType)
}

// NoStore disables caching. It is cheaper than setting the header.
func (a *Response) NoStore() { a.noStore = true }

// SetWriteDeadline replaces the response's deadline, for [http.ResponseController].
func (a *Response) SetWriteDeadline(t time.Time) error {
	a.writeBy = t
	return nil
}

// ExtendRead gives the client d more time to send the body.
func (a *Response) ExtendRead(d time.Duration) { a.conn.readSince = a.conn.readSince.Add(d) }

// Detach moves the request off the event loop, which would otherwise serve nobody else until the
// handler returns or the watchdog steps in. Call it before anything that may wait or compute for
// long. Reading the body, writing the response and the request context's Done do so themselves.
func (a *Response) Detach() {
	if c := a.conn; c.runner.Load() != nil {
		c.socket.loop.record((*placement).served)
		c.detach()
	}
}

// AwaitCommit reports that the request is about to wait for what a later commit may bring, like a
// consume that found no message. While there are such requests, commits tend to stay on the loop.
func (a *Response) AwaitCommit() { a.conn.socket.loop.record((*placement).waited) }

// Deferred is a request whose handler has returned without responding; see [Response.Defer].
type Deferred interface {
	// Finish responds, after the request's round has been committed. It runs like a handler, but
	// must detach before it waits, or the rest of the round may wait with it.
	Finish()
}

// Defer postpones the response, so that one call of [Options.Commit] can do the work of all the
// requests in a round. The handler must then return. The request and the Response stay valid until
// d.Finish has returned. Defer does nothing and returns false if the request is not on a loop.
func (a *Response) Defer(d Deferred) bool {
	if r := a.conn.runner.Load(); r == nil || r.isFlusher() {
		return false
	}
	a.conn.deferred = d
	return true
}

// finish sends the response if it has not been sent. After an error the client may have received
// part of it, so the connection must not be reused.
func (a *Response) finish() error {
	if a.sent {
		return a.failed
	}
	a.WriteHeader(http.StatusOK)
	return a.send(a.body, a.kind)
}

// maxCopiedBody is the largest body that is copied after the head to send both in one write.
const maxCopiedBody = 32 << 10

// send decides whether the connection stays open, and writes the response.
func (a *Response) send(body []byte, contentType string) error {
	a.sent = true
	// The handler's Connection header is taken to say close. Drain the request body only if the
	// connection is otherwise reusable.
	a.closes = len(a.header["Connection"]) > 0 || a.conn.server.stopping.Load()
	if !a.closes {
		a.closes = !a.conn.body.drain()
	}
	a.conn.unwatch()
	a.failed = a.writeOut(body, contentType)
	return a.failed
}

// writeOut writes the head and the body, in one system call unless the body is large.
func (a *Response) writeOut(body []byte, contentType string) error {
	size := responseHeadSize
	if len(body) <= maxCopiedBody {
		size += len(body)
	}
	buf := GetBuffer(int64(size))
	defer PutBuffer(buf)
	out := a.appendHead((*buf)[:0], len(body), contentType)
	if len(body) <= maxCopiedBody {
		return a.conn.write(append(out, body...))
	}
	if err := a.conn.write(out); err != nil {
		return err
	}
	return a.conn.write(body)
}

// responseHeadSize is a buffer size that fits most response heads.
const responseHeadSize = 512

// appendHead appends the status line and headers, formatted as net/http would.
func (a *Response) appendHead(dst []byte, length int, contentType string) []byte {
	dst = append(dst, "HTTP/1.1 "...)
	dst = strconv.AppendInt(dst, int64(a.status), 10)
	dst = append(dst, ' ')
	dst = append(dst, http.StatusText(a.status)...)
	dst = append(dst, "\r\nDate: "...)
	dst = append(dst, dateOf(time.Now())...)
	switch {
	case contentType != "":
		dst = append(dst, "\r\nContent-Type: "...)
		dst = append(dst, contentType...)
		dst = append(dst, "\r\nX-Content-Type-Options: nosniff"...)
	case length > 0 && a.header["Content-Type"] == nil:
		dst = append(dst, "\r\nContent-Type: "...)
		dst = append(dst, http.DetectContentType(a.body)...)
	}
	if a.noStore {
		dst = append(dst, "\r\nCache-Control: no-store"...)
	}
	if hasBody(a.status) {
		dst = append(dst, "\r\nContent-Length: "...)
		dst = strconv.AppendInt(dst, int64(length), 10)
	}
	if a.closes {
		dst = append(dst, "\r\nConnection: close"...)
	}
	dst = append(dst, "\r\n"...)
	if len(a.header) > 0 {
		w := sliceWriter(dst)
		_ = a.header.WriteSubset(&w, headWritten) // writing to a slice cannot fail
		dst = w
	}
	return append(dst, "\r\n"...)
}

// headWritten lists the headers that appendHead writes itself.
var headWritten = map[string]bool{"Content-Length": true, "Connection": true, "Date": true}

// sliceWriter is an io.Writer that appends to a slice.
type sliceWriter []byte

func (w *sliceWriter) Write(p []byte) (int, error) {
	*w = append(*w, p...)
	return len(p), nil
}

// date caches the Date header for one second.
type date struct {
	second int64
	text   string
}

var lastDate atomic.Pointer[date]

func dateOf(at time.Time) string {
	d := lastDate.Load()
	if d == nil || d.second != at.Unix() {
		d = &date{at.Unix(), at.UTC().Format(http.TimeFormat)}
		lastDate.Store(d)
	}
	return d.text
}
