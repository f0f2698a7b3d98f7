package torture

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/history"
)

// twoOwners returns a run in which nodes a and b own one partition each, which is also their group.
func twoOwners(t *testing.T, replicated bool) *clusterRun {
	all := []history.Partition{{Topic: topicName(0)}, {Topic: topicName(0), Index: 1}}
	return &clusterRun{
		run:        newRun(t.Context(), Config{Nodes: 3, Replicated: replicated}.withDefaults()),
		partitions: all,
		owned:      map[string][]history.Partition{"a": all[:1], "b": all[1:]},
		inGroup:    map[int][]history.Partition{1: all[:1], 2: all[1:]},
	}
}

// A fault excuses no more than it has to.
func TestDeclaredFaults(t *testing.T) {
	for _, c := range []struct {
		replicated, healthy bool
		node                string
		kind, declared      history.FaultKind
		partitions          int
	}{
		{false, true, "a", history.Crash, history.Crash, 1},
		{false, true, "c", history.Stop, history.Stop, 0},
		{false, true, "a", history.Cut, history.Cut, 2},
		{true, true, "a", history.Stop, history.Stop, 2},
		{true, true, "a", history.Crash, history.Crash, 2},
		{true, false, "a", history.Crash, history.Failover, 2},
		{true, true, "a", history.Pause, history.Failover, 2},
	} {
		r := twoOwners(t, c.replicated)
		r.healthy = c.healthy
		r.noteFault(c.kind, c.node, 0)
		f := r.traffic.History().Faults[0]
		require.Equal(t, c.declared, f.Kind, "%+v", c)
		require.NotNil(t, f.Partitions, "%+v", c)
		require.Len(t, f.Partitions, c.partitions, "%+v", c)
	}
}

// A replicated partition moves only when the leader of its own group steps down.
func TestHandoversAreReadFromTheLog(t *testing.T) {
	r := twoOwners(t, true)
	r.started = time.Unix(0, 0)
	log := fmt.Sprintf(`{"time":%q,"msg":"replication: stepped down","group":2}`, time.Unix(15, 0).Format(time.RFC3339))
	want := history.Fault{Kind: history.Move, Partitions: r.owned["b"], Start: 13 * time.Second, End: 15 * time.Second}
	require.Equal(t, []history.Fault{want}, r.handovers(log))
}

// A server that fails to start yields an error, not a verdict.
func TestRunWithoutServer(t *testing.T) {
	_, err := Run(t.Context(), Config{Binary: "false", Dir: t.TempDir()})
	require.ErrorContains(t, err, "the server did not start")
	_, err = Run(t.Context(), Config{Binary: "/nonexistent/narad", Dir: t.TempDir()})
	require.ErrorContains(t, err, "no such file")
}
