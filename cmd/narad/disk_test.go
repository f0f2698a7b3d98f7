//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"golang.org/x/sys/unix"

	"narad/internal/testutil/testsize"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/sim/faultdisk"
	"narad/sim/torture"
)

// A real server runs on a disk that fails individual calls, fails every sync for a while, and fills
// up. It loses nothing, redelivers nothing outside the ack window, and accepts messages again as
// soon as space is freed. The full version is "narad-sim torture -disk".
func TestDiskFails(t *testing.T) {
	testsize.Require(t, testsize.Long)
	disk, err := faultdisk.Mount(t.TempDir(), t.TempDir())
	if err != nil {
		t.Skip("FUSE is unavailable:", err)
	}
	require.NoError(t, disk.Close())
	path := buildBinary(t)
	v, err := torture.Run(t.Context(), torture.Config{
		Binary: path, Dir: t.TempDir(), Seed: testsize.Seed(), Kills: 6, Topics: 2, Tracked: 1,
		Partitions: 3, Producers: 3, Consumers: 5, Window: killUndone, Stops: true, FaultyDisk: true,
	})
	require.NoError(t, err)
	t.Log("\n" + v.Text())
	require.True(t, v.Passed())
}

// faultyDisk puts a node's data directory on a disk that fails on demand.
func (c *processes) faultyDisk(n *testcluster.Node) *faultdisk.Disk {
	dir := filepath.Join(n.Dir, testcluster.DataDir)
	require.NoError(c.t, os.Mkdir(dir, 0o700))
	disk, err := faultdisk.Mount(c.t.TempDir(), dir)
	if err != nil {
		c.t.Skip("FUSE is unavailable:", err)
	}
	c.t.Cleanup(func() {
		disk.Heal()
		require.NoError(c.t, errors.Join(n.Kill(), disk.Close()))
	})
	return disk
}

// unready waits until /readyz fails with the given reason.
func (c *processes) unready(n *testcluster.Node, reason string) {
	c.t.Helper()
	c.until(func() error {
		body, err := n.Get("/readyz")
		return unless(err != nil && strings.Contains(body, reason), body)
	})
}

// Raft's heartbeats do not touch the disk, so a leader with a hung one would stay the leader.
func TestHungDiskFailsOnlyItsNode(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	c := newProcesses(t, 3)
	faulty, peer := c.Nodes[0], c.Nodes[1] // the bootstrapping node is the first leader
	disk := c.faultyDisk(faulty)
	c.start(c.Nodes...)
	c.create(peer, "jobs", 3)
	p := c.partitionOf(faulty, "jobs")

	disk.Hang()
	c.create(peer, "during", 3)
	c.unready(faulty, "the disk is stalled")
	c.command(faulty, "pub jobs x", exitFailed, "the disk is stalled")
	_, err := faulty.Get("/v1/topics/jobs/consume")
	require.ErrorContains(t, err, "the disk is stalled")
	c.command(peer, "cluster status", exitFailed, "the disk is stalled")
	c.produce(peer, "jobs", p)
	c.drain(peer, "jobs")

	disk.Heal()
	c.healthy(faulty)
}

func TestHungSingleNodeRefusesChanges(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	c := newProcesses(t, 1)
	n := c.Nodes[0]
	disk := c.faultyDisk(n)
	c.start(n)
	c.create(n, "jobs", 3)

	disk.Hang()
	go c.at(n).CreateTopic(t.Context(), client.TopicSpec{Name: "hangs"}) // an idle node does no I/O
	c.unready(n, "the disk is stalled")
	c.command(n, "topic add during", exitFailed, "the disk is stalled")

	disk.Heal()
	require.NoError(t, n.AwaitReady())
	c.create(n, "during", 3)
}

func TestStartOnHungDisk(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	c := newProcesses(t, 1)
	n := c.Nodes[0]
	disk := c.faultyDisk(n)
	c.start(n)
	require.NoError(t, n.Stop())

	disk.Hang()
	require.NoError(t, n.Start())
	c.unready(n, "the disk is stalled")
	disk.Heal()
	require.NoError(t, n.AwaitReady())
}

func TestStartOnFullDisk(t *testing.T) {
	c := newProcesses(t, 1)
	n := c.Nodes[0]
	disk := c.faultyDisk(n)
	c.start(n)
	require.NoError(t, n.Stop())
	disk.Fill()
	if testcluster.StartAll(n) != nil {
		require.Contains(t, n.Process().Log(), "no space left")
	}
	require.NotContains(t, n.Process().Log(), "panic")
}

func TestFileLimitShowsInReadiness(t *testing.T) {
	c := newProcesses(t, 1)
	n := c.Nodes[0]
	c.start(n)
	pid := n.Process().Pid()
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	require.NoError(t, err)
	var limit unix.Rlimit
	require.NoError(t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &limit))
	low := unix.Rlimit{Cur: uint64(len(open) + 3), Max: limit.Max}
	require.NoError(t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, &low, nil))
	c.unready(n, "too many open files")
	require.NoError(t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, &limit, nil))
	require.NoError(t, n.AwaitReady())
}
