package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"narad/env/vfs"
	"narad/internal/record"
)

// The file bounds records how far a log durably goes. Without it, a log that lost whole frames at
// its end, or its oldest file, would look healthy. The file has two cells, at bytes 0 and 512. They
// are in different sectors, so a torn write damages only one. A cell, big-endian:
//
//	offset  size  field
//	     0     8  magic "NARADBND"
//	     8     2  version, 1
//	    10     2  1 when the checksum of the last frame is known, else 0
//	    12     4  checksum of the frame that ends at end, as in its header
//	    16     8  identity of the log (Options.Identity)
//	    24     8  oldest: base of the oldest segment that retention has left
//	    32     8  end: offset after the last record that was synced, read back and verified
//	    40     4  CRC-32C (Castagnoli) over bytes [0:40)
//
// Both numbers were true when the cell was written, and neither ever falls: the larger ones of both
// cells count. A file or cell that is missing, damaged, older, or from another log proves nothing
// and is no error.
const (
	// BoundsFile is the name of the file in the directory of a log.
	BoundsFile = "bounds"
	// BoundsCellAt is the distance between its two cells, in bytes.
	BoundsCellAt = vfs.SectorSize
	// BoundsCellSize is the size of a cell, in bytes.
	BoundsCellSize = 44

	boundsMagic    = "NARADBND"
	boundsVersion  = 1
	boundsFileSize = BoundsCellAt + BoundsCellSize
)

// Bounds is the content of a cell.
type Bounds struct {
	Identity    uint64
	Oldest, End int64
	HasCRC      bool   // CRC is known
	CRC         uint32 // of the frame that ends at End
}

// PutBounds encodes a cell into dst, which has at least BoundsCellSize bytes.
func PutBounds(dst []byte, b Bounds) {
	copy(dst, boundsMagic)
	binary.BigEndian.PutUint16(dst[8:], boundsVersion)
	known, crc := uint16(0), uint32(0)
	if b.HasCRC {
		known, crc = 1, b.CRC
	}
	binary.BigEndian.PutUint16(dst[10:], known)
	binary.BigEndian.PutUint32(dst[12:], crc)
	binary.BigEndian.PutUint64(dst[16:], b.Identity)
	binary.BigEndian.PutUint64(dst[24:], uint64(b.Oldest))
	binary.BigEndian.PutUint64(dst[32:], uint64(b.End))
	binary.BigEndian.PutUint32(dst[40:], crc32.Checksum(dst[:40], castagnoli))
}

// ParseBounds decodes the cell at the start of src. Errors are those of package record.
func ParseBounds(src []byte) (b Bounds, err error) {
	switch {
	case len(src) < BoundsCellSize:
		return b, fmt.Errorf("bounds cell of %d bytes: %w", len(src), record.ErrShort)
	case string(src[:8]) != boundsMagic:
		return b, fmt.Errorf("bounds: %w", record.ErrMagic)
	case binary.BigEndian.Uint16(src[8:]) != boundsVersion:
		return b, fmt.Errorf("bounds of version %d: %w", binary.BigEndian.Uint16(src[8:]), record.ErrFormat)
	case crc32.Checksum(src[:40], castagnoli) != binary.BigEndian.Uint32(src[40:]):
		return b, fmt.Errorf("bounds: %w", record.ErrChecksum)
	}
	b = Bounds{
		Identity: binary.BigEndian.Uint64(src[16:]),
		Oldest:   int64(binary.BigEndian.Uint64(src[24:])),
		End:      int64(binary.BigEndian.Uint64(src[32:])),
		HasCRC:   src[11] == 1,
		CRC:      binary.BigEndian.Uint32(src[12:]),
	}
	known := binary.BigEndian.Uint16(src[10:])
	if known > 1 || known == 0 && b.CRC != 0 || b.Oldest < 0 || b.End < b.Oldest {
		return Bounds{}, fmt.Errorf("bounds [%d, %d): %w", b.Oldest, b.End, record.ErrSequence)
	}
	return b, nil
}

// StoredBounds is the combined content of both cells of a bounds file.
type StoredBounds struct {
	Bounds
	Found  bool // at least one cell counts; otherwise only Identity is set
	Newest int  // the cell with the larger End
	Cells  [2]error
}

// errOtherLog is the reason why a cell of another log does not count.
var errOtherLog = errors.New("segment: bounds of another log")

// CombineBounds decodes the cells of a bounds file. Only cells with the given identity count.
func CombineBounds(file []byte, identity uint64) (s StoredBounds) {
	s.Identity = identity
	for i := range s.Cells {
		b, err := ParseBounds(file[min(i*BoundsCellAt, len(file)):])
		if err == nil && b.Identity != identity {
			err = fmt.Errorf("%w: identity %016x", errOtherLog, b.Identity)
		}
		if s.Cells[i] = err; err != nil {
			continue
		}
		s.Oldest = max(s.Oldest, b.Oldest)
		if !s.Found || b.End > s.End {
			s.End, s.HasCRC, s.CRC, s.Newest = b.End, b.HasCRC, b.CRC, i
		}
		s.Found = true
	}
	return s
}
