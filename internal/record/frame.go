package record

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"iter"
	"math"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// Partition-log frame. Everything is big-endian and every constant is frozen.
//
//	offset  size  field
//	     0     2  magic 0xCA 0xFE
//	     2     1  flags: bits 0–2 codec (0 none, 1 zstd), bits 3–7 zero
//	     3     4  count, i32: records in the frame, at least 1
//	     7     8  base, i64: offset of the first record; the others follow densely
//	    15     4  uncompressed, i32: bytes of the body
//	    19     4  compressed, i32: bytes stored; equal to uncompressed when the codec is none
//	    23     4  CRC-32C (Castagnoli) over bytes [2:23] and the stored bytes
//	    27     —  stored bytes = codec(body)
//
// The body is count repetitions of a u32 length and a record. The checksum excludes the magic, so a
// candidate found by searching for the magic can be confirmed without knowing what precedes it.
// Writers and readers both limit a frame, including its header, to [MaxFrame] bytes.
const (
	// FrameHeaderSize is the size of a frame header in bytes.
	FrameHeaderSize = 27
	// FrameRecordHead is the size of each record's length prefix.
	FrameRecordHead = 4
	// MaxFrame bounds a frame, header included, and its body, in bytes.
	MaxFrame = 256 << 20
	// MaxFrameRecord bounds one record of a frame, in bytes.
	MaxFrameRecord = MaxFrame - FrameHeaderSize - lengthSize

	frameMagic0, frameMagic1 = 0xCA, 0xFE
	codecMask                = 0x07
	lengthSize               = FrameRecordHead
	// maxZstdRatio is zstd's best possible compression ratio: a 4-byte block that expands to 128
	// KiB.
	maxZstdRatio = (128 << 10) / 4
)

const _ = uint(math.MaxInt32 - MaxFrame) // lengths fit their i32

// FrameMagic is the first two bytes of every frame.
var FrameMagic = [2]byte{frameMagic0, frameMagic1}

// Codec is the compression of a frame's body.
type Codec uint8

// The supported codecs.
const (
	CodecNone Codec = 0
	CodecZstd Codec = 1
)

// String returns the codec's name.
func (c Codec) String() string {
	switch c {
	case CodecNone:
		return "none"
	case CodecZstd:
		return "zstd"
	}
	return fmt.Sprintf("codec(%d)", uint8(c))
}

// FrameHeader is a decoded, internally consistent frame header.
type FrameHeader struct {
	Codec        Codec
	Count        int32 // records
	Base         int64 // offset of the first record
	Uncompressed int32 // body size
	Compressed   int32 // stored size
	CRC          uint32
}

// Size returns the length of the whole frame in bytes.
func (h FrameHeader) Size() int64 { return FrameHeaderSize + int64(h.Compressed) }

