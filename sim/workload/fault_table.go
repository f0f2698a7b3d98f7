package workload

import (
	"fmt"
	"slices"
	"time"

	"narad/sim"
	"narad/sim/plan"
)

// This file has the one table of faults, which random runs, scenario files and the short situations
// all share. It also lists the reasons why some runs leave a fault out.
//
// fault_effects.go has what a fault does to a node, whoever asks for it. Its parameters and its end
// depend on who asks: play_faults.go reads them from a line of a scenario, while fault_cluster.go
// and fault_node.go draw them at random.

// fault is a row of the table. Any of its columns but the name may be empty.
type fault struct {
	name string
	// losesVolume is set if the fault destroys a node's volume. A random run may then inflict it
	// only while the cluster can replace one.
	losesVolume bool

	// word asks for the fault in a scenario file, and play applies such a line. A fault has neither
	// if a scenario expresses it with the words of other rows, or as an operator's request.
	word string
	play func(*player, *aim)

	// cluster applies the fault in the random runs of a clusterRun. It targets node n, lasts about
	// d, and then ends by itself. Faults may overlap.
	cluster func(f *clusterRun, n *node, d time.Duration)

	// local applies the fault in the random runs of single nodes, and weight says how often.
	local  func(*node)
	weight int

	// situations are the ways in which the fault strikes in the short situations of situations.go.
	// Their steps are lines of a scenario, in which "owner" is the node that has the partition and
	// "other" is another. With three copies, those are the Raft leader and a follower.
	situations []variant
}

// faultTable lists every fault. Seeds draw rows by their position, so a new row changes what the
// existing seeds do.
var faultTable []fault

// init fills the table. An initializer would be an initialization cycle, because the faults that
// cause other faults look them up in the table. Any other file may append rows in its own init.
func init() {
	faultTable = slices.Concat(
		processFaults(), networkFaults(), storageFaults(), damageFaults(), operatorFaults(), faultTable)
}

