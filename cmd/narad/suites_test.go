package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/sim/torture"
)

// suite runs a plan on three real processes, sending each request to an arbitrary node. The run
// fails if a message is lost, was never produced or has the wrong topic (CHK-03), and porcupine
// checks each history (CHK-05). The gate runs the first two suites (CHK-04).
func suite(t *testing.T, c torture.Config) *torture.Report {
	t.Parallel()
	path := buildBinary(t)
	c.Binary, c.Dir, c.Seed = path, t.TempDir(), testsize.Seed()
	c.Nodes, c.Topics, c.Partitions, c.Producers, c.Consumers, c.Rate = 3, 2, 3, 4, 8, 150
	c.Tracked, c.Bursts = max(c.Tracked, 1), true
	c.Window = 10 * time.Second // TestKill enforces the tight bound on undone acks
	v, err := torture.Run(t.Context(), c)
	require.NoError(t, err)
	t.Log("\n" + v.Text())
	require.True(t, v.Passed())
	return v
}

// CHK-01, Q-54: without faults, each message is delivered exactly once.
func TestSuiteNothingBroken(t *testing.T) {
	v := suite(t, torture.Config{Plan: torture.Calm})
	require.Equal(t, v.Accepted, v.Deliveries)
}

// CHK-02, FAIL-30, FAIL-31: a rolling restart under load redelivers no acked message. It ends the
// leases of the plain topic, and none of the tracked one (RTY-17).
func TestSuiteRollingRestart(t *testing.T) {
	v := suite(t, torture.Config{Plan: torture.Rolling, Visibility: 10 * time.Second})
	require.Equal(t, 3, v.Stops)
	require.Positive(t, v.Resumed, "no lease was long enough for a restart")
	require.Zero(t, v.Duplicates)
}

// CHK-06, FAIL-09, FAIL-15, AVL-06, AVL-10, AVL-11: with one or two nodes killed, the others accept
// every message and deliver new ones. The dead nodes' messages are delivered when they return
// (FAIL-16).
func TestSuiteNodesKilled(t *testing.T) {
	testsize.Require(t, testsize.Long)
	require.Equal(t, 2, suite(t, torture.Config{Plan: torture.Outage}).Kills)
}

// A fourth node joins and the first one leaves, under load.
func TestSuiteNodeReplaced(t *testing.T) {
	testsize.Require(t, testsize.Long)
	v := suite(t, torture.Config{Plan: torture.Replace, Kills: 1})
	require.Zero(t, v.Duplicates)
}

// RTY-03, RTY-09: each node is killed, and then one is replaced and decommissioned. The 1% of
// messages that are poison all end in the dead-letter topic, and all others are acked.
func TestSuitePoison(t *testing.T) {
	testsize.Require(t, testsize.Long)
	// A healthy message dies only if three of its leases expire, so they are long.
	v := suite(t, torture.Config{Plan: torture.Churn, Kills: 1, Tracked: 2, Prompt: true, Visibility: 5 * time.Second})
	require.Equal(t, 3, v.Kills)
	require.Positive(t, v.Poison)
	require.Equal(t, v.Poison, v.DeadPoison)
	require.Zero(t, v.DeadOthers)
}

// RTY-08, RTY-09: workers are redeployed in mid-job while each node in turn is frozen for longer
// than a lease. No healthy job is dead-lettered.
func TestSuiteDeploys(t *testing.T) {
	testsize.Require(t, testsize.Long)
	v := suite(t, torture.Config{Plan: torture.Deploy, Visibility: 5 * time.Second})
	require.Equal(t, 3, v.Pauses)
	require.Positive(t, v.Jobs.Completed)
}

func TestSuiteStorm(t *testing.T) {
	testsize.Require(t, testsize.Soak) // it kills nodes and cuts links for minutes
	suite(t, torture.Config{Plan: torture.Storm, Kills: 10, Stops: true, Network: testcluster.Proxies()})
}

// REP-02, REP-05: no message of a replicated topic is lost with a disk, or stored twice.
func TestSuiteWipes(t *testing.T) {
	testsize.Require(t, testsize.Soak) // on a busy machine, leaders also change without a fault
	suite(t, torture.Config{Plan: torture.Wipe, Kills: 10, Network: testcluster.Proxies()})
}
