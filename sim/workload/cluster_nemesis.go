package workload

import (
	"slices"
	"time"

	"narad/internal/metastore"
	"narad/sim"
)

// clusterStrike is a fault of a cluster. It aims at the node n, lasts for about d, and undoes
// itself. Strikes overlap.
type clusterStrike struct {
	name string
	do   func(f *fleet, n *node, d time.Duration)
}

var clusterStrikes = []clusterStrike{
	{"local", func(_ *fleet, n *node, _ time.Duration) { n.strike() }},
	{"down", (*fleet).takeDown},
	{"majority down", (*fleet).takeMajorityDown},
	{"pause", (*fleet).pauseNode},
	{"isolate", (*fleet).cutOff},
	{"split", (*fleet).split},
	{"one link", (*fleet).cutOneLink},
	{"one way", (*fleet).cutOneWay},
	{"flap", (*fleet).flap},
	{"bad links", (*fleet).spoilLinks},
	{"replica", (*fleet).stallReplica},
	{"disk", (*fleet).failDisk},
	{"clock", (*fleet).jumpClock},
	{"wipe", (*fleet).wipeVolume},
	{"rolling restart", (*fleet).rollingRestart},
	{"join", (*fleet).grow},
	{"decommission", (*fleet).decommission},
	{"move", (*fleet).move},
}

// drawStrikes draws a few kinds of strikes. A world with all kinds would rarely repeat one.
func drawStrikes(w *sim.World) (names []string) {
	for range 1 + w.Choose(5) {
		names = append(names, pick(w, clusterStrikes...).name)
	}
	return append(names, pick(w, "local", "local", "move"))
}

// nemesis strikes until the traffic ends. It prefers the leader.
func (f *fleet) nemesis() {
	for range f.plan.Crashes {
		f.e.Sleep(f.pause(3 * f.plan.Traffic / time.Duration(2*f.plan.Crashes+2)))
		if f.stopping || !f.mayStrike() {
			return
		}
		name, n := pick(f.w, f.plan.Cluster.Strikes...), f.anyNode()
		if leader := f.named(f.quorum.Leader()); leader != nil && f.w.Chance(1, 4) {
			n = leader
		}
		d := max(f.w.Duration(0, f.plan.Cluster.Outage), f.w.Duration(0, f.plan.Cluster.Outage))
		f.w.Logf("nemesis: %s at %s for %v", name, n.name, d)
		f.check.Goal("strikes: " + name)
		at := slices.IndexFunc(clusterStrikes, func(s clusterStrike) bool { return s.name == name })
		f.clients.Go("nemesis", func() { clusterStrikes[at].do(f, n, d) })
	}
}

// ambush strikes just after changes of the metastore, in a quarter of the worlds. The nodes then
// make, rename and remove directories, and a strike at a random time would miss that.
func ambush(f *fleet) (p part) {
	if !f.w.Chance(1, 4) {
		return p
	}
	p.Committed = func(_, _ *metastore.State) {
		if !f.nodes[0].topicsMade || f.stopping || f.draining || !f.w.Chance(1, 2) || !f.mayStrike() {
			return
		}
		n := f.anyNode()
		f.w.Logf("nemesis: ambush at %s", n.name)
		f.clients.Go("nemesis", func() {
			if f.e.Sleep(f.w.Duration(0, f.plan.Cluster.Lag)); f.w.Chance(1, 2) {
				pick(f.w, f.failDisk, f.failDisk, f.cutOff, f.stallReplica, f.takeDown)(n, f.w.Duration(0, 2*time.Second))
				return
			}
			n.m.ArmCrash(sim.CrashKind(f.w.Choose(2)), 1+f.w.Choose(60))
		})
	}
	return p
}

// during ends some faults after d, or soon after the traffic.
func (f *fleet) during(d time.Duration, ends ...func()) {
	for until := f.e.Now().Add(d); f.e.Now() < until && !f.stopping; {
		f.e.Sleep(min(until.Sub(f.e.Now()), time.Second))
	}
	for _, end := range ends {
		end()
	}
}

// cut cuts the ways from some nodes to others, until end is called.
func (f *fleet) cut(from, to []*node) (end func()) {
	var ways [][2]string
	var names []string
	for _, a := range from {
		for _, b := range to {
			if way := [2]string{a.name, b.name}; a != b {
				ways, names = append(ways, way), append(names, a.name, b.name)
				f.cuts[way]++
				f.w.Net().Partition(a.name, b.name)
			}
		}
	}
	calm := f.check.Disturb(names...)
	return func() {
		calm()
		for _, way := range ways {
			if f.cuts[way]--; f.cuts[way] == 0 {
				f.w.Net().Reopen(way[0], way[1])
			}
		}
	}
}

// separate cuts both ways between two groups.
func (f *fleet) separate(a, b []*node) (end func()) {
	there, back := f.cut(a, b), f.cut(b, a)
	return func() { there(); back() }
}

func (f *fleet) isolate(n *node) (end func()) { return f.separate([]*node{n}, f.nodes) }

func (f *fleet) cutOff(n *node, d time.Duration) { f.during(d, f.isolate(n)) }

