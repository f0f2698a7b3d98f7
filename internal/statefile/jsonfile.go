// Package statefile keeps a small value in a file that is replaced atomically.
//
//	offset  size  little-endian
//	     0     8  magic, which names the kind of file
//	     8     4  CRC-32C over [12, end of the file)
//	    12        JSON
//
// No crash leaves a file that does not verify. Such a file was damaged.
package statefile

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"

	"narad/env/vfs"
)

// Kind is the magic of a file: 8 characters.
type Kind string

const (
	headerSize = 12
	sizeMax    = 1 << 28
)

// ErrDamaged reports a file of another kind, or a damaged one.
var ErrDamaged = errors.New("the file does not match its checksum")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Write makes the file hold v, durably. After an error it holds v or its former value.
func (k Kind) Write(dir vfs.Dir, name string, v any) error {
	payload, err := json.Marshal(v)
	if err != nil {
		return err
	}
	b := binary.LittleEndian.AppendUint32([]byte(k), crc32.Checksum(payload, castagnoli))
	return vfs.ReplaceFile(dir, name, append(b, payload...))
}

// Read reads the file into v. The error is ErrDamaged, or that of the file system.
func (k Kind) Read(dir vfs.Dir, name string, v any) error {
	b, err := vfs.ReadFile(dir, name, sizeMax)
	if err != nil {
		return err
	}
	if len(b) < headerSize || !bytes.HasPrefix(b, []byte(k)) ||
		binary.LittleEndian.Uint32(b[8:]) != crc32.Checksum(b[headerSize:], castagnoli) ||
		json.Unmarshal(b[headerSize:], v) != nil {
		return ErrDamaged
	}
	return nil
}
