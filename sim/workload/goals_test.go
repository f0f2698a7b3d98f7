package workload

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"narad/internal/testutil/testsize"
	"narad/sim/fronts"
	"narad/sim/plan"
)

// exploration is a fixed number of random runs, and the goals that they must reach between them.
type exploration struct {
	name    string // tells the explorations of one profile apart
	options Options
	seeds   int
	goals   []string
}

// quiescence is reached by a run in which the checks of a node at rest have applied.
const quiescence = "a node was quiescent"

// A profile that no longer reaches its situations still passes, but proves less. Each row has
// enough seeds that several reach its rarest goal, and -v prints how many did. If only one or two
// do, force the features that the goal needs before you add seeds.
//
// narad-sim requires every goal of check.Goals from its default seeds. A row repeats one only if its
// profile exists to make it common.
func TestProfilesReachTheirGoals(t *testing.T) {
	testsize.Require(t, testsize.Long)
	for _, e := range append(explorations(), limitExplorations()...) {
		name := string(e.options.Profile)
		if e.name != "" {
			name += ", " + e.name
		}
		t.Run(name, func(t *testing.T) {
			ran := runSeeds(t, e.options, e.seeds)
			for _, goal := range e.goals {
				runs := 0
				for _, r := range ran {
					if r.Goals[goal] > 0 || goal == quiescence && r.QuiescenceChecks > 0 {
						runs++
					}
				}
				t.Logf("%3d of %d runs: %s", runs, len(ran), goal)
				assert.Positive(t, runs, "no run has reached %q", goal)
			}
		})
	}
}

func explorations() []exploration {
	shape := func(p Profile, seeds int, goals ...string) exploration {
		return exploration{"", Options{Profile: p}, seeds, append(goals, quiescence)}
	}
	with := func(p Profile, names ...plan.Name) Options {
		return Options{Profile: p, force: forcing(names...)}
	}
	wiping := with(ClusterProfile, mixedLoad)
	wiping.adjust = func(p *plan.Plan) { p.Cluster.Strikes = append(p.Cluster.Strikes, "wipe") }
	// A stranded message keeps its partition from being freed, so some partition must have none.
	freeing := func(how plan.Name) Options {
		o := Options{Profile: FanoutOnlyProfile, force: only(oneMember, handingOn, how)}
		o.adjust = func(p *plan.Plan) { p.Topics[0].Partitions = 8 }
		return o
	}
	var diskFaults []string
	for _, kind := range faultKinds {
		diskFaults = append(diskFaults, "faults: "+kind.name)
	}

	return []exploration{
		shape(CancelProfile, 10, "S-02"),
		shape(PinnedProfile, 15, "S-03 expiry"),
		shape(SparseProfile, 20, "S-03 expiry", "S-03 nack", "S-10"),
		shape(CapsProfile, 30, "S-04", "S-08", "a waiter is parked at the in-flight cap"),
		shape(LockstepProfile, 25, "S-02", "S-06"),
		shape(ChurnProfile, 10),
		shape(GapProfile, 25, "S-24", "S-25", "the frontier jumped over a retention gap"),
		shape(ParkedProfile, 5),
		shape(SwarmProfile, 10),
		shape(SlowDiskProfile, 20, "a hung commit gave up its slot",
			"records of one destination were passed over"),
		shape(ReadErrorProfile, 15, "records of one destination were passed over"),
		shape(RotProfile, 20, "S-26 head", "S-26 middle", "S-07"),
		shape(StuckProfile, 10),
		shape(GarbageProfile, 10),
		shape(LyingProfile, 10),
		shape(MetadataFaultsProfile, 10),
		shape(FewFilesProfile, 10, "S-16"),
		shape(DiskFaultProfile, 25, "S-13", "S-42"),
		shape(WideProfile, 4),
		{"", Options{Profile: BigProfile, force: only(engineAlone, mixedLoad, bigPayloads)}, 8,
			[]string{"a batch was cut", quiescence}},
		{"every kind", with(NodeProfile, everyFault), 25, diskFaults},

		{"", wiping, 40, []string{
			"a member was marked dead", "a volume was wiped", "a partition moved",
		}},
		{"", with(ReplicasProfile), 6, []string{"a volume was wiped"}},

		// AVL-16
		{"", with(RestoreClusterProfile), 40, []string{
			"a volume was restored", "a replica was rolled back", "a cluster was recovered",
			"messages were quarantined", "all replicas were rolled back",
		}},
		{"growth is undone", Options{Profile: RestoreClusterProfile, force: plan.Profile{
			With: []plan.Name{growth, rewinds}, Without: []plan.Name{purges},
		}}, 30, []string{"a recovered topic was grown again"}},

		// FAN-17
		{"", with(FanoutOnlyProfile), 12, []string{"FAN-17 stranded"}},
		{"delete acked", freeing(deletingAcked), 30, []string{"FAN-17 deleted"}},
		{"retention", freeing(outlastingRetention), 30, []string{"FAN-17 aged out"}},

		// SCH-01, SCH-03, SCH-04, SCH-05
		{"", with(SchedulesProfile), 6, []string{
			"SCH-01 repeat", "SCH-01 skipped", "SCH-03 summer time", "SCH-04 skip", "SCH-05 manual run",
		}},

		// API-17
		{"requests", with(OrderedProfile, requests), 12, prefixed(fronts.Goal,
			"native produce", "native produce batch", "native consume batch", "native ack",
			"native ack batch", "SQS SendMessage, FIFO", "SQS ReceiveMessage, FIFO",
			"SQS DeleteMessageBatch, FIFO")},
		{"requests", with(ClusterProfile, requests, durableLeases), 12, prefixed(fronts.Goal,
			"native ack", "SQS SendMessageBatch", "SQS ReceiveMessage", "SQS DeleteMessage",
			"SQS ChangeMessageVisibility", "SQS ChangeMessageVisibilityBatch")},
	}
}

