package server

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"sync/atomic"

	"narad/server/internal/plainhttp"
)

// Limits of request bodies, in bytes.
const (
	bodyMax      = 1 << 20
	bodyMaxBatch = 16 << 20 // before and after decompression
	bodyMaxAcks  = 64 << 10
	bodyExact    = 64 << 10 // a body with a declared length up to this one gets one buffer
	bodyFirst    = 64 << 10 // other bodies start with a buffer of this size
	bodyGrow     = 4        // and the buffer grows by this factor
	bodyPart     = 1 << 20  // up to this size; further data comes into buffers of this size
)

var (
	// errBodyTooLarge reports a body above its limit. (413)
	errBodyTooLarge = errors.New("the request body is too large")
	errBodyUnread   = badRequest("the request body could not be read")
	errBatchBudget  = &Error{Status: http.StatusServiceUnavailable, RetryAfter: 1,
		Text: "batch produce bodies in flight on this node are at their limit; retry"}
)

// body returns the body of the request, of at most limit bytes. Memory grows with the bytes that
// arrive. So a client cannot occupy memory by declaring a large body and sending little. The result
// belongs to the exchange and must not be used after its end.
func (x *exchange) body(limit int64) ([]byte, error) {
	body, err := x.readBody(limit, nil)
	if err == nil && x.changing {
		err = x.reauthorize()
	}
	return body, err
}

// readBody is like body, but charges bytes beyond 1 MiB to b. A nil budget has no limit. If there
// is no memory for the body, readBody reads the rest and drops it, because most clients read the
// answer only after they have sent everything.
func (x *exchange) readBody(limit int64, b *budget) ([]byte, error) {
	body, read, err := x.keepBody(limit, b)
	if !errors.Is(err, errNoMemory) && !errors.Is(err, errBatchBudget) {
		return body, err
	}
	x.releaseAll()
	x.held, x.charged = x.held[:0], 0
	// net/http or drain read a shorter rest after the handler
	if n := x.r.ContentLength; n < 0 || n-read >= plainhttp.DrainedMost {
		x.forgetBody(limit)
	}
	return nil, err
}

// forgetBody reads the rest of the body, at most limit bytes, and drops it.
func (x *exchange) forgetBody(limit int64) {
	room := plainhttp.GetBuffer(bodyFirst)
	defer plainhttp.PutBuffer(room)
	// if it fails, the client is gone
	_, _ = io.CopyBuffer(io.Discard, onlyReader{io.LimitReader(x.r.Body, limit)}, (*room)[:cap(*room)])
}

// onlyReader hides other methods of a reader, so that io.CopyBuffer uses the given buffer.
type onlyReader struct{ io.Reader }

// keepBody returns the body. If it fails, read has the number of bytes that were read.
func (x *exchange) keepBody(limit int64, b *budget) (body []byte, read int64, err error) {
	declared := x.r.ContentLength
	if declared > limit {
		return nil, 0, x.tooLarge(limit)
	}
	size := int64(bodyFirst)
	if declared >= 0 && declared < size {
		size = declared
	}
	if err := x.reserve(size); err != nil {
		return nil, 0, err
	}
	g := grower{x: x, budget: b, limit: limit, buf: x.buffer(size)}
	if declared >= 0 {
		g.limit, g.exact = declared, true
	}
	if err := g.fill(x.r.Body); err != nil {
		return nil, g.size(), err
	}
	x.in += int64(len(g.buf))
	return g.buf, g.size(), nil
}

// tooLarge answers 413. It does not wait for the rest of the body.
func (x *exchange) tooLarge(limit int64) error {
	x.Header()["Connection"] = []string{"close"}
	return fmt.Errorf("%w: at most %d bytes are allowed", errBodyTooLarge, limit)
}

// grower reads a stream into memory that grows with the bytes that arrive. Up to 1 MiB it has one
// growing buffer, then one more buffer for each MiB. At the end it joins them. So a client that
// stalls occupies only the memory for the bytes that it sent, plus the part that was charged for
// the next ones.
type grower struct {
	x      *exchange
	budget *budget
	limit  int64
	exact  bool     // the stream has exactly limit bytes, not at most limit
	full   [][]byte // full buffers of bodyPart bytes; buf follows them
	buf    []byte
	probe  [1]byte
}

func (g *grower) size() int64 { return int64(len(g.full))*bodyPart + int64(len(g.buf)) }