func processFaults() []fault {
	return []fault{
		{
			name: "crash",
			word: "crash", play: onRunningNodes((*player).crash),
			cluster: (*clusterRun).crash,
			local:   func(n *node) { n.m.CrashProcess() }, weight: 2,
			situations: []variant{
				{steps: "crash owner; restart", basic: true},
				{steps: "crash owner", needs: threeCopies},
				{steps: "crash other; restart", needs: inCluster},
				{steps: "crash all; restart", needs: inCluster},
			},
		},
		{
			name: "power loss", // in a cluster, half of all crashes
			word: "power-loss", play: (*player).losePower,
			local: func(n *node) { n.m.PowerLoss() }, weight: 2,
			situations: []variant{
				{steps: "power-loss all; restart", basic: true},
				{steps: "power-loss owner; restart", needs: inCluster},
			},
		},
		{
			name:    "armed crash",
			cluster: (*clusterRun).crashSoon,
			local:   func(n *node) { n.armCrash(sim.ProcessCrash) }, weight: 1,
			situations: []variant{
				{steps: "crash at 2nd sync --within 1s; restart owner"},
				{steps: "crash owner; crash before 3rd sync --within 1s; restart; restart"},
			},
		},
		{
			name:  "armed power loss",
			local: func(n *node) { n.armCrash(sim.PowerFailure) }, weight: 1,
			situations: []variant{
				{steps: "power-loss at 2nd sync --within 1s; restart owner"},
				{
					steps: "crash owner; power-loss at 3rd sync --within 1s; restart; restart",
					needs: oneCopy,
				},
			},
		},
		{
			name:  "crash at a point",
			local: (*node).armCrashAtPoint, weight: 2,
			situations: []variant{
				{steps: "crash at 3rd point --within 1s; restart owner", needs: oneCopy},
			},
		},
		{
			name:    "torn write",
			cluster: (*clusterRun).tearWrite,
			situations: []variant{
				{
					steps: "power-loss --torn at sync --within 1s; produce t big --key j --size 2000; restart",
				},
			},
		},
		{
			name:    "local", // any fault that single nodes draw
			cluster: (*clusterRun).strikeLocally,
		},
		{
			name:    "restart",
			cluster: (*clusterRun).stopNode,
			situations: []variant{
				{steps: "restart owner", basic: true},
				{steps: "restart other", needs: inCluster},
			},
		},
		{
			name:    "rolling restart",
			cluster: (*clusterRun).rollingRestart,
			situations: []variant{
				{steps: "restart n1; restart n2; restart n3", needs: inCluster},
			},
		},
		{
			name:    "down",
			cluster: (*clusterRun).takeDown,
			situations: []variant{
				{steps: "stop owner; sleep 3s; restart", needs: oneCopy},
				{steps: "crash owner; sleep 35s; restart", needs: oneCopy},
			},
		},
		{
			name:    "majority down",
			cluster: (*clusterRun).takeMajorityDown,
			situations: []variant{
				{steps: "stop all; restart", needs: threeCopies},
				{steps: "crash other; restart owner; restart", needs: threeCopies},
			},
		},
		{
			name: "pause",
			word: "pause", play: onRunningNodes((*player).pauseNode),
			cluster: (*clusterRun).pauseNode,
			local:   (*node).pauseBriefly, weight: 1,
			situations: []variant{
				{steps: "pause owner 3s; sleep 3s"},
				{steps: "pause owner 3s", needs: inCluster},
			},
		},
		{
			name: "stop",
			word: "stop", play: onRunningNodes((*player).beginStop),
			local: (*node).strikeGently, weight: 2,
			situations: []variant{
				{steps: "stop owner", needs: threeCopies},
			},
		},
		{
			name: "clock",
			word: "skew", play: onNodes((*player).skew),
			cluster: (*clusterRun).jumpClock,
			situations: []variant{
				{steps: "skew all +1h"},
				{steps: "skew all -5s", needs: oneCopy},
				{steps: "skew all +2s; restart owner"},
				{steps: "skew other +1h; crash owner; restart", needs: threeCopies},
			},
		},
	}
}

func networkFaults() []fault {
	return []fault{
		{
			name: "isolate",
			word: "cut", play: (*player).cut,
			cluster: (*clusterRun).cutOff,
			situations: []variant{
				{steps: "cut owner; sleep 3s", needs: inCluster},
				{steps: "cut owner; sleep 3s; heal", needs: threeCopies, basic: true},
			},
		},
		{
			name: "split",
			word: "split", play: (*player).split,
			cluster: (*clusterRun).split,
			situations: []variant{
				{steps: "split owner other; sleep 2s; heal", needs: inCluster},
			},
		},
		{
			name:    "one link",
			cluster: (*clusterRun).cutOneLink,
			situations: []variant{
				{steps: "cut owner other; sleep 2s", needs: inCluster},
			},
		},
		{
			name:    "one way",
			cluster: (*clusterRun).cutOneWay,
			situations: []variant{
				{steps: "cut owner --one-way; sleep 3s; heal", needs: inCluster},
			},
		},
		{
			name: "flap",
			word: "disconnect", play: onNodes((*player).disconnect),
			cluster: (*clusterRun).flap,
			situations: []variant{
				{steps: "disconnect all", needs: inCluster},
			},
		},
		{
			name: "bad links",
			word: "slow-network", play: onNodes((*player).slowNetwork),
			cluster: (*clusterRun).degradeLinks,
			situations: []variant{
				{steps: "slow-network owner 300ms --flaky; sleep 2s; heal", needs: inCluster},
			},
		},
		{
			name: "replica",
			word: "lag", play: onNodes((*player).lag),
			cluster: (*clusterRun).stallReplica,
			situations: []variant{
				{steps: "lag owner; limit t --concurrency 2; sleep 1s", needs: inCluster},
			},
		},
		{
			name: "election",
			word: "depose", play: (*player).depose,
			cluster: (*clusterRun).deposeTwice,
			situations: []variant{
				{steps: "depose", needs: inCluster},
			},
		},
	}
}

