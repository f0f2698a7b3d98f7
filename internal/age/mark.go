package age

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
)

// This file holds the bytes of the file in which a node keeps what it knows of its wall
// clock, for retention.
//
//	offset  size  little-endian
//	     0     8  magic "NARADAGE"
//	     8     4  CRC-32C over [12, end of the file)
//	    12        JSON: {"wall_ms":W,"jumps":[{"at_ms":A,"by_ms":B},…]}
//
// It is replaced atomically, so one that does not verify was damaged.

// MarkName is the file's name in the data directory.
const MarkName = "clock"

// MaxMarkSize bounds the file, in bytes.
const MaxMarkSize = 1 << 20

// Mark is the content of the file.
type Mark struct {
	WallMs int64  `json:"wall_ms"` // the wall clock when it was read last, in unix milliseconds
	Jumps  []Jump `json:"jumps"`   // forward, oldest first
}

// Jump records that stamps below AtMs were made when the clock showed ByMs less, or before a time
// of which the node knows nothing.
type Jump struct {
	AtMs int64 `json:"at_ms"`
	ByMs int64 `json:"by_ms"`
}

const (
	magic      = "NARADAGE"
	headerSize = 12
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrInvalidMark reports bytes that are no such file, or a damaged one.
var ErrInvalidMark = errors.New("not a file about the clock, or damaged")

// EncodeMark returns the file of a mark.
func EncodeMark(m Mark) ([]byte, error) {
	payload, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := binary.LittleEndian.AppendUint32([]byte(magic), crc32.Checksum(payload, castagnoli))
	return append(b, payload...), nil
}

// DecodeMark reads the file of a mark; its error is ErrInvalidMark.
func DecodeMark(b []byte) (m Mark, err error) {
	if len(b) < headerSize || !bytes.HasPrefix(b, []byte(magic)) ||
		binary.LittleEndian.Uint32(b[8:]) != crc32.Checksum(b[headerSize:], castagnoli) || json.Unmarshal(b[headerSize:], &m) != nil {
		return Mark{}, ErrInvalidMark
	}
	return m, nil
}
