package age

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
)

// RET-03, RET-05, Q-53: however the wall clock jumps during a run, the cutoff never passes a record
// younger than the retention, and passes every record that exceeds it by the total size of the
// jumps.
func TestAgeClock(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		const start = 1_700_000_000_000
		type stamped struct{ at, stamp int64 } // true time and wall clock, in milliseconds
		var c Clock
		var records []stamped
		now, offset, floor, moved := int64(0), int64(0), int64(0), int64(0)
		observe := func() { c.Observe(env.Instant(now*int64(time.Millisecond)), start+now+offset) }
		write := func() {
			floor = max(floor, start+now+offset)
			records = append(records, stamped{now, floor})
		}
		observe()
		for range rapid.IntRange(1, 60).Draw(rt, "rounds") {
			for range rapid.IntRange(0, 3).Draw(rt, "steps") {
				now += rapid.Int64Range(0, 20_000).Draw(rt, "pass")
				if rapid.Bool().Draw(rt, "write") {
					write()
				}
			}
			now += rapid.Int64Range(0, 20_000).Draw(rt, "pass")
			if rapid.IntRange(0, 4).Draw(rt, "jump") == 0 {
				by := rapid.SampledFrom([]int64{-3_600_000, -100_000, -2000, 2000, 100_000, 3_600_000}).Draw(rt, "by")
				offset += by
				moved += max(by, -by)
				if rapid.Bool().Draw(rt, "write") {
					write()
				}
			}
			now += rapid.Int64Range(0, 20_000).Draw(rt, "pass")
			observe()
			retention := rapid.Int64Range(1, 1_000_000).Draw(rt, "retention")
			cutoff := c.Cutoff(retention)
			for _, r := range records {
				age := now - r.at
				if r.stamp < cutoff {
					require.Greater(rt, age, retention, "of %v, jumps %v", r, c.jumps)
				} else {
					require.LessOrEqual(rt, age, retention+moved, "of %v, jumps %v", r, c.jumps)
				}
			}
		}
		require.LessOrEqual(rt, len(c.jumps), maxJumps)
	})
}
