// Package frames defines the HTTP body that carries payloads byte for byte, without JSON's escapes
// and ambiguities. Consumes respond with it, and batch produces accept it.
//
// A body is one frame for each message. A frame has two parts, each preceded by its length as a
// big-endian uint32:
//
//	length │ fields │ length │ payload
//
// The fields are the message's JSON object without payload and payload_encoding. In a produce they
// may be empty, which stands for {}.
package frames

import (
	"encoding/binary"
	"errors"
	"strings"
)

// ContentType is the media type of a body of frames.
const ContentType = "application/vnd.narad.frames"

// Overhead is the size in bytes of a frame whose parts are both empty.
const Overhead = 2 * lengthBytes

const lengthBytes = 4

// ErrTruncated reports a body that ends within a frame.
var ErrTruncated = errors.New("the body ends within a frame")

// Append appends a frame to dst. appendFields must append the fields to its argument.
func Append(dst []byte, appendFields func([]byte) []byte, payload []byte) []byte {
	begin := len(dst) + lengthBytes
	dst = appendFields(binary.BigEndian.AppendUint32(dst, 0))
	binary.BigEndian.PutUint32(dst[begin-lengthBytes:], uint32(len(dst)-begin))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(payload)))
	return append(dst, payload...)
}

// Cut splits the first frame off body. The results alias body. fields and payload have no spare
// capacity, so appending to them leaves body unchanged.
func Cut(body []byte) (fields, payload, rest []byte, err error) {
	if fields, rest, err = cutPart(body); err != nil {
		return nil, nil, nil, err
	}
	if payload, rest, err = cutPart(rest); err != nil {
		return nil, nil, nil, err
	}
	return fields, payload, rest, nil
}

func cutPart(b []byte) (part, rest []byte, err error) {
	if len(b) < lengthBytes {
		return nil, nil, ErrTruncated
	}
	n, b := binary.BigEndian.Uint32(b), b[lengthBytes:]
	if uint64(n) > uint64(len(b)) {
		return nil, nil, ErrTruncated
	}
	return b[:n:n], b[n:], nil
}

// Named reports whether the value of a Content-Type or Accept header names [ContentType]. A
// wildcard does not, and neither does a media range with q=0.
func Named(header string) bool {
	for item := range strings.SplitSeq(header, ",") {
		kind, parameters, _ := strings.Cut(item, ";")
		if strings.EqualFold(strings.TrimSpace(kind), ContentType) {
			weight, weighted := strings.CutPrefix(strings.TrimSpace(parameters), "q=")
			return !weighted || strings.Trim(weight, "0.") != ""
		}
	}
	return false
}

// Count returns the number of whole frames at the start of body.
func Count(body []byte) (n int) {
	for {
		var err error
		if _, _, body, err = Cut(body); err != nil {
			return n
		}
		n++
	}
}
