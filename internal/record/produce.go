package record

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"narad/internal/base"
)

// The payload of a WAL frame is one accepted message, big-endian. A string is a u32 length followed
// by its bytes.
//
//	format 1                      format 2
//	u8      1                     u8      2
//	string  topic                 string  topic
//	                              string  incarnation of the topic
//	string  key                   string  key
//	u32     partition             u32     partition, at most 2^31-1
//	u64     created, unix ms      u64     created, unix ms
//	string  payload               string  payload
//
// An empty key means no key. Nothing follows the payload. Format 1 is used for topics without an
// incarnation ID, and is still both read and written. Format 3 has the layout of format 2 and marks
// the record as [Produce.Provisional]; only clustered nodes write it.
//
// Format 4 is for messages with [Fields]. It is format 2 with a u8 of flags after the format (bit
// 0: provisional) and the fields, as a non-empty string, after the payload.
const (
	produceFormat1 = 1
	produceFormat2 = 2
	produceFormat3 = 3
	produceFormat4 = 4

	flagProvisional = 1

	// stringHead is the size of a string's length prefix.
	stringHead = 4
)

// Errors returned by ParseProduce.
var (
	errProduceShort     = fmt.Errorf("produce record: %w", ErrShort)
	errProduceFormat    = fmt.Errorf("produce record: %w", ErrFormat)
	errProducePartition = fmt.Errorf("produce record: partition beyond 2^31-1: %w", ErrFormat)
	errProduceTrailing  = fmt.Errorf("produce record: bytes after the payload: %w", ErrLength)
)

// Produce is an accepted message on its way from the WAL to its partition.
type Produce struct {
	Topic string
	// Incarnation is the topic incarnation that the message was accepted for. It is empty in old
	// records.
	Incarnation base.Incarnation
	Key         []byte // empty if there is none
	Partition   int32  // never negative
	CreatedMs   int64  // the accepting node's wall clock, in Unix milliseconds
	Payload     []byte
	Fields      Fields // empty unless the topic is tracked
	// Provisional is set if the node's membership lease had expired when it accepted the message,
	// so the incarnation may already have ended.
	Provisional bool
}

// format returns the oldest format that can hold p.
func (p *Produce) format() byte {
	switch {
	case len(p.Fields) > 0:
		return produceFormat4
	case p.Provisional:
		return produceFormat3
	case p.Incarnation != "":
		return produceFormat2
	}
	return produceFormat1
}

// ProduceSize returns the number of bytes that AppendProduce appends for p.
func ProduceSize(p Produce) int {
	const fixed = 1 + 4 + 8 // format, partition and creation time
	n := fixed + stringHead + len(p.Topic) + stringHead + len(p.Key) + stringHead + len(p.Payload)
	format := p.format()
	if format != produceFormat1 {
		n += stringHead + len(p.Incarnation)
	}
	if format == produceFormat4 {
		n += 1 + stringHead + len(p.Fields) // flags and fields
	}
	return n
}

// AppendProduce appends the encoding of p to dst. It panics if the partition is negative. The
// caller must check [ProduceSize] against [MaxWALRecord].
func AppendProduce(dst []byte, p Produce) []byte {
	if p.Partition < 0 {
		panic(fmt.Sprintf("record: produce record for partition %d", p.Partition))
	}
	dst = slices.Grow(dst, ProduceSize(p)) // grow once rather than per field
	format := p.format()
	dst = append(dst, format)
	if format == produceFormat4 {
		dst = append(dst, p.flags())
	}
	dst = appendString(dst, p.Topic)
	if format != produceFormat1 {
		dst = appendString(dst, p.Incarnation)
	}
	dst = appendString(dst, p.Key)
	dst = binary.BigEndian.AppendUint32(dst, uint32(p.Partition))
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.CreatedMs))
	dst = appendString(dst, p.Payload)
	if format == produceFormat4 {
		dst = appendString(dst, []byte(p.Fields))
	}
	return dst
}

func (p *Produce) flags() byte {
	if p.Provisional {
		return flagProvisional
	}
	return 0
}

// ParseProduce decodes all of b. Key, Payload and Fields alias b; Topic and Incarnation are
// copied. It returns ErrFormat, ErrShort or ErrLength.
func ParseProduce(b []byte) (p Produce, err error) { return ParseProduceLike(b, Produce{}) }

