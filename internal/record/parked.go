package record

import (
	"encoding/binary"
	"fmt"
)

// Payload of a frame of a parked log, a log in the format of the ingress log for messages whose
// partition takes none, big-endian:
//
//	u8   1          format
//	u64  log        origin of the message
//	u64  sequence
//	     …          the produce record; its time is that of parking
//
// What could not be read as a produce record when it was parked is the payload of one without a
// topic.
const (
	parkedFormat = 1
	parkedHeader = 1 + 8 + 8
)

var (
	errParkedShort  = fmt.Errorf("parked record: %w", ErrShort)
	errParkedFormat = fmt.Errorf("parked record: %w", ErrFormat)
)

// ParkedSize returns the number of bytes that AppendParked appends for p.
func ParkedSize(p Produce) int { return parkedHeader + ProduceSize(p) }

// AppendParked appends the encoding of a message with its origin to dst.
func AppendParked(dst []byte, o Origin, p Produce) []byte {
	dst = append(dst, parkedFormat)
	dst = binary.BigEndian.AppendUint64(dst, o.Log)
	dst = binary.BigEndian.AppendUint64(dst, o.Seq)
	return AppendProduce(dst, p)
}

// ParseParked decodes b, all of it. Key and Payload alias b. It returns ErrFormat, ErrShort or
// ErrLength.
func ParseParked(b []byte) (Origin, Produce, error) {
	switch {
	case len(b) > 0 && b[0] != parkedFormat:
		return Origin{}, Produce{}, errParkedFormat
	case len(b) < parkedHeader:
		return Origin{}, Produce{}, errParkedShort
	}
	o := Origin{Log: binary.BigEndian.Uint64(b[1:]), Seq: binary.BigEndian.Uint64(b[9:])}
	p, err := ParseProduce(b[parkedHeader:])
	return o, p, err
}
