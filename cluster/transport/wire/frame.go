package wire

import (
	"encoding/binary"
	"errors"
	"time"
)

// A frame is a header and a body. Numbers are big-endian.
//
//	body size u32 | kind u8 | code u16 | call u64 | budget in nanoseconds i64 | body
const (
	HeaderSize = 23
	MaxBody    = 16 << 20 // API-14
)

// ErrTooLarge reports a body larger than [MaxBody].
var ErrTooLarge = errors.New("the frame is larger than 16 MiB")

// FrameKind is the purpose of a frame. A node skips frames of unknown kinds.
type FrameKind uint8

// Frame kinds.
const (
	FrameHello   FrameKind = iota + 1 // the first frame of the dialling node; the code is the lane
	FrameRequest                      // the code is an Op
	FrameReply                        // the code is a Status; the body is a message or an error text
	FrameCancel                       // the caller has stopped waiting
	FramePing                         // with a call number, it asks how much of that call's budget is left
	FramePong                         // the code is one of those below
	FramePost                         // the code is an Op; there is no reply
)

// Codes of a [FramePong].
const (
	PongAnswer   = 1 // has the ping's call number, and the budget that is left
	PongProgress = 2 // the node is receiving a transfer
)

// Header describes a frame.
type Header struct {
	Kind   FrameKind
	Code   uint16
	Call   uint64        // the call number, assigned by the caller
	Budget time.Duration // the caller's remaining timeout
}

// AppendFrame appends a frame to b. The body must not exceed [MaxBody].
func AppendFrame(b []byte, h Header, body []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(body)))
	b = append(b, byte(h.Kind))
	b = binary.BigEndian.AppendUint16(b, h.Code)
	b = binary.BigEndian.AppendUint64(b, h.Call)
	b = binary.BigEndian.AppendUint64(b, uint64(h.Budget))
	return append(b, body...)
}

// ParseHeader parses a header and returns the size of the body that follows.
func ParseHeader(b *[HeaderSize]byte) (h Header, size int, err error) {
	n := binary.BigEndian.Uint32(b[:])
	if n > MaxBody {
		return h, 0, ErrTooLarge
	}
	return Header{
		Kind:   FrameKind(b[4]),
		Code:   binary.BigEndian.Uint16(b[5:]),
		Call:   binary.BigEndian.Uint64(b[7:]),
		Budget: time.Duration(binary.BigEndian.Uint64(b[15:])),
	}, int(n), nil
}
