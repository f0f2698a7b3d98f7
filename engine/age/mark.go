package age

import (
	"errors"
	"io/fs"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/statefile"
)

// The name of the clock file in the data directory, and its format.
const (
	MarkName                = "clock"
	MarkFile statefile.Kind = "NARADAGE"
)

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

// The clock file preserves the known jumps and the last wall clock reading across restarts. Without
// it, a clock correction before a restart would make new messages look old. Downtime cannot be
// distinguished from a clock change, so it counts as a jump. A message's age is therefore the
// node's uptime since the message was stored, which is also the only time it could have been
// consumed.

// Load restores the state saved by the previous run. After an error the clock is still usable, and
// treats all stored messages as new.
func (c *Clock) Load(root vfs.Dir, now env.Instant, wallMs int64) error {
	var m Mark
	err := MarkFile.Read(root, MarkName, &m)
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

// Save writes the clock file. Errors are ignored, because they only delay retention after the next
// restart.
func (c *Clock) Save(root vfs.Dir) { _ = MarkFile.Write(root, MarkName, c.mark()) }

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
