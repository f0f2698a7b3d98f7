package server

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"narad/server/internal/httpfront"
)

// coding is the Content-Encoding of a batch.
type coding uint8

const (
	codingNone coding = iota
	codingGzip
	codingZstd
)

var (
	errCoding    = rejection(codeMediaType, "unsupported Content-Encoding; use zstd or gzip")
	errUndecoded = badRequest("request body does not match its Content-Encoding")
)

// coding parses the Content-Encoding header. The error does not echo an unknown value.
func (x *exchange) coding() (coding, error) {
	values := x.r.Header["Content-Encoding"]
	if len(values) == 0 {
		return codingNone, nil
	}
	if len(values) > 1 {
		return 0, errCoding
	}
	name := strings.TrimSpace(values[0])
	switch {
	case name == "", strings.EqualFold(name, "identity"):
		return codingNone, nil
	case strings.EqualFold(name, "gzip"):
		return codingGzip, nil
	case strings.EqualFold(name, "zstd"):
		return codingZstd, nil
	}
	return 0, errCoding
}

// decode decompresses body, failing once the output exceeds limit bytes.
func (x *exchange) decode(c coding, body []byte, limit int64) ([]byte, error) {
	if c == codingNone {
		return body, nil
	}
	if err := x.call.ReserveMemory(limit); err != nil { // the decoded size is not known in advance
		return nil, err
	}
	if err := x.call.TakeCPU(int(limit)); err != nil {
		return nil, err
	}

	slot := x.call.TakeDecoder()
	defer slot.Release()
	d, err := newDecoder(c, body)
	if err != nil {
		return nil, err
	}
	defer d.done()
	decoded, err := x.ReadAll(d, limit)
	if errors.Is(err, httpfront.ErrBodyUnread) { // the input is in memory, so the decoder rejected it
		return nil, errUndecoded
	}
	if err != nil {
		return nil, err
	}

	x.Discard(body)
	x.call.ShrinkMemory(int64(len(decoded)))
	return decoded, nil
}

// decoder is a pooled decompressor. done returns it to its pool.
type decoder struct {
	io.Reader
	done func()
}

var gzipReaders, zstdReaders sync.Pool

func newDecoder(c coding, body []byte) (decoder, error) {
	if c == codingGzip {
		return newGzipDecoder(body)
	}
	return newZstdDecoder(body)
}

func newGzipDecoder(body []byte) (decoder, error) {
	z, ok := gzipReaders.Get().(*gzip.Reader)
	if !ok {
		z = new(gzip.Reader)
	}
	if err := z.Reset(bytes.NewReader(body)); err != nil {
		gzipReaders.Put(z)
		return decoder{}, errUndecoded
	}
	return decoder{z, func() { gzipReaders.Put(z) }}, nil
}

func newZstdDecoder(body []byte) (decoder, error) {
	z, ok := zstdReaders.Get().(*zstd.Decoder)
	if !ok {
		var err error
		// Decode on the caller's goroutine, with a window no larger than the largest batch.
		z, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(maxBatchBody), zstd.WithDecoderMaxMemory(maxBatchBody+1))
		if err != nil {
			panic(err) // the options are constant
		}
	}
	if err := z.Reset(bytes.NewReader(body)); err != nil {
		zstdReaders.Put(z)
		return decoder{}, errUndecoded
	}
	return decoder{z, func() {
		_ = z.Reset(nil) // drops the reference to the body
		zstdReaders.Put(z)
	}}, nil
}
