package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/internal/fleet"
	"narad/internal/testprog"
)

// persist repeats a command until it succeeds, because a loaded machine may have an election.
func persist(t *testing.T, stdin string, args ...string) (stdout string) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		r := narad(stdin, args...)
		if stdout = r.stdout; !strings.Contains(r.stderr, "exists") { // an earlier try has worked
			assert.Equal(t, exitOK, r.status, r.stderr)
		}
	}, time.Minute, 200*time.Millisecond)
	return stdout
}

// One volume is left, one comes from a backup, and one is gone. The first two serve their messages
// again. AVL-16
func TestRecoveryFromALostMajority(t *testing.T) {
	binary, err := testprog.Narad()
	require.NoError(t, err)
	c, err := fleet.Launch(fleet.Config{Binary: binary, Dir: t.TempDir(), Nodes: 3})
	require.NoError(t, err)
	defer c.Close()
	data := func(i int) string { return "--data-dir=" + filepath.Join(c.Nodes[i].Dir, fleet.DataDir) }
	server := "--server=" + c.Nodes[1].URL()
	persist(t, "", server, "topic", "add", "orders")
	readable := func(want int) {
		require.Eventually(t, func() bool {
			found := 0
			for p := range 3 {
				r := narad("", server, "replay", "orders", fmt.Sprint("--partition=", p))
				if r.status != exitOK {
					return false
				}
				found += min(strings.Count(r.stdout, "precious"), 1)
			}
			return found == want
		}, time.Minute, 100*time.Millisecond)
	}
	readable(0)
	for p := range 3 {
		persist(t, "", server, "pub", "orders", "precious", fmt.Sprint("--partition=", p))
	}
	readable(3)
	require.Contains(t, narad("", "cluster", "restored", data(2)).stderr, "stop the node first")
	for _, n := range c.Nodes {
		require.NoError(t, n.Kill())
	}
	require.NoError(t, c.Nodes[0].Wipe())

	require.Equal(t, exitUsage, narad("", "cluster", "recover").status)
	require.Contains(t, narad("", "cluster", "restored", "--data-dir", t.TempDir()).stderr, "not the data")
	require.Contains(t, narad("n\n", "cluster", "recover", data(1)).stderr, "nothing was changed")
	require.Contains(t, narad("", "cluster", "recover", "--dry-run", data(1)).stdout, "servers n1 n2 n3")
	require.Equal(t, exitOK, narad("y\n", "cluster", "recover", data(1)).status)
	require.Equal(t, exitOK, narad("", "cluster", "restored", data(2)).status)
	require.NoError(t, fleet.StartAll(c.Nodes...))
	readable(2)
	persist(t, "", "--server="+c.Nodes[0].URL(), "topic", "add", "after")
}
