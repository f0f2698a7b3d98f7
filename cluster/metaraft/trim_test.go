package metaraft

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore/metastoretest"
	"narad/internal/testutil/testsize"
)

// A follower that has missed entries which were trimmed by size catches up from a snapshot, while
// the leader keeps trimming.
func TestLaggingFollowerAfterTrimming(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	const limit = 128 << 10
	document := []byte(`{"title":"` + strings.Repeat("a", limit/8) + `"}`)
	withMachines(t, func(t *testing.T, c *cluster) {
		c.tune = func(_ int, c *Config) { c.maxLogBytes = limit }
		c.start(0, 1, 2)
		c.agree()
		var kept []string
		churn := func() {
			for i := range 24 {
				topic := metastoretest.Topic(fmt.Sprint("t", len(kept)), 1)
				s := c.store(c.leader())
				require.NoError(t, s.CreateWithSchema(topic, document))
				if i%8 == 0 {
					kept = append(kept, topic.Name)
				} else {
					require.NoError(t, s.Delete(topic.Name, topic.ID))
				}
				time.Sleep(100 * time.Millisecond)
			}
		}
		lagging := (c.leader() + 1) % 3
		missed := c.store(lagging).current().raft.LastIndex() + 1
		c.crash(lagging)
		churn()
		first, err := c.store(c.leader()).current().files.logs.FirstIndex()
		require.NoError(t, err)
		require.Greater(t, first, missed)

		c.start(lagging)
		churn()
		c.agree(kept...)
		churn()
		c.agree(kept...)
		for _, s := range c.running() {
			size, _ := s.current().files.logs.measure(0)
			require.LessOrEqual(t, size, int64(limit+limit/4), s.Self())
		}

		c.crash(0, 1, 2)
		c.start(0, 1, 2)
		c.agree(kept...)
		require.Nil(t, c.stopped.Load())
	})
}