// beginningWith returns all present nodes, with n as the first.
func (f *fleet) beginningWith(n *node) []*node {
	all := f.present()
	at := max(slices.Index(all, n), 0)
	return slices.Concat(all[at:], all[:at])
}

func (f *fleet) split(n *node, d time.Duration) {
	all := f.beginningWith(n)
	if f.w.Chance(1, 3) {
		f.during(d, f.cut(all, all))
		return
	}
	f.during(d, f.separate(all[:2], all[2:]))
}

func (f *fleet) cutOneLink(n *node, d time.Duration) {
	f.during(d, f.separate([]*node{n}, []*node{f.other(n)}))
}

func (f *fleet) cutOneWay(n *node, d time.Duration) {
	from, to := []*node{n}, pick(f.w, []*node{f.other(n)}, f.nodes)
	if f.w.Chance(1, 2) {
		from, to = to, from
	}
	f.during(d, f.cut(from, to))
}

func (f *fleet) flap(n *node, d time.Duration) {
	for range 4 {
		f.during(f.pause(d/4), f.isolate(n))
		f.w.Net().Break(n.name, f.other(n).name)
		f.during(f.pause(d / 4))
	}
}

// spoilLinks makes the answers and questions of a node slow, and breaks many of its sessions.
func (f *fleet) spoilLinks(n *node, d time.Duration) {
	bad := soundNet
	bad.Delay.Max, bad.Break = pick(f.w, 20*time.Millisecond, 300*time.Millisecond, 3*time.Second), pick(f.w, 0, 200_000)
	configure := func(c sim.NetConfig) {
		for _, other := range f.nodes {
			f.w.Net().ConfigureLink(n.name, other.name, c)
		}
	}
	configure(bad)
	f.during(d, f.disturbAll(), func() { configure(soundNet) })
}

func (f *fleet) disturbAll() (end func()) {
	var names []string
	for _, n := range f.nodes {
		names = append(names, n.name)
	}
	return f.check.Disturb(names...)
}

func (f *fleet) takeDown(n *node, d time.Duration) {
	release := n.keepDown()
	pick(f.w, n.m.CrashProcess, func() { n.m.PowerLoss() }, func() { n.stopGracefully() })()
	f.during(d, release)
}

func (f *fleet) takeMajorityDown(n *node, d time.Duration) {
	all := f.beginningWith(n)
	for _, n := range all[:pick(f.w, len(all)-1, len(all)/2+1, len(all))] {
		f.clients.Go("nemesis", func() { f.takeDown(n, f.w.Duration(d/2, d)) })
	}
}

func (f *fleet) pauseNode(n *node, d time.Duration) {
	n.check.Paused(f.e.Now().Add(d))
	n.m.Pause(d)
	f.e.Sleep(d)
}

// jumpClock sets a wall clock. A delay child rightly waits for a clock that was set back (TIM-03),
// and no drain lasts for an hour.
func (f *fleet) jumpClock(n *node, _ time.Duration) {
	if !f.hasChildren {
		n.m.JumpWall(pick(f.w, time.Hour, -time.Hour))
	}
}

// stallReplica keeps a replica behind, or forces an election.
func (f *fleet) stallReplica(n *node, d time.Duration) {
	if f.w.Chance(1, 3) {
		f.quorum.Depose()
		d = 0
	}
	f.quorum.Stall(n.m, d)
	f.during(d, f.disturbAll(), func() { f.quorum.Stall(n.m, 0) })
}

// failDisk makes one kind of file call fail. An operator restarts a node whose ingress log has
// failed (WAL-11).
func (f *fleet) failDisk(n *node, d time.Duration) {
	kind := pick(f.w, faultKinds...)
	plan := kind.plan(pick(f.w, 30_000, 300_000, 1_000_000))
	plan.Only = kind.only
	n.troubled, n.failing, f.diskFailed = true, true, true
	n.m.SetFaults(plan)
	f.during(d, f.check.Disturb(n.name), n.m.ClearFaults)
	if n.failing = false; n.needsRestart() {
		n.m.CrashProcess()
	}
}

// wipeVolume wipes a volume if the other voters can replace it.
func (f *fleet) wipeVolume(n *node, d time.Duration) {
	if n.gone || !f.allVote() || len(f.present()) < 3 {
		return
	}
	f.wipe(n)
	f.during(pick(f.w, 0, d), n.keepDown())
}

// allVote reports whether the voters are exactly the volumes of the present nodes.
func (f *fleet) allVote() bool {
	for _, s := range f.quorum.Servers() {
		if n := f.named(s.Node); !s.Voter || n.gone || s.Volume != f.quorum.Volume(n.m) {
			return false
		}
	}
	return len(f.quorum.Servers()) == len(f.present())
}

func (f *fleet) rollingRestart(n *node, _ time.Duration) {
	for _, n := range f.beginningWith(n) {
		if !f.stopping {
			n.stopGracefully()
		}
		for !f.stopping && (n.engine == nil || n.member.Ready() != nil) {
			f.e.Sleep(100 * time.Millisecond)
		}
	}
}
