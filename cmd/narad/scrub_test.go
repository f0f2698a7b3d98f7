package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster"
	"narad/cluster/health"
	"narad/engine/private"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// flipIn corrupts the stored message that has the given text, in the logs that match a pattern. It
// reports whether there was one.
func flipIn(t *testing.T, pattern, text string) bool {
	paths, err := filepath.Glob(pattern)
	require.NoError(t, err)
	for _, path := range paths {
		b, _ := os.ReadFile(path)
		if at := bytes.Index(b, []byte(text)); at >= 0 {
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			require.NoError(t, err)
			defer f.Close()
			_, err = f.WriteAt([]byte{b[at] ^ 1}, int64(at))
			require.NoError(t, err)
			return true
		}
	}
	return false
}

// A topic with one copy cannot be repaired, so the status fails until its consumers have passed the
// damage. These are the commands of docs/operations/scrub.md.
func TestScrubOfASingleNode(t *testing.T) {
	dir := t.TempDir()
	p := startWith(t, dir, []string{"NARAD_SECURITY_ENABLED=false"}).serving()
	c := p.client()
	run := func(status int, text string, args ...string) {
		t.Helper()
		r := narad("", append(args, "--server", "http://"+p.addr)...)
		require.Equal(t, status, r.status, r)
		require.Contains(t, r.stdout, text)
	}
	_, err := c.CreateTopic(t.Context(), client.TopicSpec{Name: "jobs", Partitions: 3})
	require.NoError(t, err)
	require.NoError(t, c.Produce(t.Context(), client.Outgoing{Topic: "jobs", Payload: []byte("unlucky")}))
	m, err := c.Consume(t.Context(), "jobs", client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(t, err)
	require.NotNil(t, m, "the message must have reached its partition")
	run(exitOK, "no damage", "cluster", "scrub")
	run(exitOK, "Last scrub: ", "cluster", "status")

	require.True(t, flipIn(t, filepath.Join(dir, testcluster.DataDir, "topics/jobs/p*/*.log"), "unlucky"))
	run(exitFailed, "has lost offsets 0 to 0", "cluster", "scrub")
	run(exitFailed, "A scrub found damage in partition ", "cluster", "status")
	run(exitOK, "", "topic", "purge", "jobs", "--force")
	run(exitOK, "The cluster is healthy.", "cluster", "status")
}

// A pass leaves out a copy that is marked as damaged, so it does not count an earlier finding.
func TestScrubFailsWhileAFindingRemains(t *testing.T) {
	for state, fails := range map[private.ScrubState]bool{
		private.ScrubNoIntactCopy: true, private.ScrubWaiting: true, private.ScrubRepaired: false,
	} {
		m := health.Member{ID: "a"}
		m.Report.Scrub = &cluster.ScrubStatus{
			Last:     &cluster.ScrubPass{Number: 2, EndedMs: 1},
			Findings: []cluster.ScrubFinding{{Topic: "t", State: state}},
		}
		var out bytes.Buffer
		a := &app{stdout: &out, rawOut: &out}
		list := health.Cluster{Members: []health.Member{m}}
		err := a.printScrub(list, []cluster.ScrubStart{{Node: "a", Pass: 2}}, false)
		require.Contains(t, out.String(), "A scrub found damage")
		require.Equal(t, fails, err != nil, state)
	}
}

// Each node's copy is damaged in turn, a scrub apart, and then a volume is destroyed.
func TestScrubRepairsEachCopyInTurn(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	first := c.Nodes[0]
	logs := func(n *testcluster.Node) string { return filepath.Join(dataDirOf(n), "topics/orders/p*/*.log") }
	for range 3 {
		c.produce(first, "orders", sixPartitions...)
	}
	for _, n := range c.Nodes { // so that only the partitions' files have the records
		require.NoError(t, n.Stop())
		c.start(n)
		c.healthy(n)
	}
	c.command(first, "cluster scrub", exitOK, "no damage")

	for _, n := range c.Nodes {
		require.True(t, flipIn(t, logs(n), c.sent["orders"][0]))
		c.command(first, "cluster scrub", exitFailed, fmt.Sprintf("of orders on %s: ", n.ID))
		c.healthy(first)
		c.command(first, "cluster status", exitOK, "It has been repaired")
	}
	c.command(first, "cluster scrub", exitOK, "no damage")

	c.destroy(first)
	c.start(first)
	c.healthy(c.Nodes[1])
	require.NoError(t, c.Nodes[1].Kill()) // a majority now needs the new volume
	c.drain(first, "orders")
}
