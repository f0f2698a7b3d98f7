package metastore

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
)

// On-disk format constants. They must never change.
const (
	headerSize      = 64
	cellsAt         = 48 // offset of the two cells in a journal header
	cellSize        = 8
	entryHeaderSize = 16
	// The versions have one layout, and differ in the records that they may hold.
	oldestVersion   = 2 // the oldest that is read
	newestVersion   = 4 // the one that is written
	snapshotMagic   = "NARADMSS"
	journalMagic    = "NARADMSJ"
	maxEntryPayload = maxChangeBytes
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// identity ties together the files of one store.
type identity [16]byte

// header is the start of a snapshot or journal. The package comment has the layout.
type header struct {
	store    identity
	sequence uint64
	topics   uint32
	payload  uint32
}

// appendHeader appends a header and its payload. The checksum covers both.
func appendHeader(dst []byte, magic string, h header, payload []byte) []byte {
	start := len(dst)
	dst = append(dst, magic...)
	dst = binary.LittleEndian.AppendUint16(dst, newestVersion)
	dst = append(dst, 0, 0, 0, 0, 0, 0) // two zeros, and room for the checksum
	dst = append(dst, h.store[:]...)
	dst = binary.LittleEndian.AppendUint64(dst, h.sequence)
	dst = binary.LittleEndian.AppendUint32(dst, h.topics)
	dst = binary.LittleEndian.AppendUint32(dst, h.payload)
	dst = append(dst, make([]byte, headerSize-cellsAt)...)
	dst = append(dst, payload...)
	binary.LittleEndian.PutUint32(dst[start+12:], headerSum(dst[start:]))
	return dst
}

func headerSum(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[16:])
}

// parseHeader reads a header whose checksum covers all of b.
func parseHeader(file, magic string, b []byte) (header, error) {
	corrupt := func(offset int64, format string, a ...any) (header, error) {
		return header{}, &CorruptError{file, offset, fmt.Sprintf(format, a...)}
	}
	if len(b) < headerSize {
		return corrupt(0, "%d bytes is too short for a header", len(b))
	}
	if string(b[:8]) != magic {
		return corrupt(0, "magic %q, expected %q", b[:8], magic)
	}
	version := binary.LittleEndian.Uint16(b[8:])
	if version < 1 || version > newestVersion {
		return corrupt(8, "version %d, this binary supports %d to %d",
			version, oldestVersion, newestVersion)
	}
	if got, want := headerSum(b), binary.LittleEndian.Uint32(b[12:]); got != want {
		return corrupt(12, "checksum %08x, expected %08x", got, want)
	}
	if version < oldestVersion { // after the checksum, so that a flipped bit counts as corruption
		return header{}, &OldFormatError{File: file, Format: int(version), Oldest: oldestVersion}
	}
	h := header{
		store:    identity(b[16:32]),
		sequence: binary.LittleEndian.Uint64(b[32:]),
		topics:   binary.LittleEndian.Uint32(b[40:]),
		payload:  binary.LittleEndian.Uint32(b[44:]),
	}
	return h, nil
}

// parseJournalHeader reads the header of a journal. confirmed is the last confirmed change.
func parseJournalHeader(journal []byte) (h header, confirmed uint64, err error) {
	var fixed [headerSize]byte
	n := copy(fixed[:], journal)
	cells := [headerSize - cellsAt]byte(fixed[cellsAt:])
	clear(fixed[cellsAt:]) // the checksum does not cover them
	if h, err = parseHeader(journalName, journalMagic, fixed[:n]); err != nil {
		return header{}, 0, err
	}
	confirmed = h.sequence
	for i := range uint64(2) {
		// A cell is valid if encoding its number again gives the same bytes, checksum included.
		cell := [cellSize]byte(cells[i*cellSize:])
		last := h.sequence + uint64(binary.LittleEndian.Uint32(cell[:]))
		if cell == h.cell(last) && last%2 == i {
			confirmed = max(confirmed, last)
		}
	}
	return h, confirmed, nil
}

// cell returns the bytes that confirm all changes up to last. They go in cell last%2.
func (h header) cell(last uint64) (c [cellSize]byte) {
	binary.LittleEndian.PutUint32(c[:], uint32(last-h.sequence))
	sum := crc32.Checksum(h.store[:], castagnoli)
	sum = crc32.Update(sum, castagnoli, binary.LittleEndian.AppendUint64(nil, last))
	binary.LittleEndian.PutUint32(c[4:], sum)
	return c
}