func storageFaults() []fault {
	return []fault{
		{
			name: "disk",
			word: "fail-disk", play: onDisks((*player).failDisk),
			cluster: (*clusterRun).failDisk,
			situations: []variant{
				{steps: "fail-disk owner; stop owner; heal; restart"},
				{
					before: "fail-disk owner --file t",
					steps:  "heal; sleep 2.5s; crash owner; restart",
				},
			},
		},
		{
			name: "full disk",
			word: "fill-disk", play: onNodes((*player).fillDisk),
			cluster: (*clusterRun).fillDisk,
			situations: []variant{
				{steps: "fill-disk owner; sleep 1s"},
				{steps: "fill-disk owner; stop owner; heal; restart", needs: oneCopy},
				{
					before: "fill-disk owner --leave 500000; sleep 1s",
					steps:  "crash owner; heal; restart", needs: oneCopy | hasHandle,
				},
			},
		},
		{
			name: "hung disk",
			word: "hang-disk", play: onNodes((*player).hangDisk),
			cluster: (*clusterRun).hangDisk,
			situations: []variant{
				{steps: "hang-disk owner 3s"},
				{steps: "hang-disk owner 1s; crash owner; restart", needs: oneCopy},
			},
		},
		{
			name: "slow disk", // random runs draw the latency of their disks in the plan
			word: "slow-disk", play: onDisks((*player).slowDisk),
			situations: []variant{
				{steps: "slow-disk owner 100ms; restart owner; heal"},
			},
		},
		{
			name:    "topic outage",
			cluster: (*clusterRun).topicOutage,
			situations: []variant{
				{
					steps: "fail-disk all --file *.log; produce t late --key k; sleep 1s; heal",
					needs: oneCopy,
				},
			},
		},
		{
			name:    "rename",
			cluster: (*clusterRun).failRenames,
			situations: []variant{
				{steps: "fail-disk all --op rename; move t other; sleep 2s; heal", needs: movable},
			},
		},
		{
			name: "wipe", losesVolume: true,
			word: "lose-disk", play: onNodes((*player).loseDisk),
			cluster: (*clusterRun).wipeVolume,
			situations: []variant{
				{steps: "lose-disk owner; restart", needs: threeCopies},
				{steps: "lose-disk other; restart", needs: inCluster},
			},
		},
	}
}

