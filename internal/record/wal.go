package record

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

// A WAL frame, big-endian:
//
//	offset  size  field
//	     0     4  magic     0x4e57414c, "NWAL"
//	     4     4  length    of the payload, 1 … MaxWALRecord
//	     8     2  stamp     0, except in the first frame of a write; see [StampWALFrame]
//	    10     6  sequence  dense, so a reader knows which one must come next
//	    16     4  checksum  CRC-32 (IEEE) of the payload, XOR the stamp
//	    20     …  payload
//
// The header has no checksum of its own. The magic and sequence number are checked against their
// expected values, and a corrupt length makes the checksum cover the wrong bytes.
const (
	WALMagic      = 0x4e57414c
	WALHeaderSize = 20
	// MaxWALRecord is the size in bytes of the largest payload that a frame carries.
	MaxWALRecord = 16 << 20
	// walSequenceMask selects the bits of a sequence number that a frame stores.
	walSequenceMask = 1<<48 - 1
)

// Errors returned by ParseWALFrame. They are preallocated because readers hit ErrShort at the end
// of every buffer.
var (
	errWALShort    = fmt.Errorf("wal frame: %w", ErrShort)
	errWALMagic    = fmt.Errorf("wal frame: %w", ErrMagic)
	errWALLength   = fmt.Errorf("wal frame: %w", ErrLength)
	errWALSequence = fmt.Errorf("wal frame: %w", ErrSequence)
	errWALChecksum = fmt.Errorf("wal frame: %w", ErrChecksum)
)

// WALHeader is a decoded WAL frame header. Only its magic and the range of its length have been
// checked.
type WALHeader struct {
	Length   int // payload size in bytes
	Sequence uint64
	Checksum uint32 // of the payload
	Stamp    uint16
}

// Size returns the size in bytes of the frame that the header describes.
func (h WALHeader) Size() int { return WALHeaderSize + h.Length }

// AppendWALFrame appends a frame holding payload, with sequence number seq, to dst. It panics if
// payload is empty or longer than MaxWALRecord, because such a frame could not be read back.
func AppendWALFrame(dst []byte, seq uint64, payload []byte) []byte {
	return AppendSummedWALFrame(dst, seq, payload, WALChecksum(payload))
}

// AppendSummedWALFrame is like AppendWALFrame but takes a precomputed checksum.
func AppendSummedWALFrame(dst []byte, seq uint64, payload []byte, checksum uint32) []byte {
	if len(payload) == 0 || len(payload) > MaxWALRecord {
		panic(fmt.Sprintf("record: a WAL frame cannot carry %d bytes", len(payload)))
	}
	dst = binary.BigEndian.AppendUint32(dst, WALMagic)
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(payload)))
	dst = binary.BigEndian.AppendUint64(dst, seq&walSequenceMask)
	dst = binary.BigEndian.AppendUint32(dst, checksum)
	return append(dst, payload...)
}

// StampWALFrame gives the unstamped frame at the start of b a stamp, which says that all earlier
// frames were durable before this one was written. stamp must not be 0.
func StampWALFrame(b []byte, stamp uint16) {
	binary.BigEndian.PutUint16(b[8:], stamp)
	binary.BigEndian.PutUint32(b[16:], binary.BigEndian.Uint32(b[16:])^uint32(stamp))
}

// WALHeaderChecksum returns [WALHeader.Checksum] of a header that may be too corrupt to parse. b
// must have at least WALHeaderSize bytes.
func WALHeaderChecksum(b []byte) uint32 {
	return binary.BigEndian.Uint32(b[16:]) ^ uint32(binary.BigEndian.Uint16(b[8:]))
}

// WALChecksum returns the checksum of a payload in a WAL frame.
func WALChecksum(payload []byte) uint32 { return crc32.ChecksumIEEE(payload) }

// ParseWALHeader parses the header at the start of b. It returns ErrShort, ErrMagic or ErrLength.
func ParseWALHeader(b []byte) (h WALHeader, err error) {
	if len(b) < WALHeaderSize {
		return h, errWALShort
	}
	if binary.BigEndian.Uint32(b) != WALMagic {
		return h, errWALMagic
	}
	length := binary.BigEndian.Uint32(b[4:])
	if length == 0 || length > MaxWALRecord {
		return h, errWALLength
	}
	return WALHeader{
		Length:   int(length),
		Sequence: binary.BigEndian.Uint64(b[8:]) & walSequenceMask,
		Checksum: WALHeaderChecksum(b),
		Stamp:    binary.BigEndian.Uint16(b[8:]),
	}, nil
}

// ParseWALFrame parses the frame at the start of b, which must have sequence number wantSeq. It
// returns the payload, which aliases b, and the frame's size. Errors are detected in this order:
// ErrShort in the header, ErrMagic, ErrLength, ErrSequence, ErrShort in the payload, ErrChecksum.
func ParseWALFrame(b []byte, wantSeq uint64) (payload []byte, n int, err error) {
	h, err := ParseWALHeader(b)
	if err != nil {
		return nil, 0, err
	}
	if h.Sequence != wantSeq&walSequenceMask {
		return nil, 0, errWALSequence
	}
	if len(b) < h.Size() {
		return nil, 0, errWALShort
	}
	payload = b[WALHeaderSize:h.Size():h.Size()]
	if WALChecksum(payload) != h.Checksum {
		return nil, 0, errWALChecksum
	}
	return payload, h.Size(), nil
}

// A prepared WAL segment is zero-filled and ends with this trailer:
//
//	offset    size  field
//	limit        8  magic  "NWPREP01", the last two characters are the version
//	limit+8      8  limit  bytes of the file before the trailer, big-endian
//
// Frames are written below limit. Storing the limit ties the trailer to the file's size, so that
// lookalike bytes elsewhere are not mistaken for one.
const (
	WALTrailerMagic = "NWPREP01"
	WALTrailerSize  = 16
)

