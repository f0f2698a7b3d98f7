package age

import (
	"cmp"
	"errors"
	"io/fs"

	"narad/env"
	"narad/env/vfs"
)

// The file clock carries the node's knowledge of its wall clock over restarts: the jumps, and the
// last reading. Without it, a clock that was corrected before a restart would make fresh messages
// look old. The engine cannot distinguish time that passed while the node was down from a change of
// the clock, so it counts that time as a jump. The age of a message is therefore the time that the
// node ran since the message was stored; during the rest nobody could consume it.

// Load continues with the knowledge of the last run of the node. After an error the clock works,
// and counts all stored messages as new.
func (c *Clock) Load(root vfs.Dir, now env.Instant, wallMs int64) error {
	b, err := vfs.ReadFile(root, MarkName, MaxMarkSize)
	m, derr := DecodeMark(b)
	switch err = cmp.Or(err, derr); {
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

// Save writes the file. If the write fails, the next start knows less, and retention removes
// records later.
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

// resume takes over the knowledge of an earlier run, as if no time had passed since.
func (c *Clock) resume(m Mark, now env.Instant) {
	c.seen, c.now, c.wallMs, c.jumps = true, now, m.WallMs, nil
	for _, j := range m.Jumps {
		c.jumps = append(c.jumps, wallJump{j.AtMs, j.ByMs})
	}
}

// forget notes that nothing is known of the clock before now: records stamped before count as new.
func (c *Clock) forget(now env.Instant, wallMs int64) {
	c.seen, c.now, c.wallMs = true, now, wallMs
	c.jumps = []wallJump{{wallMs, max(wallMs, 0)}}
}
