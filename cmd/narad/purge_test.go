package main

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

func TestPurgeCommand(t *testing.T) {
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "add", "orders").status)
	require.Equal(t, 0, narad("", s, "pub", "orders", "old", "--partition=0").status)
	for _, answer := range []string{"n\n", ""} {
		r := narad(answer, s, "topic", "purge", "orders")
		require.Equal(t, exitFailed, r.status)
		require.Contains(t, r.stderr, "Discard all messages of topic orders? [y/N]")
		require.Contains(t, r.stderr, "topic orders was not purged")
	}
	require.Equal(t, "old\n", narad("", s, "sub", "orders", "--peek", "--raw", "--count=1").stdout)
	require.Equal(t, "purged topic orders\n", narad("y\n", s, "topic", "purge", "orders").stdout)
	require.Equal(t, 0, narad("", s, "pub", "orders", "new", "--partition=0").status)
	require.Equal(t, "new\n", narad("", s, "sub", "orders", "--raw", "--count=1").stdout)

	for _, c := range []struct {
		status     int
		body, want string
	}{
		{503, `{"error":"no leader"}`, "may have been purged"},
		{409, `{"error":"use force","parts":[{"text":"use "},{"text":"force","field":"force"}]}`, "--abandon"},
		{404, "404 page not found\n", "does not seem to be from Narad"},
	} {
		r := newRecorder(t, always(c.status, c.body))
		require.Contains(t, narad("", "-s", r.url, "topic", "purge", "t", "-f").stderr, c.want)
	}
}

// An owner is killed before a purge and returns during it. Then all nodes are killed.
func TestPurgeOnThreeProcesses(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	nodes := c.leaderFirst()
	at, owner := nodes[0], nodes[2]
	c.create(at, "t", 3)
	for _, n := range nodes {
		c.produce(n, "t", 0, 1, 2)
	}
	old := c.describe(at, "t").ID
	require.NoError(t, owner.Kill())
	c.command(at, "cluster members", exitOK, "silent")
	c.command(at, "topic info t", exitOK, "unavailable: its owner is ")

	purged := make(chan result, 1)
	purge := func() { purged <- narad("", "topic", "purge", "t", "-f", "-s", at.URL()) }
	go purge()
	c.until(func() error {
		if len(purged) > 0 && c.describe(at, "t").ID == old { // it met an election
			<-purged
			go purge()
		}
		return unless(c.describe(at, "t").ID != old, "not purged")
	})
	c.start(owner)
	if r := <-purged; r.status != exitOK {
		c.command(at, "topic purge t -f", exitOK, "purged topic t")
	}
	c.until(func() error { // before the next restart, which could hide a mistake
		stats := c.describe(owner, "t").PartitionStats
		used := func(p client.PartitionStats) bool { return p.Status != "ok" || p.Next > 0 }
		return unless(!slices.ContainsFunc(stats, used), stats)
	})

	c.sent["t"] = nil
	for _, n := range nodes {
		c.produce(n, "t", 0, 1, 2)
	}
	for _, n := range nodes {
		require.NoError(t, n.Kill())
	}
	c.start(nodes...)
	seen, api := map[string]bool{}, c.at(owner)
	c.until(func() error {
		batch, err := api.ConsumeBatch(t.Context(), "t", client.ConsumeOptions{Wait: 200 * time.Millisecond})
		for _, m := range batch {
			require.Contains(t, c.sent["t"], string(m.Payload), "a purged message")
			seen[string(m.Payload)] = true
		}
		return unless(len(seen) == len(c.sent["t"]) && errors.Is(err, client.ErrEmpty), seen)
	})
}
