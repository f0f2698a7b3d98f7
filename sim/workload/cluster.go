package workload

import (
	"fmt"
	"time"

	"narad/cluster/fanout"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/quorum"
)

// This file takes a cluster through the phases of a run. The nodes share a simulated metastore
// quorum and a cluster-wide checker. Optional features, such as child topics, plug into the phases
// as parts. Runs with their own clients and phases branch off in driveCluster.
//
// Besides what a single node must do, a healed cluster must become ready by itself (AVL-05), finish
// its moves and membership changes, and report itself as healthy.

// ClusterProfile runs three to five nodes that share a metastore. Clients may use any node.
const ClusterProfile Profile = "cluster"

// clusterRun is the state of a run whose nodes form a cluster. A serviceRun also uses it for a
// single node, which then has its own metastore and no network.
type clusterRun struct {
	*run
	quorum     *quorum.Quorum // nil for a single node
	check      *check.Nodes
	topics     topicHistories
	parts      []part
	fanout     fanout.Settings
	replicas   *replicasRun      // nil unless check.Replicas judges the run
	restores   *restoreRun       // nil without restores
	far        *remoteCluster    // nil without a remote child
	cuts       map[[2]string]int // number of active faults on each directed link
	orphaned   bool              // a message was accepted while a majority was down
	diskFailed bool              // some disk has failed
	wears      bool              // see fault_wear_cluster.go
	staying    bool              // clients switch nodes only when theirs is down
	// beforeCrash, if set, is called just before a crash strike. It makes a client call whose
	// effect must survive that crash.
	beforeCrash func()
}

// part is one feature's contribution to a cluster run. Any field may be nil.
type part struct {
	check.Observer
	// traffic runs alongside the clients, and returns soon after run.stopping is set.
	traffic func()
	// drain runs alongside the drain, and returns soon after run.drained is set.
	drain func()
	// pending describes the work that a drain still has to wait for, or returns "".
	pending func() string
	// report runs in a node's process after the drain. It describes something that the node reports
	// wrongly, or returns "".
	report func(at *node) string
	// verdict runs after the simulation has ended.
	verdict func() error
}

// partBuilders build the parts before any node starts. They may make random choices and change the
// plan.
var partBuilders = []func(*clusterRun) part{
	func(f *clusterRun) part { return part{traffic: f.nemesis} },
	func(f *clusterRun) part { return part{traffic: f.operate} },
	withChildren,
	withRemoteChild,
	withBursts,
	withDashboard,
	members,
	strikeAfterChanges,
	freezes,
	withWear,
}

// clusterTime limits a cluster run's simulated time.
const clusterTime = 4 * time.Hour

// formCluster gives the nodes a shared metastore and checker.
func (r *run) formCluster() *clusterRun {
	f := &clusterRun{
		run: r, check: check.NewNodes(r.w, r.messages),
		cuts: map[[2]string]int{},
	}
	r.cluster = f
	f.check.Prompt = r.plan.Cluster.Prompt
	if r.uses(fullBatches) {
		f.check.ClientAcks = ackBatch.limit
	}

	if len(r.nodes) > 1 {
		f.formQuorum()
	}
	for _, n := range r.nodes {
		f.registerNode(n)
	}
	return f
}

func (f *clusterRun) formQuorum() {
	var founders []*sim.Machine
	for _, n := range f.nodes {
		founders = append(founders, n.m)
	}
	f.quorum = quorum.New(f.w, founders...)
	f.quorum.OnCommit = func(before, after *metastore.State) {
		f.check.Committed(before, after)
		f.nodes[0].history.notice(before)
	}
	f.quorum.Lag.Max = f.plan.Cluster.Lag
	f.check.StableLeader = f.quorum.StableLeader
	f.check.Servers, f.check.Term = f.quorum.Servers, f.quorum.Term
	f.w.Net().Configure(f.plan.Cluster.Net)
}

