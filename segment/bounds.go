package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"narad/env/vfs"
	"narad/internal/record"
)

// The bounds file records the durable extent of a log. Without it, a log that lost whole frames
// from its end, or its oldest file, would look healthy. The file has two cells, at bytes 0 and 512,
// in separate sectors so that a torn write corrupts at most one. Each cell is big-endian:
//
//	offset  size  field
//	     0     8  magic "NARADBND"
//	     8     2  version, 1
//	    10     2  1 if the checksum of the last frame is known, else 0
//	    12     4  header checksum of the frame that ends at end
//	    16     8  identity of the log (Options.Identity)
//	    24     8  oldest: base of the oldest retained segment
//	    32     8  end: offset after the last record that was synced, read back and verified
//	    40     4  CRC-32C (Castagnoli) over bytes [0:40)
//
// Both offsets were true when the cell was written and never decrease, so the maximum over the two
// cells applies. A file or cell that is missing, corrupt, stale or from another log is not an
// error; it just proves less.
const (
	// BoundsFile is the name of the bounds file in a log's directory.
	BoundsFile = "bounds"
	// BoundsCellAt is the byte offset of the second cell.
	BoundsCellAt = vfs.SectorSize
	// BoundsCellSize is the size of a cell, in bytes.
	BoundsCellSize = 44

	boundsMagic    = "NARADBND"
	boundsVersion  = 1
	boundsFileSize = BoundsCellAt + BoundsCellSize
)

// Bounds is a decoded cell of the bounds file: the log durably held offsets [Oldest, End).
type Bounds struct {
	Identity    uint64
	Oldest, End int64
	HasCRC      bool   // whether CRC is known
	CRC         uint32 // checksum of the frame that ends at End
}

