package httpfront

import (
	"errors"
	"fmt"
	"io"
	"runtime" // unsimulated: see joining

	"narad/server/broker"
	"narad/server/internal/admit"
	"narad/server/internal/plainhttp"
)

// Buffer sizes, in bytes.
const (
	bodyFirst = 64 << 10 // initial buffer, unless the declared length is smaller
	bodyGrow  = 4        // growth factor
	bodyPart  = 1 << 20  // maximum buffer size; larger bodies use several
)

var (
	// ErrBodyTooLarge is the cause of the error for a body that exceeds its limit.
	ErrBodyTooLarge = errors.New("request body too large")
	// ErrBodyUnread means a disconnect, a timeout, or a body that is shorter than declared.
	ErrBodyUnread error = &broker.Error{
		Code: broker.CodeInvalidArgument, Outcome: broker.NoEffect, Text: "failed to read request body",
	}
)

// ReadBody reads the request body, up to limit bytes. Memory is allocated as data arrives, so a
// client cannot pin memory by declaring a large body and sending little. The result is only valid
// until the exchange ends.
//
// If memory runs out it discards the rest of the body, because most clients do not read the
// response until they have finished sending.
func (x *Exchange) ReadBody(limit int64) ([]byte, error) {
	x.call.AwaitClient()
	body, read, err := x.bufferBody(limit)
	x.call.ClientDone()
	if err == nil {
		return body, nil
	}
	if evicted := x.call.Eviction(); evicted != nil {
		x.w.Header()["Connection"] = []string{"close"}
		return nil, evicted
	}
	if _, refused := errors.AsType[*admit.Refusal](err); !refused {
		return nil, err
	}

	x.releaseBuffers()
	x.call.ReleaseMemory()
	// A shorter remainder is drained by net/http or plainhttp after the handler returns.
	lengthUnknown := x.r.ContentLength < 0
	if lengthUnknown || x.r.ContentLength-read >= plainhttp.MaxDrainBytes {
		x.discardBody(limit)
	}
	return nil, err
}

// discardBody discards up to limit bytes of the remaining body.
func (x *Exchange) discardBody(limit int64) {
	room := plainhttp.GetBuffer(8 << 10) // no limit accounts for it, so keep it small
	defer plainhttp.PutBuffer(room)
	rest := onlyReader{io.LimitReader(x.r.Body, limit)}
	_, _ = io.CopyBuffer(io.Discard, rest, (*room)[:cap(*room)]) // an error means the client is gone
}

// onlyReader hides a reader's other methods so that io.CopyBuffer uses the buffer it is given.
type onlyReader struct{ io.Reader }

// bufferBody reads the body into memory. On failure, read is the number of bytes consumed.
func (x *Exchange) bufferBody(limit int64) (body []byte, read int64, err error) {
	declared := x.r.ContentLength
	if declared > limit {
		return nil, 0, x.tooLarge(limit)
	}
	size := int64(bodyFirst)
	if declared >= 0 && declared < size {
		size = declared
	}
	if err := x.call.ReserveMemory(size); err != nil {
		return nil, 0, err
	}
	g := bodyBuffer{x: x, limit: limit, buf: x.Buffer(size)}
	if declared >= 0 {
		g.limit = declared
		g.exact = true
	}
	if err := g.fill(x.r.Body); err != nil {
		return nil, g.size(), err
	}
	x.in += int64(len(g.buf))
	return g.buf, g.size(), nil
}

// ReadAll reads a stream of unknown length, such as a decompressed body, as ReadBody would. It
// returns [ErrBodyUnread] if the stream fails.
func (x *Exchange) ReadAll(from io.Reader, limit int64) ([]byte, error) {
	g := bodyBuffer{x: x, limit: limit, buf: x.Buffer(bodyFirst)}
	if err := g.fill(from); err != nil {
		return nil, err
	}
	return g.buf, nil
}

// tooLarge returns a 413 error and closes the connection instead of reading the rest of the body.
func (x *Exchange) tooLarge(limit int64) error {
	x.w.Header()["Connection"] = []string{"close"}
	text := fmt.Sprintf("%v: the limit is %d bytes", ErrBodyTooLarge, limit)
	return &broker.Error{Code: broker.CodeTooLarge, Text: text, Cause: ErrBodyTooLarge}
}

// bodyBuffer reads a stream into memory that grows as data arrives. It uses one growing buffer up
// to 1 MiB, adds a buffer for each further MiB, and joins them at the end. A stalled client
// therefore holds only what it has sent, rounded up to the current buffer.
type bodyBuffer struct {
	x     *Exchange
	limit int64
	exact bool     // limit is the stream's exact length, not an upper bound
	full  [][]byte // full buffers of bodyPart bytes; buf follows them
	buf   []byte
	probe [1]byte // see room
}

