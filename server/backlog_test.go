package server

import (
	"encoding/json"
	"fmt"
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
			require.JSONEq(t, `{"runnable_messages":3,"backlog_messages":3,"waiting_messages":2,
				"leased_messages":1,"delayed_messages":1}`,
				sendTo(t, m, "GET /t/backlog", "", 200))
		}

		c.Others(at)[0].Kill()
		require.Contains(t, sendTo(t, at, "GET /t/backlog", "", 503), "the backlog is not known")
		part := backlogAt(t, at, "t")
		require.Equal(t, []int64{2, 2}, []int64{part.Runnable, part.Backlog})
		require.Equal(t, 1, part.Unavailable)
		sendTo(t, at, "GET /t/backlog?partial=yes", "", 400)
		sendTo(t, at, "GET /missing/backlog", "", 404)
	})
}

func backlogAt(t *testing.T, m *simcluster.Member, topic string) (b topicBacklogBody) {
	response := sendTo(t, m, "GET /"+topic+"/backlog?partial=true", "", 200)
	require.NoError(t, json.Unmarshal([]byte(response), &b))
	return b
}

func TestBacklogCountsTheJobsThatCouldRun(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		at := c.Leader()
		for i, test := range []struct { // of 30 jobs with five keys
			settings string
			want     int64
		}{
			{`"tracked":true`, 30},
			{`"concurrency":2`, 2},
			{`"rate":"7/s"`, 7},
			{`"rate":"60/h"`, 1},
			{`"ordered":true`, 5},
			{`"ordered":true,"concurrency":3`, 3},
			{`"key_concurrency":2`, 10},
			{`"key_rate":"3/s"`, 15},
			{`"tracked":true,"partitions":1,"max_in_flight_per_partition":4`, 4},
		} {
			name := fmt.Sprint("t", i)
			sendTo(t, at, "POST ", fmt.Sprintf(`{"name":%q,%s}`, name, test.settings), 201)
			for n := range 30 {
				sendTo(t, at, fmt.Sprintf("POST /%s/produce?key=k%d", name, n%5), "1", 202)
			}
			c.Sleep(2 * time.Second)
			require.Equal(t, test.want, backlogAt(t, at, name).Runnable, test.settings)

			sendTo(t, at, "POST /"+name+"/pause", "", 200)
			paused := backlogAt(t, at, name)
			require.Equal(t, []int64{0, 30}, []int64{paused.Runnable, paused.Backlog}, test.settings)
		}
	})
}