// damageFaults change what a node has stored. No nemesis draws them, because the checkers of a
// random run have to know beforehand which files may be damaged; see fault_rot.go, fault_wear.go
// and restore.go.
func damageFaults() []fault {
	damageWhileDown := onFiles((*player).damageWhileDown)
	return []fault{
		{
			name: "flipped bit",
			word: "flip-bit", play: onFiles((*player).damageFiles),
			situations: []variant{
				{steps: "flip-bit owner *.log --message a"},
				{
					steps: "produce t d --key j; sleep 4s; produce t e --key j; sleep 4s; " +
						"flip-bit n1 *.log --message d; flip-bit n2 *.log --message d; stop n3; " +
						"consume t 30 --wait 2s; sleep 4s; consume t 30 --wait 2s; restart",
					needs: threeCopies,
				},
				{steps: "stop owner; flip-bit owner *.log --message a; restart", needs: oneCopy},
				{steps: "stop owner; flip-bit owner *.log --message b; restart", needs: oneCopy},
				{
					steps: "stop owner; flip-bit owner ledger*; restart",
					needs: oneCopy | trackedTopic,
				},
			},
		},
		{
			name: "unreadable sector",
			word: "bad-sector", play: onFiles((*player).damageFiles),
			situations: []variant{
				{steps: "bad-sector owner *.log --message a"},
				{steps: "stop owner; bad-sector owner *.log --message a; restart"},
				{steps: "crash owner; bad-sector owner *.wal --message a; restart"},
				{
					steps: "stop owner; bad-sector owner consumer.* --all; restart",
					needs: oneCopy | hasAck,
				},
			},
		},
		{
			name: "zeroed sector",
			word: "zero-sector", play: damageWhileDown,
			situations: []variant{
				{steps: "zero-sector owner *.log --message a; restart"},
			},
		},
		{
			name: "truncated file",
			word: "truncate", play: damageWhileDown,
			situations: []variant{
				{steps: "truncate owner *.log --message a; restart"},
			},
		},
		{
			name: "repeated tail",
			word: "repeat-tail", play: damageWhileDown,
			situations: []variant{
				{steps: "repeat-tail owner *.log; restart", needs: oneCopy},
			},
		},
		{
			name: "removed file",
			word: "remove", play: damageWhileDown,
			situations: []variant{
				{steps: "remove owner consumer.* --all; restart", needs: oneCopy | hasAck},
				{ // without a delayed message, the ledger would have no file
					steps: "produce t later --delay 3s; sleep 200ms; stop owner; remove owner ledger; restart",
					needs: oneCopy | fairTopic | hasAck,
				},
				{steps: "remove owner p00000; restart", needs: threeCopies},
			},
		},
		{
			name: "reverted file",
			word: "revert", play: damageWhileDown,
			situations: []variant{
				{before: "backup", steps: "revert owner t; restart", needs: threeCopies},
			},
		},
		{
			name: "reverted metadata",
			word: "revert-metadata", play: onNodes((*player).revertMetadata),
			situations: []variant{
				{steps: "revert-metadata owner; restart", needs: inCluster},
			},
		},
	}
}

// operatorFaults are requests that disturb a partition as much as a fault does.
func operatorFaults() []fault {
	return []fault{
		{
			name:    "join",
			cluster: (*clusterRun).grow,
			situations: []variant{
				{steps: "join", needs: inCluster},
			},
		},
		{
			name:    "decommission",
			cluster: (*clusterRun).decommission,
			situations: []variant{
				{steps: "join; decommission owner; wait", needs: inCluster},
			},
		},
		{
			name:    "move",
			cluster: (*clusterRun).move,
			situations: []variant{
				{steps: "move t other; sleep 2s", needs: movable, basic: true},
				{steps: "move t other; abort-move t", needs: movable},
				{steps: "move t other; crash owner; restart", needs: movable},
				{steps: "move t other; sleep 2s; move t other; sleep 2s", needs: movable},
			},
		},
		{
			name: "edit", // random runs have operators for edits and purges
			situations: []variant{
				{steps: "limit t --concurrency 1"},
				{steps: "limit t --concurrency 0 --rate none", needs: oneCopy},
				{steps: "limit t --key-concurrency 1", needs: fairTopic},
				{steps: "grow t 2", needs: anyOrder | growable},
			},
		},
		{
			name: "purge",
			situations: []variant{
				{steps: "purge t; produce t new --key k", needs: oneCopy},
			},
		},
	}
}

func faultNamed(name string) fault {
	return faultTable[slices.IndexFunc(faultTable, func(f fault) bool { return f.name == name })]
}

// faultOf returns the fault that a scenario asks for with a word.
func faultOf(word string) fault {
	return faultTable[slices.IndexFunc(faultTable, func(f fault) bool { return f.word == word })]
}

// FaultNames lists the faults from which the cluster workloads draw.
func FaultNames() (names []string) {
	for _, f := range faultTable {
		if f.cluster != nil {
			names = append(names, f.name)
		}
	}
	return names
}

// LocalFaultNames lists the faults from which single nodes draw.
func LocalFaultNames() (names []string) {
	for _, f := range localFaults() {
		names = append(names, f.name)
	}
	return slices.Compact(names)
}