// checkConfirmed returns an error if a change after last, the last one found, was confirmed. at is
// the offset where the journal ends.
func checkConfirmed(at int64, last, confirmed uint64) error {
	if last >= confirmed {
		return nil
	}
	why := fmt.Sprintf("no entry here, and changes up to %d were confirmed", confirmed)
	return &CorruptError{journalName, at, why}
}

// encodeSnapshot returns the bytes of a snapshot file.
func encodeSnapshot(store identity, s *State) ([]byte, error) {
	payload, err := encodeJSON(s.stored())
	if err != nil {
		return nil, err
	}
	if len(payload) > maxSnapshotSize-headerSize {
		return nil, fmt.Errorf("the snapshot of %d topics takes more than %d bytes", s.Topics(), maxSnapshotSize)
	}
	h := header{
		store: store, sequence: s.sequence,
		topics: uint32(s.Topics()), payload: uint32(len(payload)),
	}
	return appendHeader(nil, snapshotMagic, h, payload), nil
}

// parseSnapshot reads a snapshot file.
func parseSnapshot(b []byte) (identity, *State, error) {
	corrupt := func(offset int64, why string) (identity, *State, error) {
		return identity{}, nil, &CorruptError{snapshotName, offset, why}
	}
	h, err := parseHeader(snapshotName, snapshotMagic, b)
	if err != nil {
		return identity{}, nil, err
	}
	if int64(h.payload) != int64(len(b))-headerSize {
		return corrupt(44, fmt.Sprintf("payload of %d bytes, but the header has %d", len(b)-headerSize, h.payload))
	}
	var p stored
	if err := decodeStrict(b[headerSize:], &p); err != nil {
		return corrupt(headerSize, err.Error())
	}
	if len(p.Topics) != int(h.topics) {
		return corrupt(40, fmt.Sprintf("%d topics, but the header has %d", len(p.Topics), h.topics))
	}
	s, err := p.state(h.sequence)
	if err != nil {
		return corrupt(headerSize, err.Error())
	}
	return h.store, s, nil
}

// decodeStrict decodes one JSON value. It rejects unknown fields, which the next compaction would
// lose.
func decodeStrict(b []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return err
	}
	if d.InputOffset() != int64(len(b)) {
		return fmt.Errorf("%d bytes after the value", int64(len(b))-d.InputOffset())
	}
	return nil
}

// appendEntry appends the journal entry of an encoded change.
func appendEntry(dst []byte, store identity, sequence uint64, payload []byte) []byte {
	start := len(dst)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(payload)))
	dst = append(dst, 0, 0, 0, 0) // room for the checksum
	dst = binary.LittleEndian.AppendUint64(dst, sequence)
	dst = append(dst, payload...)
	binary.LittleEndian.PutUint32(dst[start+4:], entrySum(store, dst[start:]))
	return dst
}

// entrySum returns an entry's checksum. It covers the store's identity, so that an entry from
// another store is never accepted.
func entrySum(store identity, entry []byte) uint32 {
	sum := crc32.Checksum(store[:], castagnoli)
	sum = crc32.Update(sum, castagnoli, entry[:4])
	return crc32.Update(sum, castagnoli, entry[8:])
}

// parseEntry parses the entry at the start of b. ok is false unless it is complete and belongs to
// this store.
func parseEntry(store identity, b []byte) (sequence uint64, payload []byte, size int, ok bool) {
	if len(b) < entryHeaderSize {
		return 0, nil, 0, false
	}
	length := binary.LittleEndian.Uint32(b)
	if length == 0 || length > maxEntryPayload || int(length) > len(b)-entryHeaderSize {
		return 0, nil, 0, false
	}
	size = entryHeaderSize + int(length)
	if entrySum(store, b[:size]) != binary.LittleEndian.Uint32(b[4:]) {
		return 0, nil, 0, false
	}
	return binary.LittleEndian.Uint64(b[8:]), b[entryHeaderSize:size], size, true
}

// laterEntry searches b for a complete entry of this store whose sequence is at least from.
func laterEntry(store identity, b []byte, from uint64) (int, bool) {
	for i := 0; i+entryHeaderSize < len(b); i++ {
		sequence := binary.LittleEndian.Uint64(b[i+8:])
		if sequence < from || sequence-from > uint64(len(b)) {
			continue // cheaper than the checksum
		}
		if _, _, _, ok := parseEntry(store, b[i:]); ok {
			return i, true
		}
	}
	return 0, false
}