// fill reads to the end of the stream. Afterwards buf has all bytes.
func (g *grower) fill(from io.Reader) error {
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
		if terr := g.took(n); terr != nil {
			return terr
		}
		switch {
		case err == nil:
		case !errors.Is(err, io.EOF):
			return errBodyUnread // the client left, was too slow, or sent less than it had declared
		case g.exact && g.size() < g.limit:
			return errBodyUnread
		default:
			g.join()
			return nil
		}
	}
}

// room returns the memory for the next read. At a full MiB it returns only the probe: another byte
// must arrive before the body gets more memory.
func (g *grower) room() []byte {
	if len(g.buf) == cap(g.buf) {
		return g.probe[:]
	}
	room := g.buf[len(g.buf):cap(g.buf)]
	// a byte beyond the limit shows that the body is too large
	if most := g.limit + 1 - g.size(); int64(len(room)) > most {
		room = room[:most]
	}
	return room
}

// took notes that n bytes were read.
func (g *grower) took(n int) error {
	size := g.size() + int64(n)
	if size > g.limit {
		return g.x.tooLarge(g.limit)
	}
	if g.budget != nil {
		if err := g.x.charge(g.budget, size); err != nil {
			return err
		}
	}
	if n > 0 && len(g.buf) == cap(g.buf) {
		g.full = append(g.full, g.buf)
		g.buf = append(g.x.buffer(bodyPart), g.probe[0])
		return nil
	}
	g.buf = g.buf[:len(g.buf)+n]
	return nil
}

// grow makes room when the first buffer is full. By then the client has proved that it sends. So
// grow reserves all bytes that the client may still send. If bodies reserved their memory bit by
// bit, two of them could wait for each other.
func (g *grower) grow() error {
	if err := g.x.reserve(g.limit); err != nil {
		return err
	}
	size := bodyGrow * int64(max(cap(g.buf), bodyFirst/bodyGrow))
	if g.exact {
		size = min(size, g.limit)
	}
	old := g.buf
	g.buf = append(g.x.buffer(size), old...)
	g.x.discard(old)
	return nil
}

// joining limits how many bodies exist twice in memory at the same time.
var joining = make(chan struct{}, runtime.GOMAXPROCS(0))

// join copies all buffers into one.
func (g *grower) join() {
	if len(g.full) == 0 {
		return
	}
	joining <- struct{}{}
	defer func() { <-joining }()
	whole := g.x.buffer(g.size())
	for _, part := range append(g.full, g.buf) {
		whole = append(whole, part...)
		g.x.discard(part)
	}
	g.full, g.buf = nil, whole
}

// budget limits the memory that bodies use together.
type budget struct{ left atomic.Int64 }

func newBudget(bytes int64) *budget {
	b := new(budget)
	b.left.Store(bytes)
	return b
}

// take takes n bytes, or none if fewer are left.
func (b *budget) take(n int64) bool {
	if b.left.Add(-n) >= 0 {
		return true
	}
	b.left.Add(n)
	return false
}

// charge takes enough of the budget for a body of size bytes: none up to 1 MiB, then whole MiBs.
// The exchange returns them at its end.
func (x *exchange) charge(b *budget, size int64) error {
	for size-bodyPart > x.charged {
		if !b.take(bodyPart) {
			if o := x.s.opts.Observer; o != nil {
				o.BatchBodyRefused()
			}
			return errBatchBudget
		}
		x.charged += bodyPart
	}
	return nil
}

// buffer returns an empty buffer with room for at least size bytes. It must not be used after the
// end of the exchange.
func (x *exchange) buffer(size int64) []byte {
	if size > plainhttp.MaxPooledBuffer {
		return make([]byte, 0, size)
	}
	b := plainhttp.GetBuffer(size)
	x.held = append(x.held, b)
	return (*b)[:0]
}

// discard frees a buffer before the end of the exchange. Nobody may use it afterwards.
func (x *exchange) discard(buf []byte) {
	for i, b := range x.held {
		if cap(*b) == cap(buf) && cap(buf) > 0 && &(*b)[:1][0] == &buf[:1][0] {
			plainhttp.PutBuffer(b)
			x.held = append(x.held[:i], x.held[i+1:]...)
			return
		}
	}
}

// releaseAll frees all buffers and memory of the exchange.
func (x *exchange) releaseAll() {
	for _, b := range x.held {
		plainhttp.PutBuffer(b)
	}
	x.needsOnly(0)
	if x.charged > 0 {
		x.s.batchBodies.left.Add(x.charged)
	}
}