// Next returns the offset after the frame's last record.
func (h FrameHeader) Next() int64 { return h.Base + int64(h.Count) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// UpdateFrameCRC adds p to a frame's checksum. Start with [HeaderFrameCRC] and add the stored bytes
// in any number of pieces. The frame is intact if the result equals FrameHeader.CRC.
func UpdateFrameCRC(crc uint32, p []byte) uint32 { return crc32.Update(crc, castagnoli, p) }

// HeaderFrameCRC returns the checksum of the covered part of the header in b, which must be at
// least FrameHeaderSize bytes long.
func HeaderFrameCRC(b []byte) uint32 { return UpdateFrameCRC(0, b[2:23]) }

// ParseFrameHeader decodes the header at the start of b, without verifying the checksum. It returns
// ErrShort, ErrMagic, ErrCodec (including for unknown flags), ErrSequence for invalid offsets,
// ErrLength or ErrCount.
func ParseFrameHeader(b []byte) (FrameHeader, error) {
	if len(b) < FrameHeaderSize {
		return FrameHeader{}, fmt.Errorf("frame header of %d bytes, have %d: %w",
			FrameHeaderSize, len(b), ErrShort)
	}
	if b[0] != frameMagic0 || b[1] != frameMagic1 {
		return FrameHeader{}, fmt.Errorf("frame begins %#02x %#02x: %w", b[0], b[1], ErrMagic)
	}
	h := FrameHeader{
		Codec:        Codec(b[2] & codecMask),
		Count:        int32(binary.BigEndian.Uint32(b[3:])),
		Base:         int64(binary.BigEndian.Uint64(b[7:])),
		Uncompressed: int32(binary.BigEndian.Uint32(b[15:])),
		Compressed:   int32(binary.BigEndian.Uint32(b[19:])),
		CRC:          binary.BigEndian.Uint32(b[23:]),
	}
	if b[2]&^codecMask != 0 || h.Codec > CodecZstd {
		return FrameHeader{}, fmt.Errorf("frame flags %#02x: %w", b[2], ErrCodec)
	}
	return h, h.check()
}

// check verifies that the header's fields are in range and agree with each other.
func (h FrameHeader) check() error {
	storedInRange := 1 <= h.Compressed && h.Compressed <= MaxFrame-FrameHeaderSize
	bodyInRange := lengthSize <= h.Uncompressed && h.Uncompressed <= MaxFrame
	switch {
	case !storedInRange || !bodyInRange:
		return fmt.Errorf("frame of %d bytes stored as %d: %w", h.Uncompressed, h.Compressed, ErrLength)
	case h.Codec == CodecNone && h.Uncompressed != h.Compressed:
		return fmt.Errorf("plain frame of %d bytes stored as %d: %w",
			h.Uncompressed, h.Compressed, ErrLength)
	case int64(h.Uncompressed) > int64(h.Compressed)*maxZstdRatio:
		// Decompressing allocates Uncompressed bytes, so a small frame must not claim too many.
		return fmt.Errorf("frame of %d bytes stored as %d: %w", h.Uncompressed, h.Compressed, ErrLength)
	case h.Count < 1 || h.Count > h.Uncompressed/lengthSize:
		return fmt.Errorf("frame of %d records in %d bytes: %w", h.Count, h.Uncompressed, ErrCount)
	case h.Base < 0 || h.Base > math.MaxInt64-int64(h.Count):
		return fmt.Errorf("frame at offset %d: %w", h.Base, ErrSequence)
	}
	return nil
}

// Frame is a verified frame and its body.
type Frame struct {
	FrameHeader
	// Body is the decompressed body. For an uncompressed frame it aliases the input.
	Body []byte
}

// ParseFrame decodes and verifies the frame at the start of b. n is the frame's size; on error it
// is 0 unless the frame is complete but corrupt. ParseFrame allocates only to decompress.
//
// In addition to the errors of [ParseFrameHeader], it returns ErrShort, ErrChecksum, ErrCodec if
// the body fails to decompress, and ErrCount if the body does not hold Count records.
func ParseFrame(b []byte) (f Frame, n int, err error) { return parseFrame(b, true) }

// ParseDamagedFrame is like ParseFrame but skips the checksum. Use it only to diagnose corruption,
// since the result may differ from what was written.
func ParseDamagedFrame(b []byte) (f Frame, n int, err error) { return parseFrame(b, false) }

func parseFrame(b []byte, verify bool) (f Frame, n int, err error) {
	h, err := ParseFrameHeader(b)
	if err != nil {
		return Frame{}, 0, err
	}
	if int64(len(b)) < h.Size() {
		return Frame{}, 0, fmt.Errorf("frame of %d bytes, have %d: %w", h.Size(), len(b), ErrShort)
	}

	n = int(h.Size())
	stored := b[FrameHeaderSize:n:n]
	if crc := UpdateFrameCRC(HeaderFrameCRC(b), stored); verify && crc != h.CRC {
		return Frame{}, n, fmt.Errorf("frame checksum is %08x, header has %08x: %w",
			crc, h.CRC, ErrChecksum)
	}

	f = Frame{FrameHeader: h, Body: stored}
	if h.Codec == CodecZstd {
		if f.Body, err = unzstd(stored, int(h.Uncompressed)); err != nil {
			return Frame{}, n, err
		}
	}
	if err := f.checkBody(); err != nil {
		return Frame{}, n, err
	}
	return f, n, nil
}

// checkBody verifies that the body consists of exactly Count records. [Frame.Records] relies on
// that, and checks no lengths itself.
func (f Frame) checkBody() error {
	rest := f.Body
	for i := range f.Count {
		if len(rest) < lengthSize {
			return fmt.Errorf("body ends before record %d of %d: %w", i, f.Count, ErrCount)
		}
		size := binary.BigEndian.Uint32(rest)
		if uint64(size) > uint64(len(rest)-lengthSize) {
			return fmt.Errorf("record %d of %d bytes in %d: %w", i, size, len(rest)-lengthSize, ErrCount)
		}
		rest = rest[lengthSize+size:]
	}
	if len(rest) > 0 {
		return fmt.Errorf("%d bytes after %d records: %w", len(rest), f.Count, ErrCount)
	}
	return nil
}

// Record returns record i, which aliases the body, or ErrCount if i is out of range. It takes
// linear time; use [Frame.Records] to iterate.
func (f Frame) Record(i int) ([]byte, error) {
	if i >= 0 && i < int(f.Count) {
		for j, r := range f.Records() {
			if j == i {
				return r, nil
			}
		}
	}
	return nil, fmt.Errorf("record %d of %d: %w", i, f.Count, ErrCount)
}

// Origins returns the origins of the frame's records, or the zero value if it has none.
func (f Frame) Origins() (Origins, error) {
	first, err := f.Record(0)
	if err != nil {
		return Origins{}, err
	}
	r, err := ParseRecord(first)
	if err != nil {
		return Origins{}, err
	}
	value, ok := r.Fields.Get(FieldOrigins)
	if !ok {
		return Origins{}, nil
	}
	return ParseOrigins(value, int(f.Count))
}

// Records iterates over the frame's records and their indexes. The records alias the body.
func (f Frame) Records() iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		rest := f.Body
		for i := 0; len(rest) >= lengthSize; i++ {
			end := lengthSize + int(binary.BigEndian.Uint32(rest))
			if !yield(i, rest[lengthSize:end:end]) {
				return
			}
			rest = rest[end:]
		}
	}
}

