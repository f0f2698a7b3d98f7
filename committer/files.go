package committer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"narad/env/vfs"
)

// Names of the state files in a partition's directory.
const (
	AheadFile  = "consumer.ahead"
	OffsetFile = "consumer.offset"
)

const offsetSize = 8

// CorruptError describes an unusable slot or state file. Recovery treats it as absent.
type CorruptError struct {
	File   string // name within the partition's directory
	Offset int64  // byte offset of the slot
	Cause  error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s at %d: %v", e.File, e.Offset, e.Cause)
}

func (e *CorruptError) Unwrap() error { return e.Cause }

// SlotReport describes one slot of consumer.ahead.
type SlotReport struct {
	Identity uint64
	Sequence uint64
	State    State
	// Err is a *[CorruptError] if the slot is unusable. The fields above are then zero, unless the
	// cause is [ErrForeign].
	Err error
	// Lost explains why a usable slot was not chosen. It is empty for the chosen one.
	Lost string

	raw []byte // the record's bytes, padded to whole sectors
	// unverifiedFrontier is the frontier field of a corrupt slot, and -1 for any other.
	unverifiedFrontier int64
}

// Slots describes a consumer.ahead file.
type Slots struct {
	Exists bool
	Size   int64
	Slot   [slotCount]SlotReport
	// Newest is the index of the slot that recovery uses, or -1 if neither is usable.
	Newest int
}

// ReadSlots reads consumer.ahead in dir without modifying it. If identity is zero, slots with any
// identity are usable. A missing or corrupt file is described in the result; only I/O errors are
// returned.
func ReadSlots(dir vfs.Dir, identity uint64) (Slots, error) {
	f, err := dir.Open(AheadFile)
	if errors.Is(err, fs.ErrNotExist) {
		return chooseSlots(nil, identity), nil
	}
	if err != nil {
		return Slots{}, fmt.Errorf("committer: open %s: %w", AheadFile, err)
	}
	defer f.Close()
	return readSlots(f, identity)
}

// readSlots reads the file twice if a slot is corrupt, because one bad read would undo its acks.
func readSlots(f vfs.File, identity uint64) (Slots, error) {
	first, err := readSlotsOnce(f, identity)
	if err != nil || first.corrupt() == 0 {
		return first, err
	}
	second, err := readSlotsOnce(f, identity)
	if err != nil || second.corrupt() < first.corrupt() {
		return second, err
	}
	return first, nil
}

// corrupt returns the number of slots that are neither usable nor blank.
func (s Slots) corrupt() (n int) {
	for _, slot := range s.Slot {
		if slot.Err != nil && !errors.Is(slot.Err, ErrBlank) {
			n++
		}
	}
	return n
}

func readSlotsOnce(f vfs.File, identity uint64) (Slots, error) {
	size, err := f.Size()
	if err != nil {
		return Slots{}, fmt.Errorf("committer: size of %s: %w", AheadFile, err)
	}
	data := make([]byte, min(size, aheadSize))
	n, err := f.ReadAt(data, 0)
	if err == io.EOF && n == len(data) {
		err = nil // ReadAt may report EOF along with a full read
	}
	if err != nil {
		return Slots{}, fmt.Errorf("committer: read %s: %w", AheadFile, err)
	}

	s := chooseSlots(data, identity)
	s.Exists = true
	s.Size = size
	return s, nil
}

// chooseSlots decodes the possibly truncated contents of consumer.ahead and picks the newest slot.
func chooseSlots(data []byte, identity uint64) Slots {
	s := Slots{Newest: noSlot}
	for i := range s.Slot {
		lo := min(len(data), i*slotSize)
		s.Slot[i] = reportSlot(data[lo:min(len(data), lo+slotSize)], i, identity)
		if s.Slot[i].Err != nil {
			continue
		}
		if s.Newest == noSlot {
			s.Newest = i
			continue
		}
		winner, loser := s.Newest, i
		if newer(s.Slot[i], s.Slot[s.Newest]) {
			winner, loser = i, s.Newest
		}
		s.Newest = winner
		s.Slot[loser].Lost = lostTo(s.Slot[loser], s.Slot[winner])
	}
	return s
}