// size returns the number of bytes read so far.
func (g *bodyBuffer) size() int64 { return int64(len(g.full))*bodyPart + int64(len(g.buf)) }

// fill reads until EOF and leaves the whole stream in buf.
func (g *bodyBuffer) fill(from io.Reader) error {
	for {
		if g.exact && g.size() == g.limit {
			g.join()
			return nil
		}
		if len(g.buf) == cap(g.buf) && len(g.buf) < bodyPart {
			if err := g.grow(); err != nil {
				return err
			}
		}

		n, err := from.Read(g.room())
		if err := g.advance(n); err != nil {
			return err
		}
		switch {
		case err == nil:
			continue
		case !errors.Is(err, io.EOF):
			return ErrBodyUnread
		case g.exact && g.size() < g.limit:
			return ErrBodyUnread
		default:
			g.join()
			return nil
		}
	}
}

// room returns the destination for the next read. At a MiB boundary that is the one-byte probe, so
// no buffer is added until more data has actually arrived.
func (g *bodyBuffer) room() []byte {
	if len(g.buf) == cap(g.buf) {
		return g.probe[:]
	}
	room := g.buf[len(g.buf):cap(g.buf)]
	// Read at most one byte past the limit, to detect an oversized body.
	if limit := g.limit + 1 - g.size(); int64(len(room)) > limit {
		room = room[:limit]
	}
	return room
}

// advance accounts for n bytes just read into the slice that room returned.
func (g *bodyBuffer) advance(n int) error {
	size := g.size() + int64(n)
	if size > g.limit {
		return g.x.tooLarge(g.limit)
	}
	if err := g.x.call.ChargeBatch(size); err != nil { // only a batch can exceed the free MiB
		return err
	}
	if readProbe := n > 0 && len(g.buf) == cap(g.buf); readProbe {
		g.full = append(g.full, g.buf)
		g.buf = append(g.x.Buffer(bodyPart), g.probe[0])
		return nil
	}
	g.buf = g.buf[:len(g.buf)+n]
	return nil
}

// grow enlarges the first buffer once it is full. By then the client has shown that it is sending,
// so grow reserves memory for the whole body. Reserving incrementally could leave two requests
// waiting for each other.
func (g *bodyBuffer) grow() error {
	if err := g.x.call.ReserveMemory(g.limit); err != nil {
		return err
	}
	size := int64(max(bodyGrow*cap(g.buf), bodyFirst))
	if g.exact {
		size = min(size, g.limit)
	}
	old := g.buf
	g.buf = append(g.x.Buffer(size), old...)
	g.x.Discard(old)
	return nil
}

// joining limits how many bodies are being joined, and so held twice in memory, at once.
var joining = make(chan struct{}, runtime.GOMAXPROCS(0)) // unsimulated: see join

// join copies all buffers into one.
func (g *bodyBuffer) join() {
	if len(g.full) == 0 {
		return
	}
	joining <- struct{}{} // unsimulated: no task parks while it has a place
	defer func() { <-joining }()
	whole := g.x.Buffer(g.size())
	for _, part := range append(g.full, g.buf) {
		whole = append(whole, part...)
		g.x.Discard(part)
	}
	g.full = nil
	g.buf = whole
}

// Buffer returns an empty buffer with a capacity of at least size bytes, valid until the exchange
// ends.
func (x *Exchange) Buffer(size int64) []byte {
	if size > plainhttp.MaxPooledBuffer {
		return make([]byte, 0, size)
	}
	b := plainhttp.GetBuffer(size)
	x.held = append(x.held, b)
	return (*b)[:0]
}

// Discard releases a buffer early. The caller must not use it afterwards.
func (x *Exchange) Discard(buf []byte) {
	for i, b := range x.held {
		if sameBuffer(*b, buf) {
			plainhttp.PutBuffer(b)
			x.held = append(x.held[:i], x.held[i+1:]...)
			return
		}
	}
}

// sameBuffer reports whether a and b span the same memory, whatever their lengths.
func sameBuffer(a, b []byte) bool {
	if cap(a) != cap(b) || cap(a) == 0 {
		return false
	}
	return &a[:1][0] == &b[:1][0]
}

// releaseBuffers releases all of the exchange's buffers.
func (x *Exchange) releaseBuffers() {
	for _, b := range x.held {
		plainhttp.PutBuffer(b)
	}
	x.held = x.held[:0]
}
