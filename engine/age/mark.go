package age

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io/fs"

	"narad/env"
	"narad/env/vfs"
)

// The clock file has this format:
//
//	offset  size  little-endian
//	     0     8  magic "NARADAGE"
//	     8     4  CRC-32C over [12, end of the file)
//	    12        JSON: {"wall_ms":W,"jumps":[{"at_ms":A,"by_ms":B},…]}
//
// It is replaced atomically, so a file that fails verification is corrupt.

// MarkName is the file's name in the data directory.
const MarkName = "clock"

// MaxMarkSize is the maximum file size in bytes.
const MaxMarkSize = 1 << 20

// Mark is the content of the clock file.
type Mark struct {
	WallMs int64  `json:"wall_ms"` // the last wall clock reading, in Unix milliseconds
	Jumps  []Jump `json:"jumps"`   // forward, oldest first
}

// Jump records that timestamps below AtMs were taken when the clock was ByMs behind, or before a
// period that the node has no record of.
type Jump struct {
	AtMs int64 `json:"at_ms"`
	ByMs int64 `json:"by_ms"`
}

const (
	magic      = "NARADAGE"
	headerSize = 12
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrInvalidMark reports a corrupt clock file.
var ErrInvalidMark = errors.New("invalid or corrupt clock file")

// EncodeMark returns the file contents for m.
func EncodeMark(m Mark) ([]byte, error) {
	payload, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := binary.LittleEndian.AppendUint32([]byte(magic), crc32.Checksum(payload, castagnoli))
	return append(b, payload...), nil
}

// DecodeMark parses a clock file. The only error is ErrInvalidMark.
func DecodeMark(b []byte) (m Mark, err error) {
	if len(b) < headerSize || !bytes.HasPrefix(b, []byte(magic)) {
		return Mark{}, ErrInvalidMark
	}
	payload := b[headerSize:]
	if binary.LittleEndian.Uint32(b[len(magic):]) != crc32.Checksum(payload, castagnoli) {
		return Mark{}, ErrInvalidMark
	}
	if json.Unmarshal(payload, &m) != nil {
		return Mark{}, ErrInvalidMark
	}
	return m, nil
}

// The clock file preserves the known jumps and the last wall clock reading across restarts. Without
// it, a clock correction before a restart would make new messages look old. Downtime cannot be
// distinguished from a clock change, so it counts as a jump. A message's age is therefore the
// node's uptime since the message was stored, which is also the only time it could have been
// consumed.

// Load restores the state saved by the previous run. After an error the clock is still usable, and
// treats all stored messages as new.
func (c *Clock) Load(root vfs.Dir, now env.Instant, wallMs int64) error {
	m, err := readMark(root)
	switch {
	case errors.Is(err, fs.ErrNotExist): // no topic has had a retention yet
		err = nil
	case err != nil:
		c.forget(now, wallMs)
	default:
		c.resume(m, now)
	}
	c.Observe(now, wallMs)
	return err
}

func readMark(root vfs.Dir) (Mark, error) {
	b, err := vfs.ReadFile(root, MarkName, MaxMarkSize)
	if err != nil {
		return Mark{}, err
	}
	return DecodeMark(b)
}

// Save writes the clock file. Errors are ignored, because they only delay retention after the next
// restart.
func (c *Clock) Save(root vfs.Dir) {
	if b, err := EncodeMark(c.mark()); err == nil {
		vfs.ReplaceFile(root, MarkName, b)
	}
}

func (c *Clock) mark() Mark {
	m := Mark{WallMs: c.wallMs}
	for _, j := range c.jumps {
		m.Jumps = append(m.Jumps, Jump{AtMs: j.atMs, ByMs: j.byMs})
	}
	return m
}

// resume restores a previous run's state as if no time had passed since.
func (c *Clock) resume(m Mark, now env.Instant) {
	c.setReadings(now, m.WallMs)
	c.jumps = nil
	for _, j := range m.Jumps {
		c.jumps = append(c.jumps, wallJump{j.AtMs, j.ByMs})
	}
}

// forget discards all clock history, so that earlier records count as new.
func (c *Clock) forget(now env.Instant, wallMs int64) {
	c.setReadings(now, wallMs)
	// A jump all the way from the Unix epoch hides the age of every earlier record.
	c.jumps = []wallJump{{atMs: wallMs, byMs: max(wallMs, 0)}}
}
