// Package statefile reads and writes small, checksummed files that are replaced atomically. The
// clean shutdown mark has its own header (cleanmark.go); every other [Kind] has this format:
//
//	offset  size  little-endian
//	     0     8  magic, which names the kind of file
//	     8     4  CRC-32C over [12, end of the file)
//	    12        JSON
//
// A crash never leaves a file that fails verification, so such a file is corrupt.
package statefile

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"

	"narad/env/vfs"
)

// Kind is a file's 8-byte magic.
type Kind string

const (
	headerSize = 12
	maxSize    = 1 << 28
)

// ErrDamaged reports a file that is corrupt or of a different kind.
var ErrDamaged = errors.New("the file does not match its checksum")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Write durably replaces the file's contents with v. After an error the file holds either v or its
// previous value.
func (k Kind) Write(dir vfs.Dir, name string, v any) error {
	b, err := k.Encode(v)
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(dir, name, b)
}

// Encode returns the contents of a file that holds v.
func (k Kind) Encode(v any) ([]byte, error) {
	payload, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	b := binary.LittleEndian.AppendUint32([]byte(k), crc32.Checksum(payload, castagnoli))
	return append(b, payload...), nil
}

// Read decodes the file into v. It returns ErrDamaged or a file system error on failure.
func (k Kind) Read(dir vfs.Dir, name string, v any) error {
	b, err := vfs.ReadFile(dir, name, maxSize)
	if err != nil {
		return err
	}
	return k.Decode(b, v)
}

// Decode decodes the contents of a file into v. It returns ErrDamaged on failure.
func (k Kind) Decode(b []byte, v any) error {
	if len(b) < headerSize || !bytes.HasPrefix(b, []byte(k)) {
		return ErrDamaged
	}
	payload := b[headerSize:]
	if binary.LittleEndian.Uint32(b[8:]) != crc32.Checksum(payload, castagnoli) {
		return ErrDamaged
	}
	if json.Unmarshal(payload, v) != nil {
		return ErrDamaged
	}
	return nil
}
