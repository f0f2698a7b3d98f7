package record

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// File with the names of an ingress log, big-endian:
//
//	 0  8  magic  "NWNAME01", the last two characters are the version
//	 8  4  count  at least 1
//	12     count × (u64 first record of that name, u64 name), by first record
//	 …  4  CRC-32C of all before it
//
// A name is what [Origin].Log is for the records from the first one on, up to the next name.
const (
	walNamesMagic = "NWNAME01"
	walNamesHead  = len(walNamesMagic) + 4
)

// WALName is a name of an ingress log, and the first record that has it.
type WALName struct {
	First uint64
	Name  uint64 // never 0
}

// AppendWALNames appends the encoded file with these names. There must be at least one.
func AppendWALNames(dst []byte, names []WALName) []byte {
	start := len(dst)
	dst = append(dst, walNamesMagic...)
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(names)))
	for _, n := range names {
		dst = binary.BigEndian.AppendUint64(dst, n.First)
		dst = binary.BigEndian.AppendUint64(dst, n.Name)
	}
	return binary.BigEndian.AppendUint32(dst, crc32.Checksum(dst[start:], castagnoli))
}

// ParseWALNames decodes a file of names. Errors: ErrShort, ErrMagic, ErrLength, ErrChecksum,
// ErrFormat.
func ParseWALNames(b []byte) ([]WALName, error) {
	switch {
	case len(b) < walNamesHead+4:
		return nil, fmt.Errorf("names of an ingress log in %d bytes: %w", len(b), ErrShort)
	case string(b[:len(walNamesMagic)]) != walNamesMagic:
		return nil, fmt.Errorf("names of an ingress log: %w", ErrMagic)
	}
	count := uint64(binary.BigEndian.Uint32(b[len(walNamesMagic):]))
	if uint64(len(b)) != uint64(walNamesHead)+16*count+4 {
		return nil, fmt.Errorf("%d names of an ingress log in %d bytes: %w", count, len(b), ErrLength)
	}
	body := b[:len(b)-4]
	if crc := crc32.Checksum(body, castagnoli); crc != binary.BigEndian.Uint32(b[len(body):]) {
		return nil, fmt.Errorf("names of an ingress log: %w", ErrChecksum)
	}
	names := make([]WALName, 0, count)
	for body = body[walNamesHead:]; len(body) > 0; body = body[16:] {
		n := WALName{First: binary.BigEndian.Uint64(body), Name: binary.BigEndian.Uint64(body[8:])}
		if last := len(names) - 1; n.Name == 0 || last >= 0 && names[last].First >= n.First {
			return nil, fmt.Errorf("name %#x of an ingress log from record %d on: %w", n.Name, n.First, ErrFormat)
		}
		names = append(names, n)
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("an ingress log without a name: %w", ErrLength)
	}
	return names, nil
}
