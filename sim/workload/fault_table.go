package workload

import (
	"slices"
	"time"

	"narad/sim"
)

// This file has the faults from which every cluster workload draws, and the reasons why some runs
// leave one out. fault_cluster.go and cluster_members.go implement them.

// clusterFault is a fault that targets node n, lasts about d, and then ends by itself. Faults may
// overlap.
type clusterFault struct {
	name   string
	word   string // with which a scenario file asks for it
	undoes undoes
	do     func(f *clusterRun, n *node, d time.Duration)
}

// undoes is the set of things that clients were told and that a fault may take back. It leaves out
// the ack window of a crash: a crash may come long after the fault that armed it, so the node
// reports it when it happens.
type undoes uint8

const (
	// unsynced is the acks and leases since the fault began, but only if its node then crashes.
	// The fault keeps them from the disk.
	unsynced undoes = 1 << iota
	// leaseEnds is like unsynced for the end of a durable lease with one copy, which otherwise
	// survives any crash (SQS-16).
	leaseEnds
	// uncommitted is the acks and leases of a replicated topic since the fault began. The fault may
	// depose a leader, or leave it without a majority (REP-04).
	uncommitted
	// uncommittedIfDegraded is like uncommitted, but only if another replica is missing too.
	uncommittedIfDegraded
	// deadlines is the rest of the delays, pauses and durable leases that are running (RTY-05).
	deadlines
	// onlyCopies is the messages that no other volume has (FAIL-17).
	onlyCopies

	nothing undoes = 0
	stalled        = unsynced | leaseEnds | uncommitted
)

// clusterFaults returns the table of faults. It cannot be a variable, because faults that bring
// on others refer to it.
func clusterFaults() []clusterFault {
	return []clusterFault{
		{"crash", "crash", nothing, (*clusterRun).crash},
		{"armed crash", "crash", nothing, (*clusterRun).crashSoon},
		{"torn write", "power-loss", nothing, (*clusterRun).tearWrite},
		{"local", "crash", stalled, (*clusterRun).strikeLocally},
		{"restart", "restart", uncommittedIfDegraded, (*clusterRun).stopNode},
		{"rolling restart", "restart", uncommittedIfDegraded, (*clusterRun).rollingRestart},
		{"down", "stop", uncommittedIfDegraded, (*clusterRun).takeDown},
		{"majority down", "stop", uncommitted, (*clusterRun).takeMajorityDown},
		{"pause", "pause", stalled, (*clusterRun).pauseNode},
		{"clock", "skew", deadlines, (*clusterRun).jumpClock},

		{"isolate", "cut", uncommitted, (*clusterRun).cutOff},
		{"split", "split", uncommitted, (*clusterRun).split},
		{"one link", "cut", uncommitted, (*clusterRun).cutOneLink},
		{"one way", "cut", uncommitted, (*clusterRun).cutOneWay},
		{"flap", "disconnect", uncommitted, (*clusterRun).flap},
		{"bad links", "slow-network", uncommitted, (*clusterRun).degradeLinks},
		{"replica", "lag", nothing, (*clusterRun).stallReplica},
		{"election", "depose", nothing, (*clusterRun).depose},

		{"disk", "fail-disk", unsynced | uncommitted, (*clusterRun).failDisk},
		{"full disk", "fill-disk", stalled, (*clusterRun).fillDisk},
		{"hung disk", "hang-disk", stalled, (*clusterRun).hangDisk},
		{"topic outage", "fail-disk", uncommitted, (*clusterRun).topicOutage},
		{"rename", "fail-disk", uncommitted, (*clusterRun).failRenames},
		{"wipe", "lose-disk", onlyCopies | uncommitted, (*clusterRun).wipeVolume},

		{"join", "join", nothing, (*clusterRun).grow},
		{"decommission", "decommission", nothing, (*clusterRun).decommission},
		{"move", "move", nothing, (*clusterRun).move},
	}
}

func faultNamed(name string) clusterFault {
	all := clusterFaults()
	return all[slices.IndexFunc(all, func(c clusterFault) bool { return c.name == name })]
}

// FaultNames lists the faults from which the cluster workloads draw.
func FaultNames() (names []string) {
	for _, c := range clusterFaults() {
		names = append(names, c.name)
	}
	return names
}

// Exclusion keeps some faults out of some runs.
type Exclusion struct {
	Faults  []string
	Reason  string // names the runs
	applies func(*plan) bool
}

// Exclusions lists every reason for which a run does not draw a fault.
func Exclusions() []Exclusion { return exclusions }

var exclusions = []Exclusion{
	{
		[]string{
			"rolling restart", "majority down", "isolate", "split", "one link", "one way", "flap",
			"bad links", "replica", "election", "join", "decommission", "move",
		},
		"a single node has no peers",
		func(p *plan) bool { return p.Machines == 1 },
	},
	{
		[]string{"wipe"},
		"with one copy, the checkers of leases, order, named actions and steady load " +
			"cannot tell which messages a volume took with it",
		func(p *plan) bool { return p.service() != "" && !p.hasReplicas() },
	},
	{
		[]string{"clock"},
		"a delay child rightly waits for a clock that was set back (TIM-03), and no drain waits an hour",
		func(p *plan) bool {
			return p.Cluster.has(children) || p.service() == steadyLoad && len(p.Topics) > 1
		},
	},
	{
		[]string{"clock"},
		"the cluster profile leaves retention under clock steps to the single-node profiles",
		func(p *plan) bool { return p.Cluster.has(retention) },
	},
	{
		[]string{"clock"},
		"the judge of restores, and of tracked topics in the replicas profile, " +
			"measures delays and the windows of IDs in true time",
		func(p *plan) bool {
			return p.hasRestores() || p.service() == "" && p.hasReplicas() && p.Topics[0].Tracked
		},
	},
}

// excludes reports whether the run must not have the named fault.
func (p *plan) excludes(fault string) bool {
	return slices.ContainsFunc(exclusions, func(e Exclusion) bool {
		return slices.Contains(e.Faults, fault) && e.applies(p)
	})
}

// drawStrikes picks a few of the named faults. A run that used all would rarely repeat one.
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
	if f.plan.excludes(name) || fault.undoes&onlyCopies != 0 && !f.canReplace(n) {
		return
	}
	if !f.tryEnterPart(faultPart, "strike: "+name) {
		return
	}
	f.w.Logf("nemesis: %s at %s for %v", name, n.name, d)
	defer f.announce(name, n)()
	fault.do(f, n, d)
}

// announce counts the named fault, and tells the checker what it may undo until end is called.
func (f *clusterRun) announce(name string, n *node) (end func()) {
	f.nodes[0].check.Goal(FaultGoal + name)
	return f.service.mayUndo(n, faultNamed(name).undoes)
}

// workload names the clients and the topology of a run that draws from the table, or returns "".
func (p *plan) workload() string {
	name := string(p.service())
	switch {
	case p.Cluster == nil || p.Scripted:
		return ""
	case p.hasRestores():
		name = "restores"
	case name == "":
		name = "mixed"
	}
	switch {
	case p.Machines == 1:
		return name + ", one node"
	case p.hasReplicas():
		return name + ", three copies"
	}
	return name + ", one copy"
}
