package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// smallVolume puts a node's data directory on a file system of its own.
func (c *processes) smallVolume(n *testcluster.Node, bytes int) {
	dir := filepath.Join(n.Dir, testcluster.DataDir)
	require.NoError(c.t, os.Mkdir(dir, 0o700))
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", bytes)); err != nil {
		c.t.Skip("cannot mount a small volume:", err)
	}
	c.t.Cleanup(func() { require.NoError(c.t, errors.Join(n.Kill(), unix.Unmount(dir, unix.MNT_DETACH))) })
}

// Without their limits, these floods fill the volumes within seconds.
func TestFloodSparesItsNeighbour(t *testing.T) { // LIM-09, LIM-10
	testsize.Require(t, testsize.Long)
	const limit = 32 << 20
	c := newProcesses(t, 3)
	for _, n := range c.Nodes {
		c.smallVolume(n, 512<<20)
	}
	c.start(c.Nodes...)
	front, victim := c.Nodes[0], c.Nodes[1]
	c.healthy(front)
	c.command(front, "topic add neighbour", exitOK, "")
	c.command(front, "topic add single --max-size 32MiB --delete-acked", exitOK, "")
	c.command(front, "topic add replicated --max-size 32MiB --delete-acked --replicas 3", exitOK, "")
	topics := []string{"single", "replicated"}

	ctx, stop := context.WithCancel(t.Context())
	var flooding sync.WaitGroup
	defer flooding.Wait()
	defer stop()
	var refusals [3][2]atomic.Int64 // by node and topic
	payload := bytes.Repeat([]byte("x"), 256<<10)
	for i, n := range c.Nodes {
		api, err := client.New(n.URL(), client.Options{Attempts: 1})
		require.NoError(t, err)
		defer api.Close()
		for k, topic := range topics {
			flooding.Go(func() {
				for ctx.Err() == nil {
					err := api.Produce(ctx, client.Outgoing{Topic: topic, Payload: payload})
					if errors.Is(err, client.ErrTopicFull) {
						refusals[i][k].Add(1)
					}
					if err != nil {
						time.Sleep(20 * time.Millisecond) // it ignores Retry-After
					}
				}
			})
		}
	}
	neighbour, err := client.New(front.URL(), client.Options{Attempts: 1})
	require.NoError(t, err)
	defer neighbour.Close()
	awaitRefusals := func(nodes ...int) {
		for _, i := range nodes {
			for k := range topics {
				enough := refusals[i][k].Load() + 25
				c.until(func() error {
					require.NoError(t, neighbour.Produce(ctx, client.Outgoing{Topic: "neighbour", Payload: []byte("x")}))
					return unless(refusals[i][k].Load() >= enough, "the flood is not refused")
				})
			}
		}
	}

	awaitRefusals(0, 1, 2)
	require.NoError(t, victim.Kill())
	awaitRefusals(0, 2)
	c.start(victim)
	awaitRefusals(0, 1, 2)
	stop()
	flooding.Wait()

	for _, topic := range topics {
		stored := storedBytes(c.describe(front, topic))
		t.Logf("%s stores %.2f of its limit", topic, float64(stored)/limit)
		require.Less(t, stored, int64(2*limit))
		c.command(front, "topic info "+topic, exitOK, "full, so produces are refused")
		c.until(func() error {
			messages, _ := neighbour.ConsumeBatch(t.Context(), topic, client.ConsumeOptions{Max: 100})
			for _, m := range messages {
				_ = neighbour.Ack(t.Context(), topic, m.Handle) // or it is delivered again
			}
			return neighbour.Produce(t.Context(), client.Outgoing{Topic: topic, Payload: payload})
		})
	}
}
