package statefile

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"

	"narad/internal/base"
)

// This file encodes the mark that a graceful stop leaves in the data directory.
//
// The mark exists exactly after a graceful stop, and holds the end of each log at that time. Logs
// have no end mark of their own. Without this file, a damaged last frame, or a file that was cut
// between two frames, would look like the remains of a crash.
//
//	offset  size  little-endian
//	     0     8  magic "NARADCLN"
//	     8     2  version, 1
//	    10     2  zero
//	    12     4  CRC-32C over bytes [0, 12) and [16, end of the file)
//	    16        JSON: {"wal_next":N,"metastore":V,
//	                     "partitions":[{"id":"…","partition":P,"high_watermark":H},…],
//	                     "parked":[{"log":"…","next":N},…]}
//
// The file is replaced atomically, so a mark that does not verify was damaged. The stop then counts
// as unclean. An unclean stop costs a sync of every consumer.ahead, and the check of the logs'
// ends.

// CleanMarkName is the file's name in the data directory.
const CleanMarkName = "clean"

// MaxCleanMarkSize bounds the file, in bytes.
const MaxCleanMarkSize = 1 << 28

// CleanMark is the content of the file.
type CleanMark struct {
	WALNext    uint64   `json:"wal_next"`            // the ingress log ended before this record
	Metastore  uint64   `json:"metastore,omitempty"` // version of the metastore
	Partitions []LogEnd `json:"partitions"`
	Parked     []Parked `json:"parked,omitempty"`
}

// Parked is the end of a parked log, which holds the messages of a partition that takes none.
type Parked struct {
	Log  string `json:"log"`  // its directory in ingress/parked
	Next uint64 `json:"next"` // it ended before this record
}

// LogEnd is the end of a partition's log. A log that never held a record is not listed.
type LogEnd struct {
	ID            base.Incarnation `json:"id"` // incarnation of the topic
	Partition     int32            `json:"partition"`
	HighWatermark int64            `json:"high_watermark"`
}

const (
	cleanMagic      = "NARADCLN"
	cleanVersion    = 1
	cleanHeaderSize = 16
)

// ErrInvalidCleanMark reports bytes that are not a mark of this version, or a damaged mark.
var ErrInvalidCleanMark = errors.New("not a clean mark of this version, or damaged")

// EncodeCleanMark returns the file of a mark.
func EncodeCleanMark(m CleanMark) ([]byte, error) {
	payload, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := append([]byte(cleanMagic), cleanVersion, 0, 0, 0, 0, 0, 0, 0)
	b = append(b, payload...)
	binary.LittleEndian.PutUint32(b[12:], sum(b))
	return b, nil
}

func sum(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[cleanHeaderSize:])
}

// DecodeCleanMark reads the file of a mark; its error is ErrInvalidCleanMark.
func DecodeCleanMark(b []byte) (m CleanMark, err error) {
	if len(b) < cleanHeaderSize || !bytes.HasPrefix(b, []byte(cleanMagic)) || b[8] != cleanVersion || b[9] != 0 || b[10] != 0 || b[11] != 0 ||
		binary.LittleEndian.Uint32(b[12:]) != sum(b) || json.Unmarshal(b[cleanHeaderSize:], &m) != nil {
		return CleanMark{}, ErrInvalidCleanMark
	}
	return m, nil
}
