package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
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
		sendTo(t, leader, "POST /t/produce?key=a&ordered_partitions=-1", `1`, 400)
		require.Contains(t, sendTo(t, leader, "POST /t/produce?key=a&ordered_partitions=0", `1`, 412),
			`"ordered_partitions":3`)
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

// ORD-15: dead letters for a partition that is down delay no others, even if they fill a batch.
func TestDeadLettersPassAnUnavailablePartition(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		c.Leader().Create(engine.TopicSpec{Name: "dead", Ordered: true})
		c.Leader().Create(engine.TopicSpec{
			Name: "t", Partitions: 1, Ordered: true, MaxDeliveries: 1, DeadLetterTopic: "dead",
			Visibility: time.Second,
		})
		c.Sleep(time.Second)
		at := c.Owner("t", 0)
		down := c.Others(at, c.Leader())[0]
		down.Kill()

		keys := 0
		expire := func(owner *simcluster.Member, size int) string {
			for keys++; c.Owner("dead", engine.PartitionOfKey(fmt.Append(nil, keys), 3)) != owner; {
				keys++
			}
			sendTo(t, at, fmt.Sprint("POST /t/produce?key=", keys), strings.Repeat("x", size), 202)
			_, err := at.Consume("t", 0, time.Second)
			require.NoError(t, err)
			return fmt.Sprint(keys)
		}
		sizes := []int{1, engine.MaxPayload, engine.MaxPayload, engine.MaxPayload, engine.MaxPayload}
		for _, size := range sizes {
			expire(down, size)
			key := expire(at, 1)
			d, err := at.Consume("dead", engine.AnyPartition, 10*time.Second)
			require.NoError(t, err)
			require.Equal(t, key, string(d.Key))
			require.NoError(t, at.Ack(d))
		}

		down.Start()
		for range sizes {
			d, err := at.Consume("dead", engine.AnyPartition, 30*time.Second)
			require.NoError(t, err)
			require.NoError(t, at.Ack(d))
		}
		sendTo(t, at, "GET /dead/consume", "", 204)
	})
}

// ORD-12: neither keys nor the dead letters of other topics wait for a frozen node.
func TestFrozenDeadLetterNodeDelaysNothing(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		const sources = 12 // more than there are forwarders
		at := c.Leader()
		at.Create(engine.TopicSpec{Name: "dead", Ordered: true})
		for i := range sources + 1 {
			at.Create(engine.TopicSpec{
				Name: fmt.Sprint("t", i), Ordered: true, Partitions: 4,
				MaxDeliveries: 1, DeadLetterTopic: "dead",
			})
		}
		c.Sleep(time.Second)
		keys := 0
		fail := func(topic string, to *simcluster.Member) {
			ownerIn := func(topic string, partitions int32) *simcluster.Member {
				return c.Owner(topic, engine.PartitionOfKey(fmt.Append(nil, keys), partitions))
			}
			for keys++; ownerIn(topic, 4) != at || ownerIn("dead", 3) != to; {
				keys++
			}
			for job := range 3 {
				sendTo(t, at, fmt.Sprint("POST /", topic, "/produce?key=", keys), fmt.Sprint(job), 202)
				d, err := at.Consume(topic, engine.PartitionOfKey(fmt.Append(nil, keys), 4), 0)
				require.NoError(t, err)
				sendTo(t, at, fmt.Sprint("POST /", topic, "/ack?extend=0&receipt_handle=", d.Handle), "", 204)
			}
		}
		frozen := c.Others(at)[0]
		frozen.Machine.Pause(10 * time.Second)
		for i := range sources {
			fail(fmt.Sprint("t", i), frozen)
		}
		fail(fmt.Sprint("t", sources), at)
		d, err := at.Consume("dead", engine.PartitionOfKey(fmt.Append(nil, keys), 3), time.Second)

		next := map[string]int{}
		for range 3 * (sources + 1) {
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(next[string(d.Key)]), string(d.Payload))
			next[string(d.Key)]++
			require.NoError(t, at.Ack(d))
			d, err = at.Consume("dead", engine.AnyPartition, 20*time.Second)
		}
		require.ErrorIs(t, err, engine.ErrEmpty)
	})
}