func prefixed(prefix string, names ...string) []string {
	names = slices.Clone(names)
	for i := range names {
		names[i] = prefix + names[i]
	}
	return names
}

// limitExplorations has a row for each workload and each feature that stretches its sizes.
func limitExplorations() (all []exploration) {
	batches := []quantity{produceBatch, consumeBatch, ackBatch}
	common := append([]quantity{partitionCount, keyBytes, idBytes}, batches...)
	tracked := append([]quantity{redriveBatch, headerCount, headerBytes, awaitedDelay}, common...)
	for _, c := range []struct {
		profile  Profile
		workload plan.Name
		want     []quantity
	}{
		{OrderedProfile, ordering, append([]quantity{anyDelay}, common...)},
		{NodeProfile, durableLeases, append([]quantity{anyDelay, partitionCount}, batches...)},
		{TrackedProfile, mixedLoad, tracked},
		{TrackedClusterProfile, mixedLoad, append([]quantity{childCount}, tracked...)},
		{ReplicasProfile, replicatedLoad, append([]quantity{childCount, awaitedDelay}, common...)},
	} {
		for _, stretch := range stretches {
			e := exploration{name: string(stretch), seeds: 3, options: Options{
				Profile: c.profile, force: forcing(c.workload, stretch), largest: true,
			}}
			switch stretch {
			case fullBatches:
				e.options.adjust, e.seeds = withBacklog, 12
				e.options.force.Without = []plan.Name{throttling, limitingSize}
			case manyChildren: // a remote child would take one of their places
				e.options.force.Without, e.seeds = []plan.Name{remoteChild}, 1
			case wideTopics: // which the plan alone reaches
				e.seeds = 1
			}
			for _, q := range c.want {
				if q.feature == stretch {
					e.goals = append(e.goals, limitGoal+q.name)
				}
			}
			if len(e.goals) > 0 {
				all = append(all, e)
			}
		}
	}
	return all
}

// withBacklog lets a consumer get a full batch in one response, so that it can ack as many.
func withBacklog(p *plan.Plan) {
	p.Clients.Batch, p.Clients.Pinned, p.Crashes = 100, 0, 0
	p.Consumers, p.Wait, p.Pause = 2, time.Millisecond, time.Second
	for i := range p.Topics {
		t := &p.Topics[i]
		t.Partitions, t.MaxInFlight, t.MaxAckedAhead = 1, 1024, 1024
	}
	if p.Tracked.Changes > 0 {
		p.Tracked.Redrive, p.Tracked.Delayed = p.Traffic/4, 0
	}
}
