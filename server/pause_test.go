package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/sim/simcluster"
)

// PAU-02: an owner that is cut off still delivers, so the response must name it.
func TestPauseWithAnOwnerCutOff(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		at := c.Leader()
		cut := c.Others(at)[0]
		sendTo(t, at, "POST ", `{"name":"t"}`, 201)
		for p := range int32(3) {
			at.Produce("t", p, "a")
		}
		c.Sleep(time.Second)

		c.World.Net().Isolate(cut.ID)
		for range 2 { // before and after it is marked dead
			body := sendTo(t, at, "POST /t/pause", "", 503)
			require.Contains(t, body, `"unconfirmed_nodes":["`+cut.ID+`"]`)
			require.Contains(t, body, "may still deliver")
			c.Sleep(time.Minute)
		}
		c.World.Net().Heal()
		c.Sleep(10 * time.Second)
		require.Contains(t, sendTo(t, at, "POST /t/pause", "", 200), `"delivery_paused":true`)

		// PAU-04: it remembers the pause even if it restarts without reaching a leader.
		c.World.Net().Isolate(cut.ID)
		cut.Machine.PowerLoss()
		cut.Start()
		c.Sleep(5 * time.Second)
		_, err := cut.Consume("t", ownedBy(c, cut), time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		c.World.Net().Heal()
		c.Sleep(10 * time.Second)

		require.NotContains(t, sendTo(t, cut, "POST /t/resume", "", 200), "delivery_paused")
		for p := range int32(3) {
			d, err := at.Consume("t", p, 0)
			require.NoError(t, err)
			require.NotNil(t, d)
		}
	})
}

func TestRedriveOutOfAPausedTopic(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		at := c.Leader()
		sendTo(t, at, "POST ", `{"name":"t","tracked":true}`, 201)
		sendTo(t, at, "POST /t/pause", "", 200)
		require.Contains(t, sendTo(t, at, "POST /t/redrive", "", 409), "resume t before a redrive")
	})
}
