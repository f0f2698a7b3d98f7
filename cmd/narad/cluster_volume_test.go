package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// persist retries a command until it succeeds, because a loaded machine can trigger an election.
func persist(t *testing.T, stdin string, args ...string) (stdout string) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		r := narad(stdin, args...)
		if stdout = r.stdout; !strings.Contains(r.stderr, "exists") { // an earlier try succeeded
			assert.Equal(t, exitOK, r.status, r.stderr)
		}
	}, time.Minute, 200*time.Millisecond)
	return stdout
}

// One volume survives, one is restored from a backup, and one is lost. The first two serve their
// messages again (AVL-16).
func TestRecoverFromQuorumLoss(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	data := func(i int) string { return "--data-dir=" + filepath.Join(c.Nodes[i].Dir, testcluster.DataDir) }
	server := "--server=" + c.Nodes[1].URL()
	persist(t, "", server, "topic", "add", "orders")
	readable := func(partition string) error {
		r := narad("", server, "replay", "orders", partition)
		return unless(r.status == exitOK && strings.Contains(r.stdout, "precious"), r)
	}
	var partitions []string // by node
	for _, n := range c.Nodes {
		own := fmt.Sprint("--partition=", c.partitionOf(n, "orders"))
		c.until(func() error { // a message is rerouted if this partition is slow
			persist(t, "", "--server="+c.Nodes[0].URL(), "pub", "orders", "precious", own)
			return readable(own)
		})
		partitions = append(partitions, own)
	}
	require.Contains(t, narad("", "cluster", "restored", data(2)).stderr, "stop the node first")
	for _, n := range c.Nodes {
		require.NoError(t, n.Kill())
	}
	require.NoError(t, c.Nodes[0].Wipe())

	require.Equal(t, exitUsage, narad("", "cluster", "recover", "--dry-run").status)
	require.Contains(t, narad("", "cluster", "restored", "--data-dir", t.TempDir()).stderr, "is not a node's data directory")
	require.Contains(t, narad("n\n", "cluster", "recover", data(1)).stderr, "nothing was changed")
	require.Contains(t, narad("", "cluster", "recover", "--dry-run", data(1)).stdout, "servers n1 n2 n3")
	require.Equal(t, exitOK, narad("y\n", "cluster", "recover", data(1)).status)
	require.Equal(t, exitOK, narad("", "cluster", "restored", data(2)).status)
	require.NoError(t, testcluster.StartAll(c.Nodes...))
	// The messages' WAL was lost with the first volume, so they are not dispatched again.
	c.until(func() error { return errors.Join(readable(partitions[1]), readable(partitions[2])) })
	require.NotContains(t, persist(t, "", server, "replay", "orders", partitions[0]), "precious")
	persist(t, "", "--server="+c.Nodes[0].URL(), "topic", "add", "after")
}

// Follows "A fenced volume" in docs/operations/recovery.md, after an unmounted disk was given up.
func TestSalvageOfFencedVolume(t *testing.T) {
	t.Parallel()
	c := newProcesses(t, 4)
	c.start(c.Nodes...)
	peer, n := c.Nodes[0], c.Nodes[3]
	c.create(peer, "jobs", 4)
	p := c.partitionOf(n, "jobs")
	data, unmounted := filepath.Join(n.Dir, testcluster.DataDir), filepath.Join(n.Dir, "unmounted")
	c.produce(n, "jobs", p, p)
	require.NoError(t, errors.Join(n.Stop(), os.Rename(data, unmounted), n.Wipe()))
	c.start(n)
	c.produce(n, "jobs", p, p, p)
	c.command(peer, "cluster decommission n4 --wait", exitOK, "")
	require.NoError(t, errors.Join(n.Stop(), n.Wipe(), os.Rename(unmounted, data)))

	require.ErrorContains(t, testcluster.StartAll(n), "this data directory is fenced")
	require.NotContains(t, n.Process().Log(), `"serving"`)
	require.Equal(t, exitOK, narad("", "cluster", "restored", "--data-dir", data).status)
	c.start(n)
	c.drain(peer, "jobs")
}

// Follows "An empty volume" in docs/operations/recovery.md, for a late disk and then for a lost one.
func TestEmptyVolumeWaits(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	peer, n := c.Nodes[0], c.Nodes[2]
	c.create(peer, "jobs", 3)
	p := c.partitionOf(n, "jobs")
	c.produce(n, "jobs", p, p)
	c.command(peer, "cluster replace n3", exitFailed, "is not waiting")

	const advice = "narad cluster replace n3"
	data, unmounted := filepath.Join(n.Dir, testcluster.DataDir), filepath.Join(n.Dir, "unmounted")
	startEmpty := func() {
		require.NoError(t, errors.Join(n.Stop(), os.Rename(data, unmounted), n.Start()))
		c.until(func() error {
			body, err := n.Get("/readyz")
			named := strings.Contains(body, advice) && strings.Contains(n.Process().Log(), advice)
			return unless(err != nil && named, body)
		})
		c.command(peer, "cluster status", exitFailed, advice)
	}
	startEmpty()
	require.Equal(t, exitFailed, narad("", "--server="+n.URL(), "pub", "jobs", "refused").status)
	require.NoError(t, errors.Join(n.Stop(), os.RemoveAll(data), os.Rename(unmounted, data)))
	c.start(n)
	c.drain(peer, "jobs")

	startEmpty()
	c.command(peer, "cluster replace n3", exitOK, "n3 rejoins")
	c.healthy(n)
}
