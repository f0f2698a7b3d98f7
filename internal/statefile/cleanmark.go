package statefile

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/base"
)

// The clean mark exists only after a graceful shutdown, and records where each log ended. Logs have
// no end marker of their own, so without it a corrupt last frame or a file truncated between two
// frames would look like the result of a crash. It also records the checkpoints of the WAL and the
// spill logs, because a missing first segment would look like one that had been dispatched.
//
//	offset  size  little-endian
//	     0     8  magic "NARADCLN"
//	     8     2  version, 1
//	    10     2  zero
//	    12     4  CRC-32C over bytes [0, 12) and [16, end of the file)
//	    16        JSON: {"wal_start":S,"wal_next":N,"metastore":V,
//	                     "partitions":[{"id":"…","partition":P,"high_watermark":H,"ledger":true},…],
//	                     "parked":[{"log":"…","start":S,"next":N},…]}
//
// The file is replaced atomically, so a mark that fails verification is corrupt, and the shutdown
// is treated as unclean. That costs a sync of every consumer.ahead, and the logs' ends go
// unchecked.

// CleanMarkName is the file's name in the data directory.
const CleanMarkName = "clean"

// MaxCleanMarkSize is the maximum file size in bytes.
const MaxCleanMarkSize = 1 << 28

// CleanMark is the content of the clean mark file.
type CleanMark struct {
	WALStart   uint64     `json:"wal_start,omitempty"` // the WAL's checkpoint; 0 if unknown
	WALNext    uint64     `json:"wal_next"`            // the WAL's next sequence number
	Metastore  uint64     `json:"metastore,omitempty"` // version of the metastore
	Partitions []LogEnd   `json:"partitions"`
	SpillLogs  []SpillEnd `json:"parked,omitempty"`
}

// SpillEnd records where a spill log began and ended.
type SpillEnd struct {
	Log   string `json:"log"`             // its directory in ingress/parked
	Start uint64 `json:"start,omitempty"` // its first undelivered record; 0 if unknown
	Next  uint64 `json:"next"`            // its next sequence number
}

// LogEnd records where a partition log ended. Logs that never held a record are omitted.
type LogEnd struct {
	ID            base.Incarnation `json:"id"` // incarnation of the topic
	Partition     int32            `json:"partition"`
	HighWatermark int64            `json:"high_watermark"`
	Ledger        bool             `json:"ledger,omitempty"` // the partition had a ledger
}

const (
	cleanMagic      = "NARADCLN"
	cleanVersion    = 1
	cleanCRCAt      = 12
	cleanHeaderSize = 16
)

// ErrInvalidCleanMark reports a corrupt mark or an unsupported version.
var ErrInvalidCleanMark = errors.New("clean mark is corrupt or has an unsupported version")

// EncodeCleanMark returns the file contents for m.
func EncodeCleanMark(m CleanMark) ([]byte, error) {
	payload, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := make([]byte, cleanHeaderSize, cleanHeaderSize+len(payload))
	copy(b, cleanMagic)
	binary.LittleEndian.PutUint16(b[len(cleanMagic):], cleanVersion)
	b = append(b, payload...)
	binary.LittleEndian.PutUint32(b[cleanCRCAt:], cleanChecksum(b))
	return b, nil
}

// cleanChecksum returns the CRC of a whole file, leaving out the field that stores it.
func cleanChecksum(b []byte) uint32 {
	header := crc32.Checksum(b[:cleanCRCAt], castagnoli)
	return crc32.Update(header, castagnoli, b[cleanHeaderSize:])
}

// DecodeCleanMark parses a clean mark file. The only error is ErrInvalidCleanMark.
func DecodeCleanMark(b []byte) (m CleanMark, err error) {
	if len(b) < cleanHeaderSize || !bytes.HasPrefix(b, []byte(cleanMagic)) {
		return CleanMark{}, ErrInvalidCleanMark
	}
	version := binary.LittleEndian.Uint16(b[8:])
	zero := binary.LittleEndian.Uint16(b[10:])
	crc := binary.LittleEndian.Uint32(b[cleanCRCAt:])
	if version != cleanVersion || zero != 0 || crc != cleanChecksum(b) {
		return CleanMark{}, ErrInvalidCleanMark
	}
	if json.Unmarshal(b[cleanHeaderSize:], &m) != nil {
		return CleanMark{}, ErrInvalidCleanMark
	}
	return m, nil
}

// ReadCleanMark returns the clean mark, or nil if the last shutdown was not graceful. If the mark
// is unusable, it calls damaged and returns nil.
func ReadCleanMark(root vfs.Dir, damaged func(error)) (*CleanMark, error) {
	raw, err := vfs.ReadFile(root, CleanMarkName, MaxCleanMarkSize)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if isOpaque(root, err) {
		damaged(err)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	m, err := DecodeCleanMark(raw)
	if err != nil {
		damaged(err)
		return nil, nil
	}
	return &m, nil
}

// isOpaque reports whether the mark is unreadable because it is a directory or belongs to another
// user, rather than because of a disk error.
func isOpaque(root vfs.Dir, err error) bool {
	if err == nil {
		return false
	}
	if errors.Is(err, fs.ErrPermission) {
		return true
	}
	info, statErr := root.Stat(CleanMarkName)
	return statErr == nil && info.Dir
}

// RemoveCleanMark durably removes the mark. The engine calls it before accepting anything, so that
// a later crash is seen as an unclean shutdown.
func RemoveCleanMark(root vfs.Dir) error {
	err := root.Remove(CleanMarkName)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return root.Sync()
}

// WriteCleanMark durably stores the mark.
func WriteCleanMark(root vfs.Dir, m CleanMark) error {
	b, err := EncodeCleanMark(m)
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(root, CleanMarkName, b)
}