// driveCluster runs the cluster simulation and then the final checks.
func (r *run) driveCluster() error {
	f := r.formCluster()
	switch f.plan.service() {
	case durableLeases:
		return f.driveDurable()
	case ordering:
		return f.driveOrdered()
	case namedActions:
		return f.driveNamed()
	case steadyLoad:
		return f.driveSteady()
	}
	for _, name := range f.plan.Cluster.Features {
		f.check.Goal(FeatureGoal + string(name))
	}
	for _, name := range f.plan.Mix {
		f.check.Goal(FeatureGoal + name)
	}
	if f.plan.hasRestores() {
		return f.driveRestores()
	}
	if f.plan.hasReplicas() {
		return f.driveReplicas()
	}
	for _, build := range partBuilders {
		p := build(f)
		f.parts = append(f.parts, p)
		f.check.Observe(p.Observer)
	}

	r.w.Go("script", f.script)
	if err := r.w.Run(r.watch.limit(clusterTime)); err != nil {
		return err
	}
	return f.finalChecks()
}

// script takes the run through its phases.
func (f *clusterRun) script() {
	for _, n := range f.nodes {
		f.switchOn(n)
	}
	f.awaitReady()
	f.createTopics()

	f.startTraffic()
	f.sleep(f.plan.Traffic)
	f.stopping = true
	f.clients.Wait()

	f.heal()
	f.nodes[0].resumeAll()
	f.throttler.removeLimits(f.nodes[0])
	f.nodes[0].switchAllOn()
	f.age()
	f.drainAll()
	if !f.awaitReclaimed() {
		return
	}
	if !f.isStretched() && f.playScript() {
		f.drainAll()
	}
	f.nodes[0].pinSpace()

	f.await("INV-32", "a directory is left over", drainLimit, f.check.Residue)
	f.awaitCleanReports()
	f.checkRetainedState()
	f.restartInTurn()
	f.w.Stop()
}

func (f *clusterRun) startTraffic() {
	for range f.plan.Producers {
		f.clients.Go("producer", f.anyNode().produceLoop)
	}
	for range f.plan.Consumers {
		f.clients.Go("consumer", f.anyNode().consumeLoop)
	}
	for _, p := range f.parts {
		if p.traffic != nil {
			f.clients.Go("actor", p.traffic)
		}
	}
	if f.plan.Pauses {
		f.clients.Go("pauser", f.nodes[0].pauseLoop)
	}
	f.throttler.start(f.nodes[0])
	if f.plan.Switches {
		f.clients.Go("switcher", f.nodes[0].switchLoop)
	}
	f.nodes[0].startTracked()
	f.clients.Go("watch", f.watchNodes)
}

// watchNodes runs each node's periodic checks.
func (f *clusterRun) watchNodes() {
	for !f.stopping {
		f.e.Sleep(f.plan.Traffic/100 + 37*time.Millisecond)
		f.check.DeadMarks()
		f.check.UnwantedMoves()
		f.checkNodes()
	}
}

func (r *run) checkNodes() {
	for _, n := range r.nodes {
		if n.engine == nil || n.check.Closed() {
			continue
		}
		n.check.Redelivery(n.proc.Env().Now())
		if n.proc.Quiet() {
			n.check.Quiet(n.proc.Env().Now())
		}
	}
}

// heal ends all faults, and waits until the cluster has recovered.
func (f *clusterRun) heal() {
	f.run.heal()
	f.w.Net().Configure(healthyNet)
	for _, n := range f.nodes {
		n.m.SetLatency(promptDisk())
	}
	f.awaitReady()
	f.createTopics()
}

// endFaults is like heal, for black-box nodes. Their drains wait only for messages, so endFaults
// also waits for joins and decommissions to finish.
func (f *clusterRun) endFaults() {
	f.run.heal()
	f.w.Net().Configure(healthyNet)
	for _, n := range f.present() {
		n.m.SetLatency(promptDisk())
		// A latched WAL needs a restart (WAL-11).
		if n.faulted && n.engine != nil && n.member.Ready() != nil {
			n.m.CrashProcess()
		}
	}
	if f.quorum != nil {
		operator := members(f)
		f.clients.Go("operator", operator.drain)
		f.await("REP-02", "the membership has not settled", 2*drainLimit, operator.pending)
		f.drained = true
		f.clients.Wait()
	}
	f.awaitReady()
}