// PutBounds encodes a cell into dst, which must be at least [BoundsCellSize] bytes long.
func PutBounds(dst []byte, b Bounds) {
	copy(dst, boundsMagic)
	binary.BigEndian.PutUint16(dst[8:], boundsVersion)
	var known uint16
	var crc uint32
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

// ParseBounds decodes and validates the cell at the start of src.
func ParseBounds(src []byte) (b Bounds, err error) {
	switch {
	case len(src) < BoundsCellSize:
		return b, fmt.Errorf("bounds cell of %d bytes: %w", len(src), record.ErrShort)
	case string(src[:8]) != boundsMagic:
		return b, fmt.Errorf("bounds: %w", record.ErrMagic)
	case binary.BigEndian.Uint16(src[8:]) != boundsVersion:
		version := binary.BigEndian.Uint16(src[8:])
		return b, fmt.Errorf("bounds of version %d: %w", version, record.ErrFormat)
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
	validCRC := known == 1 || (known == 0 && b.CRC == 0)
	validRange := 0 <= b.Oldest && b.Oldest <= b.End
	if !validCRC || !validRange {
		return Bounds{}, fmt.Errorf("bounds [%d, %d): %w", b.Oldest, b.End, record.ErrSequence)
	}
	return b, nil
}

// ReadBounds reads the bounds in dir for whichever log the first valid cell names. A file that is
// missing, unreadable or corrupt gives the zero value.
func ReadBounds(dir vfs.Dir) StoredBounds {
	file, _ := vfs.ReadFile(dir, BoundsFile, 2*BoundsCellAt)
	for _, at := range []int{0, BoundsCellAt} {
		if cell, err := ParseBounds(file[min(at, len(file)):]); err == nil {
			return CombineBounds(file, cell.Identity)
		}
	}
	return StoredBounds{}
}

// StoredBounds is the result of combining both cells of a bounds file. Cells holds, for each cell,
// the reason it was ignored, or nil.
type StoredBounds struct {
	Bounds
	Found  bool // at least one cell is valid; otherwise only Identity is set
	Newest int  // index of the cell with the larger End
	Cells  [2]error
}

var errOtherLog = errors.New("segment: bounds belong to another log")

// CombineBounds decodes the contents of a bounds file, ignoring cells with a different identity.
func CombineBounds(file []byte, identity uint64) (s StoredBounds) {
	s.Identity = identity
	for i := range s.Cells {
		b, err := ParseBounds(file[min(i*BoundsCellAt, len(file)):])
		if err == nil && b.Identity != identity {
			err = fmt.Errorf("%w: identity %016x", errOtherLog, b.Identity)
		}
		s.Cells[i] = err
		if err != nil {
			continue
		}

		s.Oldest = max(s.Oldest, b.Oldest)
		if !s.Found || b.End > s.End {
			s.Newest = i
			s.End = b.End
			s.HasCRC, s.CRC = b.HasCRC, b.CRC
		}
		s.Found = true
	}
	return s
}

var (
	// ErrEndMissing is the cause of a [DamageError] when the log ends before its recorded bounds.
	ErrEndMissing = errors.New("segment: end of the log is missing")
	// ErrOldestMissing is the cause of a [DamageError] when the oldest segment is missing.
	ErrOldestMissing = errors.New("segment: the oldest segment is missing")
	// ErrBoundsMissing is the cause of a [DamageError] under [Options.RequireBounds].
	ErrBoundsMissing = errors.New("segment: a replica has no valid bounds")
	// ErrOtherFrame is the cause of a [DamageError] when an intact frame is not the one that was
	// committed at its position.
	ErrOtherFrame = errors.New("segment: frame differs from the one committed")
)

// The remedies that a bounds error suggests. A replica without bounds counts as damaged.
const (
	acceptLoss  = `restore it, or stop the node and run "narad repair" to accept the loss`
	awaitRefill = "this copy is refilled from another replica, so do not delete the " + BoundsFile + " file"
)

// boundsError returns the DamageError for a log that contradicts its bounds. format and args say
// how.
func (l *Log) boundsError(file string, at int64, cause error, format string, args ...any) error {
	remedy := acceptLoss
	if l.opt.Replica {
		remedy = awaitRefill
	}
	detail := fmt.Sprintf(format, args...)
	return &DamageError{File: file, At: at, Cause: fmt.Errorf("%w: %s; %s", cause, detail, remedy)}
}

// checkOldest splits off the segments below oldest, which an interrupted removal left behind. A
// segment starting at oldest must exist, unless the log never had one.
func (l *Log) checkOldest(oldest int64) (leftovers []*segment, err error) {
	n := 0
	for n < len(l.segs) && l.segs[n].base < oldest {
		n++
	}
	startsAtOldest := n < len(l.segs) && l.segs[n].base == oldest
	neverWritten := len(l.segs) == 0 && oldest == 0
	if !startsAtOldest && !neverWritten {
		return nil, l.boundsError(fileName(oldest), 0, ErrOldestMissing,
			"log should start at offset %d", oldest)
	}
	leftovers = l.segs[:n:n]
	l.segs = l.segs[n:]
	return leftovers, nil
}

// boundary observes a scan of the newest segment to check it against the recorded end.
type boundary struct {
	Bounds
	found *scanned // the frame that ends at End
	over  *scanned // a frame that straddles End
}

// frame observes the next frame of the scan.
func (b *boundary) frame(f scanned) {
	switch {
	case f.Next() == b.End:
		b.found = f.copyTo(b.found)
	case f.Base < b.End && f.Next() > b.End:
		b.over = f.copyTo(b.over)
	}
}

// otherFrame describes an intact frame that contradicts the recorded end. A corrupt frame there
// loses only its own offsets.
func (b boundary) otherFrame() (at int64, detail string, found bool) {
	switch {
	case b.over != nil:
		return b.over.at, fmt.Sprintf("expected a frame boundary at offset %d", b.End), true
	case b.found != nil && b.HasCRC && b.found.CRC != b.CRC:
		return b.found.at, fmt.Sprintf("checksum is %08x, expected %08x", b.found.CRC, b.CRC), true
	}
	return 0, "", false
}

// checkEnd returns an error if the segment, which ends at byte at and offset next, stops short of
// the recorded end or has a different frame there.
func (l *Log) checkEnd(b boundary, name string, at, next int64) error {
	if next < b.End {
		return l.boundsError(name, at, ErrEndMissing, "next offset was %d and is now %d", b.End, next)
	}
	if at, detail, found := b.otherFrame(); found {
		return l.boundsError(name, at, ErrOtherFrame, "%s", detail)
	}
	return nil
}

// checkSealed checks the last frame of sealed segment s against the recorded end. It is used when
// the newest segment is empty.
func (l *Log) checkSealed(s *segment, b Bounds) error {
	if !b.HasCRC || b.End != s.end {
		return nil
	}
	file, err := l.dir.Open(s.name())
	if err != nil {
		return err
	}
	defer file.Close()
	if x, _ := l.loadIndex(s, file); x != nil && x.LastCRC == b.CRC {
		return nil // the index saves a scan
	}

	last := boundary{Bounds: b}
	scan := scanner{file: file, name: s.name(), size: s.size, limit: s.end}
	if _, err := scan.scan(s.base, last.frame); err != nil {
		return err
	}
	if last.found == nil {
		return nil // corrupt, which reads will report
	}
	if compacted, err := scan.mayBeCompacted(last.found); err != nil || compacted {
		return err // the bounds describe the frame that was committed
	}
	return l.checkEnd(last, s.name(), s.size, s.end)
}
