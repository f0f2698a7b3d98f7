package check

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env"
	"narad/sim"
)

// A replay may return a purged message only if it overlaps the purge, or a fault keeps the purge
// from the partition's owner.
func TestReplayAfterPurge(t *testing.T) {
	const purgedAt = 100
	replay := func(asked env.Instant, prompt bool) error {
		w := sim.New(sim.Options{Seed: 1})
		c := NewNodes(w, &Messages{})
		c.Prompt = prompt
		n := New(Config{World: w, Machine: w.Machine("n1", sim.MachineConfig{})})
		c.Add(n, "")
		n.serving, n.booted = true, never

		c.name("t").incarnations = []*topicIncarnation{{gone: true, outdated: purgedAt}}
		id, _ := c.Messages.New("", "t", 0)
		c.Messages.list[id].stored = []*Copy{{Key: key, Node: n}}
		return c.Replayed(id, &engine.Delivery{Topic: "t", Timestamp: time.UnixMilli(0)}, asked)
	}
	require.NoError(t, replay(purgedAt-1, true))
	require.NoError(t, replay(purgedAt+1, false), "with random delays")
	require.ErrorContains(t, replay(purgedAt+1, true), "whose removal was acknowledged")
}
