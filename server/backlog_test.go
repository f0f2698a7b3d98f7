package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/simcluster"
)

func TestBacklogIsWholeOrFails(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		at := c.Leader()
		sendTo(t, at, "POST ", `{"name":"t","tracked":true,"visibility_timeout_ms":3600000}`, 201)
		for p := range int32(3) {
			at.Produce("t", p, "a")
		}
		sendTo(t, at, "POST /t/produce?delay=1h", "1", 202)
		_, err := at.Consume("t", 1, time.Second)
		require.NoError(t, err)
		c.Sleep(time.Second)
		for _, m := range c.Members {
			require.JSONEq(t, `{"backlog_messages":3,"waiting_messages":2,"leased_messages":1,"delayed_messages":1}`,
				sendTo(t, m, "GET /t/backlog", "", 200))
		}

		c.Others(at)[0].Kill()
		require.Contains(t, sendTo(t, at, "GET /t/backlog", "", 503), "the backlog is not known")
		sendTo(t, at, "GET /missing/backlog", "", 404)
	})
}
