package schedule

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/internal/cron"
	"narad/internal/metastore"
)

// SCH-02: whatever the clock does, no occurrence is claimed early or twice.
func TestClaimsWithAnyClock(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c, err := cron.Parse(rapid.SampledFrom([]string{"* * * * *", "*/7 * * * *"}).Draw(t, "cron"), "")
		require.NoError(t, err)
		now := int64(1_800_000_000)
		topic := metastore.Topic{Scheduling: metastore.Scheduling{ScheduledAt: now}}
		var r metastore.Runs
		claimed := map[int64]bool{}
		for _, step := range rapid.SliceOfN(rapid.Int64Range(-900, 1200), 20, 200).Draw(t, "steps") {
			if now += step; step%10 == 0 {
				topic.ScheduledAt = now
			}
			follow(&r, &topic, now)
			if at, found := due(&r, c, now); found {
				require.LessOrEqual(t, at, now)
				require.Greater(t, c.Next(at), now, "a later one is due")
				require.False(t, claimed[at], "%d again", at)
				claimed[at] = true
				open(&r, c, now, metastore.Claim{Occurrence: at})
				closeClaim(&r)
			}
		}
	})
}
