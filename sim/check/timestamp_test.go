package check

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env"
)

// A step of the clock waives a wrong timestamp only in its direction, and only by its size.
func TestClockStepWaivesItsOwnAmount(t *testing.T) {
	for name, c := range map[string]struct {
		step, wrongBy time.Duration
		legal         bool
	}{
		"set forward":                {time.Hour, 0, true},
		"set back":                   {-time.Hour, 0, true},
		"older than a step explains": {time.Hour, -time.Hour, false},
		"newer than a step explains": {-time.Hour, time.Hour, false},
		"newer after a step forward": {time.Hour, 2 * time.Hour, false},
	} {
		require.NoError(t, inProcess(func(_ *env.Env, n *Node) {
			id, _ := n.Messages.New("n1", "t", 0)
			n.Messages.Attempted(id)
			stamp := time.UnixMilli(n.Machine.Wall().UnixMilli()).Add(c.wrongBy)
			n.WallJumped(c.step)
			n.Machine.JumpWall(c.step)
			err := n.CheckTimestamp(id, &engine.Delivery{Timestamp: stamp})
			if c.legal != (err == nil) {
				t.Errorf("%s: %v", name, err)
			}
		}))
	}
}