// reportSlot decodes the slot with the given index, and checks its identity unless identity is
// zero.
func reportSlot(slot []byte, index int, identity uint64) SlotReport {
	r, err := decodeSlot(slot)
	report := SlotReport{Identity: r.identity, Sequence: r.seq, State: r.state}
	report.unverifiedFrontier = -1
	if err == nil {
		report.raw = rawRecord(slot)
	} else if !errors.Is(err, ErrBlank) && len(slot) >= headerSize {
		report.unverifiedFrontier = int64(binary.LittleEndian.Uint64(slot[frontierAt:]))
	}
	if err == nil && identity != 0 && r.identity != identity {
		err = fmt.Errorf("%w: %016x", ErrForeign, r.identity)
	}
	if err != nil {
		report.Err = &CorruptError{File: AheadFile, Offset: int64(index) * slotSize, Cause: err}
	}
	return report
}

// rawRecord returns a valid slot's record as it was written, without the remains of older records,
// for the prime to write again.
func rawRecord(slot []byte) []byte {
	length := headerSize + int(binary.LittleEndian.Uint32(slot[lengthAt:]))
	sectors := (length + vfs.SectorSize - 1) / vfs.SectorSize
	raw := make([]byte, sectors*vfs.SectorSize)
	copy(raw, slot[:length])
	return raw
}

// newer reports whether a supersedes b: by sequence number, then by frontier.
func newer(a, b SlotReport) bool {
	if a.Sequence != b.Sequence {
		return a.Sequence > b.Sequence
	}
	return a.State.Committed > b.State.Committed
}

// lostTo returns the text for SlotReport.Lost.
func lostTo(loser, winner SlotReport) string {
	if loser.Sequence == winner.Sequence {
		return fmt.Sprintf("same sequence %d, lower or equal frontier", loser.Sequence)
	}
	return fmt.Sprintf("sequence %d is below %d", loser.Sequence, winner.Sequence)
}

// Causes of a [CorruptError] for consumer.offset.
var (
	// ErrSize means that the file is not 8 bytes long.
	ErrSize = errors.New("consumer.offset has the wrong size")
	// ErrFrontier means that the file holds a value below -1.
	ErrFrontier = errors.New("consumer.offset holds an invalid frontier")
)

func decodeOffset(b []byte) (int64, error) {
	if len(b) != offsetSize {
		return -1, fmt.Errorf("%w: %d bytes", ErrSize, len(b))
	}
	v := int64(binary.BigEndian.Uint64(b))
	if v < -1 {
		return -1, fmt.Errorf("%w: %d", ErrFrontier, v)
	}
	return v, nil
}

func encodeOffset(frontier int64) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(frontier))
}

// readOffset reads consumer.offset in dir. The frontier is -1 if the file is missing or invalid; in
// the latter case invalid says why. err is an I/O error.
func readOffset(dir vfs.Dir) (frontier int64, invalid, err error) {
	f, err := dir.Open(OffsetFile)
	if errors.Is(err, fs.ErrNotExist) {
		return -1, nil, nil
	}
	if err != nil {
		return -1, nil, fmt.Errorf("committer: open %s: %w", OffsetFile, err)
	}
	defer f.Close()

	data := make([]byte, offsetSize+1) // the extra byte detects an oversized file
	n, err := f.ReadAt(data, 0)
	if err != nil && err != io.EOF {
		return -1, nil, fmt.Errorf("committer: read %s: %w", OffsetFile, err)
	}
	if n == 0 {
		return -1, nil, nil // an empty file counts as missing
	}

	frontier, cause := decodeOffset(data[:n])
	if cause != nil {
		return -1, &CorruptError{File: OffsetFile, Cause: cause}, nil
	}
	return frontier, nil, nil
}