// localFaults lists the faults from which single nodes draw, each as often as its weight.
func localFaults() (list []fault) {
	for _, f := range faultTable {
		list = append(list, slices.Repeat([]fault{f}, f.weight)...)
	}
	return list
}

// Exclusion keeps some faults out of some runs.
type Exclusion struct {
	Faults  []string
	Reason  string // names the runs
	applies func(*plan.Plan) bool
}

// Exclusions lists every reason for which a run does not draw a fault.
func Exclusions() []Exclusion { return exclusions }

var exclusions = []Exclusion{
	{
		[]string{"frozen and cut off", "hung followers"},
		"a topic with one copy has no leader",
		func(p *plan.Plan) bool { return !p.HasReplicas() },
	},
	{
		[]string{
			"rolling restart", "majority down", "isolate", "split", "one link", "one way", "flap",
			"bad links", "replica", "election", "join", "decommission", "move",
		},
		"a single node has no peers",
		func(p *plan.Plan) bool { return p.Machines == 1 },
	},
	{
		[]string{"wipe"},
		"with one copy, the checkers of leases, order, named actions, steady load, " +
			"schedules and fanout-only parents cannot tell which messages a volume took with it",
		func(p *plan.Plan) bool { return p.Has(services...) && !p.HasReplicas() },
	},
	{
		[]string{"clock"},
		"a delay child rightly waits for a clock that was set back (TIM-03), and no drain waits an hour",
		func(p *plan.Plan) bool {
			return p.Has(children) || p.Has(steadyLoad) && p.Has(likeChild)
		},
	},
	{
		[]string{"clock"},
		"the cluster profile leaves retention under clock steps to the single-node profiles",
		func(p *plan.Plan) bool { return p.Has(retention) },
	},
	{
		[]string{"clock"},
		"a run that waits for a retention to pass would wait longer after a clock was set back",
		func(p *plan.Plan) bool { return p.Has(outlastingRetention) },
	},
	{
		[]string{"clock"},
		"the judge of restores, and of tracked topics in the replicas profile, " +
			"measures delays and the windows of IDs in true time",
		func(p *plan.Plan) bool {
			return p.Has(restoring) || p.Has(replicatedLoad) && p.Has(tracking)
		},
	},
}

// excludes reports whether the run must not have the named fault.
func excludes(p *plan.Plan, fault string) bool {
	return slices.ContainsFunc(exclusions, func(e Exclusion) bool {
		return slices.Contains(e.Faults, fault) && e.applies(p)
	})
}

// drawStrikes picks up to five of the named faults for a run. A run that drew from all of them
// would rarely get the same fault twice, which some bugs need.
func drawStrikes(w *sim.World, from []string) (names []string) {
	for range 1 + w.Choose(5) {
		names = append(names, pick(w, from...))
	}
	return names
}

// strike is like inflict, in a task of its own.
func (f *clusterRun) strike(name string, n *node, d time.Duration) {
	f.clients.Go("nemesis", func() { f.inflict(name, n, d) })
}

// inflict applies the named fault if the run may have it now, and returns when it is over.
func (f *clusterRun) inflict(name string, n *node, d time.Duration) {
	fault := faultNamed(name)
	if excludes(&f.plan, name) || fault.losesVolume && !f.canReplace(n) {
		return
	}
	if !f.tryEnterPart(faultPart, "strike: "+name) {
		return
	}
	f.w.Notef(sim.StrikeLine, "nemesis: %s at %s for %v", name, n.name, d)
	f.announce(name)
	fault.cluster(f, n, d)
}

// announce counts the named fault in the run's goals.
func (f *clusterRun) announce(name string) { f.nodes[0].check.Goal(FaultGoal + name) }

// workload names the clients and the topology of a run that draws from the table, or returns "".
func (r *run) workload() string {
	if r.plan.Cluster == nil || r.plan.FromFile {
		return ""
	}
	topology, workload := r.plan.Features[0], r.plan.Features[1]
	return fmt.Sprintf("%s, %s", workload, topology)
}
