package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/simcluster"
)

// ORD-15, ORD-16, ORD-17
func TestOrderedTopic(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		leader := c.Leader()
		sendTo(t, leader, "POST ", `{"name":"u","ordered":true,"durable_leases":false}`, 400)
		require.Contains(t, sendTo(t, leader, "POST ", `{"name":"t","ordered":true}`, 201),
			`"durable_leases":true,"ordered":true`)
		c.Sleep(time.Second)
		require.Contains(t, sendTo(t, leader, "POST /t/produce", `1`, 400), "needs a key")
		sendTo(t, leader, "POST /t/produce?key=a&partition=0", `1`, 400)
		sendTo(t, leader, "PATCH /t", `{"ordered":false}`, 409)
		require.Contains(t, sendTo(t, leader, "PATCH /t", `{"retention_ms":7200000,"partitions":4}`, 409),
			"its keys would move")
		require.NotContains(t, sendTo(t, leader, "GET /t", "", 200), "7200000")

		for _, at := range c.Members {
			sendTo(t, at, "POST /t/produce?key=a", `"`+at.ID+`"`, 202)
		}
		require.Contains(t, sendTo(t, leader, "GET /t/consume", "", 200), `"`+c.Members[0].ID+`"`)
		for _, at := range c.Members {
			sendTo(t, at, "GET /t/consume", "", 204)
			require.Contains(t, sendTo(t, at, "GET /t", "", 200),
				`"blocking_keys":[{"key":"a","offset":0,"failures":0,"messages_behind":2}]`)
		}

		owner := c.Owner("t", 1) // of key a
		owner.Kill()
		c.Sleep(10 * time.Second)
		require.Contains(t, sendTo(t, c.Others(owner)[0], "POST /t/produce?key=a", `1`, 503), "partition 1")
	})
}

// ORD-12: a child's copies take turns with each other, and with its own messages.
func TestOrderedChild(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		at := c.Leader()
		sendTo(t, at, "POST ", `{"name":"parent"}`, 201)
		sendTo(t, at, "POST ", `{"name":"t","parent":"parent","ordered":true}`, 201)
		for i, topic := range []string{"parent", "t", "parent"} {
			c.Sleep(3 * time.Second)
			sendTo(t, at, "POST /"+topic+"/produce?key=a", fmt.Sprintf(`"job%d"`, i), 202)
		}
		c.Sleep(3 * time.Second)
		for i := range 3 {
			delivery := sendTo(t, at, "GET /t/consume", "", 200)
			require.Contains(t, delivery, fmt.Sprint("job", i))
			sendTo(t, at, "GET /t/consume", "", 204)
			_, rest, _ := strings.Cut(delivery, `"receipt_handle":"`)
			handle, _, _ := strings.Cut(rest, `"`)
			sendTo(t, at, "POST /t/ack?receipt_handle="+handle, "", 204)
		}
	})
}
