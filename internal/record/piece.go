package record

import (
	"encoding/binary"
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// Piece is a run of whole records in a frame that can be decoded without the rest of the frame. It
// has no checksum of its own.
type Piece struct {
	Count        int // records
	Stored       int // bytes in the file
	Uncompressed int // bytes of the body
}

// Pieces divides the frame into pieces, given its stored bytes. An uncompressed frame is cut after
// every size bytes or more. A compressed one is cut where its writer cut it (see
// [FrameWriter.PieceBytes]), and is otherwise one piece.
func (f Frame) Pieces(stored []byte, size int) []Piece {
	var pieces []Piece
	for body := f.Body; len(body) > 0; {
		var p Piece
		if f.Codec == CodecNone {
			p.Count, p.Uncompressed = takeRecords(body, size)
			p.Stored = p.Uncompressed
		} else {
			p = compressedPiece(body, stored)
		}
		pieces = append(pieces, p)
		body = body[p.Uncompressed:]
		stored = stored[p.Stored:]
	}
	return pieces
}

// compressedPiece returns the piece that the first zstd frame in stored makes up. body is the
// decompressed form of stored.
func compressedPiece(body, stored []byte) (p Piece) {
	var content int
	p.Stored, content = measureZstd(stored)
	p.Count, p.Uncompressed = takeRecords(body, content)
	if content == 0 || p.Uncompressed != content {
		// No size is declared, or a record straddles the cut, so the rest stays together.
		p.Count, p.Uncompressed = takeRecords(body, len(body))
		p.Stored = len(stored)
	}
	return p
}

// ParsePiece decodes the stored bytes of a piece, whose first record is at offset base, as a frame.
// The caller must have verified the bytes. It returns ErrCodec or ErrCount if they do not match p.
func ParsePiece(stored []byte, p Piece, base int64, codec Codec) (f Frame, err error) {
	f.FrameHeader = FrameHeader{Codec: codec, Base: base, Count: int32(p.Count)}
	f.Body = stored
	if codec == CodecZstd {
		if f.Body, err = unzstd(stored, p.Uncompressed); err != nil {
			return Frame{}, err
		}
	}
	if err := f.checkBody(); err != nil {
		return Frame{}, fmt.Errorf("piece at offset %d: %w", base, err)
	}
	return f, nil
}

// takeRecords measures the shortest run of records at the start of a valid body that has at least
// size bytes, or else the whole body.
func takeRecords(body []byte, size int) (count, bytes int) {
	for bytes < len(body) && bytes < size {
		bytes += lengthSize + int(binary.BigEndian.Uint32(body[bytes:]))
		count++
	}
	return count, bytes
}

// measureZstd returns the length of the first zstd frame in b (RFC 8878, section 3.1.1) and the
// size of its content. The size is 0 if the frame is malformed or does not declare one.
func measureZstd(b []byte) (length, content int) {
	const (
		blockHeaderSize = 3
		blockRLE        = 1 // the type of a block that repeats one byte
		checksumSize    = 4
	)
	var h zstd.Header
	err := h.Decode(b)
	if err != nil || !h.HasFCS || h.FrameContentSize > MaxFrame {
		return 0, 0
	}

	length = h.HeaderSize
	for last := false; !last; {
		if len(b)-length < blockHeaderSize {
			return 0, 0
		}
		// A block header is 24 bits, little-endian: a last-block flag, two bits of type and the
		// size.
		header := int(b[length]) | int(b[length+1])<<8 | int(b[length+2])<<16
		last = header&1 != 0
		kind := (header >> 1) & 3
		size := header >> 3
		if kind == blockRLE {
			size = 1 // only the repeated byte is stored
		}
		length += blockHeaderSize + size
	}
	if h.HasCheckSum {
		length += checksumSize
	}
	if length > len(b) {
		return 0, 0
	}
	return length, int(h.FrameContentSize)
}

// compress returns body as one zstd frame, or as one for each piece. A decoder takes consecutive
// zstd frames for a single stream, so readers need not know about pieces.
func (w *FrameWriter) compress(body []byte) []byte {
	w.packed = w.packed[:0]
	for len(body) > 0 {
		n := len(body)
		if w.PieceBytes > 0 {
			_, n = takeRecords(body, w.PieceBytes)
		}
		w.packed = w.Level.encoder().EncodeAll(body[:n], w.packed)
		body = body[n:]
	}
	return w.packed
}