// FrameWriter builds frames in place, copying each record once. For an uncompressed frame it does
// not allocate if the buffer is large enough. It is not safe for concurrent use.
//
//	w.Reset(buf[:0], base, codec)
//	w.AddRecord(key, ms, payload) // or w.Add(record); at least once
//	buf, err = w.Finish()
type FrameWriter struct {
	Level Level // compression level
	// PieceBytes, if positive, compresses each run of records of at least this size by itself, so
	// that it can be read by itself. See [Frame.Pieces].
	PieceBytes int

	buf    []byte
	start  int // index of the frame in buf
	base   int64
	count  int32
	codec  Codec
	packed []byte // scratch space for compression
}

// Reset starts a new frame, which Finish will append to dst.
func (w *FrameWriter) Reset(dst []byte, base int64, codec Codec) {
	w.start = len(dst)
	w.base = base
	w.count = 0
	w.codec = codec

	// Leave room for the header, which Finish fills in.
	var header [FrameHeaderSize]byte
	w.buf = append(dst, header[:]...)
}

// Count returns the number of records added since Reset.
func (w *FrameWriter) Count() int { return int(w.count) }

// Size returns the frame's uncompressed size so far, including the header.
func (w *FrameWriter) Size() int { return len(w.buf) - w.start }

// Add appends a record.
func (w *FrameWriter) Add(rec []byte) {
	w.buf = binary.BigEndian.AppendUint32(w.buf, uint32(len(rec)))
	w.buf = append(w.buf, rec...)
	w.count++
}

