package workload

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/plan"
	"narad/sim/scenario"
)

// Each workload draws every fault that it does not exclude.
func TestWorkloadsDrawEveryFault(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	type pair struct{ workload, fault string }
	allowed, drawn := map[pair]bool{}, map[pair]bool{}
	for profile, seeds := range map[Profile]uint64{ // order-free: sets
		NodeProfile: 1000, ClusterProfile: 2000, ReplicasProfile: 2000, RestoreClusterProfile: 500,
		NamedProfile: 500, SteadyProfile: 500, SchedulesProfile: 500, FanoutOnlyProfile: 500,
		OrderedProfile: 100, OrderedClusterProfile: 100, OrderedReplicasProfile: 100,
	} {
		for seed := range seeds {
			r := newRun(Options{Profile: profile, Seed: seed})
			p := &r.plan
			if r.workload() == "" {
				continue
			}
			for _, fault := range FaultNames() {
				if !excludes(p, fault) {
					allowed[pair{r.workload(), fault}] = true
				}
			}
			for _, fault := range p.Cluster.Strikes {
				if !excludes(p, faultNamed(fault).name) {
					drawn[pair{r.workload(), fault}] = true
				}
			}
		}
	}
	require.Equal(t, allowed, drawn)
	for _, f := range []plan.Name{durableLeases, ordering, namedActions, steadyLoad} {
		for _, fault := range []string{"join", "decommission", "one way", "clock"} {
			require.Contains(t, drawn, pair{string(f) + ", one copy", fault})
			require.Contains(t, drawn, pair{string(f) + ", three copies", fault})
		}
	}
}

// Each fault word of the scenario language has exactly one row that plays it.
func TestFaultWordsHaveRows(t *testing.T) {
	var words []string
	for _, f := range faultTable {
		require.Equal(t, f.word != "", f.play != nil, f.name)
		require.Equal(t, f.weight > 0, f.local != nil, f.name)
		if f.word != "" {
			words = append(words, f.word)
		}
	}
	require.ElementsMatch(t, scenario.FaultWords(), words)
}

func TestExclusionsNameFaults(t *testing.T) {
	for _, e := range Exclusions() {
		require.Subset(t, FaultNames(), e.Faults, e.Reason)
	}
}

// A directory sync that is in progress as the faults end may still fail. The node then needs its
// restart as much as one whose sync had failed before.
func TestHealRestartsNodeThatLatchesLate(t *testing.T) {
	r := newRun(Options{Profile: LongProfile})
	r.addNode("n1")
	n := r.nodes[0]
	r.w.Go("supervisor", n.supervise)
	r.w.Go("script", func() {
		r.e.Sleep(time.Second)
		n.faulted, n.failing = true, true
		n.m.SetLatency(sim.Latency{Sync: sim.Range{Min: time.Second, Max: time.Second}})
		n.m.SetFaults(sim.FaultPlan{SyncDirEIO: 1_000_000})
		syncing := r.e.NewEvent()
		n.m.OnSyncDir = func(string) { syncing.Set() }
		r.w.Go("client", func() {
			n.call("create topic", time.Minute, func(eng *engine.Core) {
				_, _ = eng.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1}) // it fails
			})
		})
		syncing.Wait()
		r.e.Sleep(time.Millisecond)
		r.clearFaults()
		r.e.Sleep(10 * time.Second)
		r.w.Stop()
	})
	require.NoError(t, r.w.Run(time.Minute))
	require.Equal(t, 1, n.check.Goals["a disk was latched after its fault had ended"])
	require.Equal(t, 2, n.boots)
}