// ParseProduceLike is like ParseProduce but reuses like's Topic and Incarnation if they match, so
// that decoding a run of records for one topic does not allocate.
func ParseProduceLike(b []byte, like Produce) (p Produce, err error) {
	if len(b) == 0 {
		return p, errProduceShort
	}
	format, b := b[0], b[1:]
	if format < produceFormat1 || format > produceFormat4 {
		return p, errProduceFormat
	}
	p.Provisional = format == produceFormat3
	if format == produceFormat4 && len(b) > 0 {
		if b[0]&^flagProvisional != 0 {
			return p, errProduceFormat
		}
		p.Provisional = b[0] == flagProvisional
		b = b[1:]
	}

	topic, b, ok := cutString(b)
	var incarnation []byte
	if ok && format != produceFormat1 {
		incarnation, b, ok = cutString(b)
	}
	if ok {
		p.Key, b, ok = cutString(b)
	}
	if !ok || len(b) < 12 {
		return Produce{}, errProduceShort
	}
	partition := binary.BigEndian.Uint32(b)
	p.CreatedMs = int64(binary.BigEndian.Uint64(b[4:]))
	p.Payload, b, ok = cutString(b[12:])
	if !ok {
		return Produce{}, errProduceShort
	}
	if format == produceFormat4 {
		p.Fields, b, ok = cutString(b)
		if !ok {
			return Produce{}, errProduceShort
		}
		if len(p.Fields) == 0 || p.Fields.CheckMessage() != nil {
			return Produce{}, errProduceFormat
		}
	}

	if partition > math.MaxInt32 {
		return Produce{}, errProducePartition
	}
	if len(b) != 0 {
		return Produce{}, errProduceTrailing
	}
	p.Partition = int32(partition)
	p.Topic = sameString(topic, like.Topic)
	p.Incarnation = base.Incarnation(sameString(incarnation, string(like.Incarnation)))
	return p, nil
}

// sameString returns b as a string, reusing like if it is equal.
func sameString(b []byte, like string) string {
	if string(b) == like {
		return like
	}
	return string(b)
}

// appendString appends a u32 length and the bytes of s.
func appendString[S ~string | []byte](dst []byte, s S) []byte {
	if uint64(len(s)) > math.MaxUint32 {
		panic(fmt.Sprintf("record: a field of %d bytes", len(s)))
	}
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(s)))
	return append(dst, s...)
}

// cutString decodes the string at the start of b and returns the rest. ok is false if it is
// truncated.
func cutString(b []byte) (s, rest []byte, ok bool) {
	if len(b) < stringHead {
		return nil, nil, false
	}
	n := binary.BigEndian.Uint32(b)
	if uint64(n) > uint64(len(b)-stringHead) {
		return nil, nil, false
	}
	end := stringHead + int(n)
	return b[stringHead:end:end], b[end:], true
}

// A spill log uses the WAL format to hold messages whose partition is unavailable. Each frame's
// payload is, big-endian:
//
//	u8   1          format
//	u64  log        origin of the message
//	u64  sequence
//	     …          the produce record, stamped with the time it was spilled
//
// Bytes that could not be decoded when they were spilled are stored as the payload of a produce
// record with no topic.
const (
	spilledFormat = 1
	spilledHeader = 1 + 8 + 8
)

var (
	errSpilledShort  = fmt.Errorf("spilled record: %w", ErrShort)
	errSpilledFormat = fmt.Errorf("spilled record: %w", ErrFormat)
)

// SpilledSize returns the number of bytes that AppendSpilled appends for p.
func SpilledSize(p Produce) int { return spilledHeader + ProduceSize(p) }

// AppendSpilled appends the encoding of a message and its origin to dst.
func AppendSpilled(dst []byte, o Origin, p Produce) []byte {
	dst = append(dst, spilledFormat)
	dst = binary.BigEndian.AppendUint64(dst, o.Log)
	dst = binary.BigEndian.AppendUint64(dst, o.Seq)
	return AppendProduce(dst, p)
}

// ParseSpilled decodes all of b. Key and Payload alias b. It returns ErrFormat, ErrShort or
// ErrLength.
func ParseSpilled(b []byte) (Origin, Produce, error) {
	switch {
	case len(b) > 0 && b[0] != spilledFormat:
		return Origin{}, Produce{}, errSpilledFormat
	case len(b) < spilledHeader:
		return Origin{}, Produce{}, errSpilledShort
	}
	o := Origin{Log: binary.BigEndian.Uint64(b[1:]), Seq: binary.BigEndian.Uint64(b[9:])}
	p, err := ParseProduce(b[spilledHeader:])
	return o, p, err
}