// AddRecord appends a record encoded as by [AppendRecord].
func (w *FrameWriter) AddRecord(key []byte, committedMs int64, payload []byte) {
	w.AddRecordFields(key, committedMs, nil, payload)
}

// AddRecordFields appends a record encoded as by [AppendRecordFields].
func (w *FrameWriter) AddRecordFields(key []byte, committedMs int64, fields Fields, payload []byte) {
	size := RecordSize(len(key), len(payload)) + FieldsSize(len(fields))
	w.buf = binary.BigEndian.AppendUint32(w.buf, uint32(size))
	w.buf = AppendRecordFields(w.buf, key, committedMs, fields, payload)
	w.count++
}

// Finish completes the frame and returns dst with the frame appended. The body is stored
// uncompressed if compression does not shrink it. Finish returns dst unchanged and ErrCount if
// there are no records, ErrLength if the frame exceeds MaxFrame, or ErrSequence if its offsets are
// invalid.
func (w *FrameWriter) Finish() ([]byte, error) {
	size := w.Size() - FrameHeaderSize
	if w.count == 0 {
		return w.buf[:w.start], fmt.Errorf("frame without records: %w", ErrCount)
	}
	if size > MaxFrame-FrameHeaderSize {
		return w.buf[:w.start], fmt.Errorf("frame of %d bytes: %w", size, ErrLength)
	}

	h := FrameHeader{Count: w.count, Base: w.base, Uncompressed: int32(size), Compressed: int32(size)}
	body := w.buf[w.start+FrameHeaderSize:]
	if w.codec == CodecZstd {
		if packed := w.compress(body); len(packed) < len(body) {
			h.Codec = CodecZstd
			h.Compressed = int32(len(packed))
			body = append(body[:0], packed...) // in place, since packed is shorter
		}
	}
	if err := h.check(); err != nil {
		return w.buf[:w.start], err
	}

	b := w.buf[w.start:]
	b[0], b[1], b[2] = frameMagic0, frameMagic1, byte(h.Codec)
	binary.BigEndian.PutUint32(b[3:], uint32(h.Count))
	binary.BigEndian.PutUint64(b[7:], uint64(h.Base))
	binary.BigEndian.PutUint32(b[15:], uint32(h.Uncompressed))
	binary.BigEndian.PutUint32(b[19:], uint32(h.Compressed))
	binary.BigEndian.PutUint32(b[23:], UpdateFrameCRC(HeaderFrameCRC(b), body))
	return w.buf[:w.start+FrameHeaderSize+len(body)], nil
}

// AppendFrame appends an uncompressed frame of records, starting at offset base, to dst. It panics
// if there are no records or they exceed MaxFrame.
func AppendFrame(dst []byte, base int64, records ...[]byte) []byte {
	var w FrameWriter
	w.Reset(dst, base, CodecNone)
	for _, r := range records {
		w.Add(r)
	}
	dst, err := w.Finish()
	if err != nil {
		panic("record: AppendFrame: " + err.Error())
	}
	return dst
}

// zstdDecoder is stateless and safe to share.
var zstdDecoder = sync.OnceValue(func() *zstd.Decoder {
	d, err := zstd.NewReader(nil,
		zstd.WithDecodeAllCapLimit(true), // never write more than the size in the frame's header
		zstd.WithDecoderMaxMemory(MaxFrame),
		zstd.WithDecoderLowmem(true),
	)
	if err != nil {
		panic("record: zstd: " + err.Error())
	}
	return d
})

// unzstd decompresses exactly size bytes.
func unzstd(stored []byte, size int) ([]byte, error) {
	body, err := zstdDecoder().DecodeAll(stored, make([]byte, 0, size))
	if err != nil {
		return nil, fmt.Errorf("zstd body: %v: %w", err, ErrCodec)
	}
	if len(body) != size {
		return nil, fmt.Errorf("zstd body of %d bytes, header says %d: %w", len(body), size, ErrCodec)
	}
	return body, nil
}