// await polls until pending returns "". On timeout it fails the run with pending's last
// description, and never returns.
func (f *run) await(invariant, what string, limit time.Duration, pending func() string) {
	start := f.e.Now()
	for why := pending(); why != ""; why = pending() {
		f.checkRates()
		waited := f.e.Now().Sub(start)
		if waited > limit {
			f.fail(invariant, "%s after %v; %s", what, limit, why)
			f.e.NewWaiter().ParkUntil(env.Forever)
		}
		f.e.Sleep(20*time.Millisecond + waited/16)
	}
}

// awaitReady waits until all nodes are ready. There must be no fault.
func (f *clusterRun) awaitReady() {
	f.await("AVL-05", "the cluster is not ready despite having no faults", time.Minute, f.unready)
}

// unready describes the first node that should be ready and is not, or returns "".
func (f *clusterRun) unready() string {
	for _, n := range f.present() {
		if n.engine == nil {
			return n.name + " is down"
		}
		if f.isLeaving(n) {
			continue
		}
		if err := n.member.Ready(); err != nil {
			return fmt.Sprintf("%s: %v", n.name, err)
		}
	}
	return ""
}

func (f *clusterRun) isLeaving(n *node) bool {
	if f.quorum == nil {
		return false
	}
	m, _ := f.quorum.State().Member(n.name)
	return m.Draining || m.Removed
}

// drainAll consumes and acks until no message is left.
func (f *clusterRun) drainAll() {
	f.drainUntil(f.pending)
	f.drainedPlan()
}

// drainUntil consumes from all topics until pending returns "".
func (f *clusterRun) drainUntil(pending func() string) {
	f.drained = false
	for topic := range f.plan.Topics {
		f.clients.Go("drainer", func() { f.drainLoop(topic) })
	}
	for _, p := range f.parts {
		if p.drain != nil {
			f.clients.Go("drainer", p.drain)
		}
	}
	f.await("INV-02", "not everything was delivered and acked", drainLimit+f.copyTime(), pending)
	f.drained = true
	f.clients.Wait()
	if f.orphaned {
		f.check.Goal("S-46")
	}
}

// copyTime returns how long throttled moves may take. All of a node's moves share its rate, and at
// worst every record leaves one node.
func (f *clusterRun) copyTime() time.Duration {
	rate := f.plan.Cluster.MoveRate
	if rate == 0 {
		return 0
	}
	return time.Duration(f.check.StoredBytes/rate) * time.Second
}

// pending describes the first thing that a drain still has to wait for, or returns "".
func (f *clusterRun) pending() string {
	why := f.check.Pending()
	for _, p := range f.parts {
		if why == "" && p.pending != nil {
			why = p.pending()
		}
	}
	if why == "" {
		why = f.recorders[0].missing(topicNames(f.plan.Topics)...)
	}
	return why
}

func (f *clusterRun) drainLoop(topic int) {
	c := f.anyNode().newConsumer(topic)
	for !f.drained {
		if !c.sweep(time.Second) {
			f.e.Sleep(20 * time.Millisecond)
		}
	}
}

// restartInTurn does a rolling restart and then consumes from every partition, so that each node's
// checker compares the recovered state with the state before the stop (INV-10, FAIL-31).
func (f *clusterRun) restartInTurn() {
	for _, n := range f.present() {
		if !n.stopGracefully() || n.lingers() {
			f.fail("INV-10", "%s did not stop gracefully within a minute", n)
		}
		f.awaitReady()
	}
	for _, n := range f.present() {
		for topic := range f.plan.Topics {
			c := n.newConsumer(topic)
			for c.sweep(0) {
			}
		}
	}
	if f.pending() != "" {
		f.drainAll()
	}
}

func (f *clusterRun) finalChecks() error {
	unknown, err := f.topics.check("the cluster")
	f.verdict.Unknown += unknown
	if err != nil {
		return err
	}
	for _, p := range f.parts {
		if p.verdict == nil {
			continue
		}
		if err := p.verdict(); err != nil {
			return err
		}
	}
	return nil
}