// Errors returned by ParseWALTrailer.
var (
	errWALTrailer      = fmt.Errorf("wal trailer: %w", ErrMagic)
	errWALTrailerLimit = fmt.Errorf("wal trailer: %w", ErrLength)
)

// AppendWALTrailer appends the trailer that belongs at offset limit to dst.
func AppendWALTrailer(dst []byte, limit int64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, WALTrailerMagic...), uint64(limit))
}

// ParseWALTrailer parses b, the last WALTrailerSize bytes of a file. It returns ErrMagic if they
// are not a trailer, and ErrLength if the trailer does not match fileSize.
func ParseWALTrailer(b []byte, fileSize int64) (limit int64, err error) {
	if len(b) != WALTrailerSize || string(b[:8]) != WALTrailerMagic {
		return 0, errWALTrailer
	}
	if binary.BigEndian.Uint64(b[8:]) != uint64(fileSize-WALTrailerSize) {
		return 0, errWALTrailerLimit
	}
	return fileSize - WALTrailerSize, nil
}

// WALEndName is the file in which the owner of a WAL may note how far the log was synced. It holds
// one frame, whose payload is that sequence number (u64, big-endian) and then the owner's data.
const WALEndName = "progress"

// AppendWALEnd appends the contents of that file to dst. The records below next were durable.
func AppendWALEnd(dst []byte, next uint64, data []byte) []byte {
	payload := binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(data)), next)
	return AppendWALFrame(dst, 0, append(payload, data...))
}

// ParseWALEnd decodes that file, and ignores what follows its frame. next is 0 if it is invalid.
func ParseWALEnd(b []byte) (next uint64, data []byte) {
	payload, _, err := ParseWALFrame(b, 0)
	if err != nil || len(payload) < 8 {
		return 0, nil
	}
	return binary.BigEndian.Uint64(payload), payload[8:]
}

// The WAL names file, big-endian:
//
//	 0  8  magic  "NWNAME02", the last two characters are the version
//	 8  4  count  at least 1
//	12     count × (u64 first record of that name, u64 name, u16 stamp), by first record
//	 …  4  CRC-32C of everything before it
//
// Each name is the [Origin.Log] of the records from its first record up to the next name's. A file
// without stamps has version 01, and lacks that field.
const (
	walNamesMagic        = "NWNAME01"
	walStampedNamesMagic = "NWNAME02"
	walNamesHead         = len(walNamesMagic) + 4
	walNameSize          = 16
)

// WALName is one of a WAL's names, and the first record that it applies to.
type WALName struct {
	First uint64
	Name  uint64 // never 0
	Stamp uint16 // see [StampWALFrame]; unlike the name, it is kept from clients
}

func (n WALName) hasStamp() bool { return n.Stamp != 0 }

// AppendWALNames appends the encoded names file to dst. There must be at least one name.
func AppendWALNames(dst []byte, names []WALName) []byte {
	start := len(dst)
	stamped := slices.ContainsFunc(names, WALName.hasStamp)
	if stamped {
		dst = append(dst, walStampedNamesMagic...)
	} else {
		dst = append(dst, walNamesMagic...)
	}
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(names)))
	for _, n := range names {
		dst = binary.BigEndian.AppendUint64(dst, n.First)
		dst = binary.BigEndian.AppendUint64(dst, n.Name)
		if stamped {
			dst = binary.BigEndian.AppendUint16(dst, n.Stamp)
		}
	}
	return binary.BigEndian.AppendUint32(dst, crc32.Checksum(dst[start:], castagnoli))
}

// ParseWALNames decodes a names file. It returns ErrShort, ErrMagic, ErrLength, ErrChecksum or
// ErrFormat.
func ParseWALNames(b []byte) ([]WALName, error) {
	stamped, nameSize := false, uint64(walNameSize)
	switch {
	case len(b) < walNamesHead+4:
		return nil, fmt.Errorf("WAL names file of %d bytes: %w", len(b), ErrShort)
	case string(b[:len(walNamesMagic)]) == walStampedNamesMagic:
		stamped, nameSize = true, walNameSize+2
	case string(b[:len(walNamesMagic)]) != walNamesMagic:
		return nil, fmt.Errorf("WAL names file: %w", ErrMagic)
	}

	count := uint64(binary.BigEndian.Uint32(b[len(walNamesMagic):]))
	if uint64(len(b)) != uint64(walNamesHead)+nameSize*count+4 {
		return nil, fmt.Errorf("WAL names file has %d names in %d bytes: %w", count, len(b), ErrLength)
	}
	body := b[:len(b)-4]
	if crc := crc32.Checksum(body, castagnoli); crc != binary.BigEndian.Uint32(b[len(body):]) {
		return nil, fmt.Errorf("WAL names file: %w", ErrChecksum)
	}

	names := make([]WALName, 0, count)
	for body = body[walNamesHead:]; len(body) > 0; body = body[nameSize:] {
		n := WALName{First: binary.BigEndian.Uint64(body), Name: binary.BigEndian.Uint64(body[8:])}
		if stamped {
			n.Stamp = binary.BigEndian.Uint16(body[walNameSize:])
		}
		ascending := len(names) == 0 || names[len(names)-1].First < n.First
		if n.Name == 0 || !ascending {
			return nil, fmt.Errorf("WAL name %#x starting at record %d: %w", n.Name, n.First, ErrFormat)
		}
		names = append(names, n)
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("WAL names file has no names: %w", ErrLength)
	}
	if stamped && !slices.ContainsFunc(names, WALName.hasStamp) {
		return nil, fmt.Errorf("WAL names file has no stamp: %w", ErrFormat)
	}
	return names, nil
}
