package workload

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"narad/env"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/disk"
	"narad/sim/history"
	"narad/sim/scenario"
)

// This file applies the faults that a scenario's lines ask for. A fault either strikes at once, or
// is aimed: it waits for the nth time that a node reaches some point or file call. In a sweep
// ("each"), the scenario is run once for every n. A fault that finds nothing to hit is reported as
// missed, so that a scenario cannot pass by accident.

// aim is one fault of a scenario. If its step has an Aim, it waits for a point or a file call.
type aim struct {
	*scenario.Step
	res   *scenario.Result
	nodes []*node // if empty, the first node that gets there

	left  int            // matches until it fires
	seen  map[string]int // the points or calls of its kind so far
	steps int            // steps begun since, not counting aimed faults
	// These describe where it has fired. op is sim.OpAny except at a file call.
	by *node
	op sim.Op
}

// diskFailure fails some calls of a node until the next heal.
type diskFailure struct {
	*aim
	node *node
}

func namesOf(nodes []*node) string {
	var names []string
	for _, n := range nodes {
		names = append(names, n.name)
	}
	return strings.Join(names, ", ")
}

// inject strikes at once, or arms a fault.
func (p *player) inject(st *scenario.Step, res *scenario.Result) {
	a := &aim{Step: st, res: res, nodes: p.selected(st.Nodes), seen: map[string]int{}}
	if st.Aim != nil {
		if a.left = st.Aim.Nth; st == p.out.Sweep {
			a.left = p.out.Nth
		}
		p.aims = append(p.aims, a)
		if st.Within > 0 {
			p.after(st.Within, func() { p.disarm(func(other *aim) bool { return other == a }) })
		}
		return
	}
	if len(a.nodes) == 0 {
		a.nodes = p.nodes
	}
	res.Detail = "on " + namesOf(a.nodes)
	p.strike(a)
	p.striking.Wait()
}

// scenarioDisk is the size of a disk that is not full.
const scenarioDisk = 1 << 40

// hook installs the callbacks through which aimed faults see a node's points, file calls and
// crashes.
func (p *player) hook(n *node) {
	n.m.Disk().SetCapacity(scenarioDisk)
	if p.out.Disk != nil {
		n.m.SyncTime = newVolume(n, *p.out.Disk).syncTime
	}
	n.m.Hold = func(point string) time.Duration {
		for _, a := range slices.Clone(p.aims) {
			if a.watches(n) && a.Aim.MatchesPoint(point) {
				p.count(a, n, sim.OpAny, fmt.Sprintf("%q", point))
			}
		}
		return 0
	}
	n.m.OnTarget = func(op sim.Op, to sim.Target) {
		if op == sim.OpSync {
			p.meter.mayCopyDisk()
		}
		if len(p.aims)+len(p.failures) > 0 {
			p.beforeCall(n, op, to.Path(n.m.Disk()))
		}
	}
	n.m.OnCrash = func(kind sim.CrashKind, lost disk.Report) {
		n.m.Disarm() // a second crash that was aimed at this call must not strike the next process
		n.crashed(kind, lost)
		if res := p.tearing[n]; res != nil && lost.TornWrites > 0 {
			res.Missed = ""
		}
		delete(p.tearing, n)
	}
}

func (a *aim) watches(n *node) bool {
	return a.by == nil && (len(a.nodes) == 0 || slices.Contains(a.nodes, n))
}

func (a *aim) canFail(op sim.Op) bool { return a.Fault == sim.NoFault || a.Fault.Strikes(op) }

func (p *player) beforeCall(n *node, op sim.Op, path string) {
	for _, a := range slices.Clone(p.aims) {
		switch anyFile := (scenario.Calls{Op: a.Aim.Calls.Op}); {
		case a.Aim.Point != "" || !a.watches(n) || !a.canFail(op):
		case a.Aim.Calls.Matches(op, path):
			p.count(a, n, op, scenario.DescribeCall(op, path))
		case anyFile.Matches(op, path):
			a.seen[scenario.DescribeCall(op, path)]++
		}
	}
	for _, f := range p.failures {
		if f.node == n && f.Calls.Matches(op, path) && f.canFail(op) && n.m.Armed() == 0 {
			f.res.Missed = ""
			n.m.AimFault(f.Fault, op, anyPath)
			// Fail direct reads too. Otherwise the node would take the error for a bad sector, and
			// give the data up.
			if op == sim.OpRead {
				n.m.FailDirectReads()
			}
		}
	}
}

// count notes that n has reached a place that the fault is aimed at, and strikes if this is the
// occurrence that it waits for.
func (p *player) count(a *aim, n *node, op sim.Op, place string) {
	a.seen[place]++
	if a.left--; a.left > 0 {
		return
	}
	p.aims = slices.DeleteFunc(p.aims, func(other *aim) bool { return other == a })
	if a.by, a.op = n, op; len(a.nodes) == 0 {
		a.nodes = []*node{n}
	}
	place = humanize.Ordinal(a.seen[place]) + " " + place
	if a.Step == p.out.Sweep {
		p.out.Struck = place
	}
	a.res.Detail = fmt.Sprintf("fired at %.3f on %s: %s", p.w.Now().Sub(0).Seconds(), n.name, place)
	p.w.Notef(sim.FaultLine, "nemesis: line %d %s", a.Line, a.res.Detail)
	p.strike(a)
}

// advanceAims runs before each step, and ends a sweep that has not struck in time. A sweep covers
// one step, and the sleep and wait steps that follow it.
func (p *player) advanceAims(next *scenario.Step) {
	for _, a := range slices.Clone(p.aims) {
		if next.Aim == nil {
			a.steps++
		}
		if a.Step == p.out.Sweep && a.steps > 1 && next.Word != "sleep" && next.Word != "wait" {
			p.endSweep()
		}
	}
}

// endSweep ends the run if its sweep has not struck. The sweep's n is then larger than the number
// of matching operations, so the sweep is complete. In that case endSweep does not return.
func (p *player) endSweep() {
	if p.out.Sweep != nil && p.out.Struck == "" {
		p.disarm(func(a *aim) bool { return a.Step == p.out.Sweep })
		p.quit()
	}
}

// awaitAims waits up to a minute for aimed faults to fire. It does not wait for a sweep: background
// work would keep supplying operations, and the sweep would never be complete.
func (p *player) awaitAims(aims []*aim) {
	aims = slices.Clone(aims)
	p.within(time.Minute, func() bool {
		isArmed := func(a *aim) bool { return slices.Contains(p.aims, a) && a.Aim.Nth > 0 }
		return !slices.ContainsFunc(aims, isArmed)
	})
	p.striking.Wait()
}

// disarm cancels the aimed faults that which selects. For each, it reports the points or calls that
// did occur, to help the scenario's author.
func (p *player) disarm(which func(*aim) bool) {
	const maxListed = 12
	for _, a := range p.aims {
		if !which(a) {
			continue
		}
		if a.Within > 0 {
			a.res.Detail = "did not fire"
			continue
		}
		a.res.Missed = "no node got there; the line must come before the step that it is to hit"
		if len(a.seen) > 0 {
			a.res.Missed = "after this line there were only:"
		}
		for _, place := range slices.Sorted(maps.Keys(a.seen))[:min(len(a.seen), maxListed)] {
			a.res.Missed += fmt.Sprintf("\n%6d × %s", a.seen[place], place)
		}
		if a.Step == p.out.Sweep {
			a.res.Missed += "\n\"each\" covers the next step; add a sleep after it to cover its background work"
		}
	}
	p.aims = slices.DeleteFunc(p.aims, which)
}

// strike applies a fault. It may run in a task of the node a.by, and does not return if it kills
// that node's process.
func (p *player) strike(a *aim) {
	p.meter.keepDisk()
	p.disturb(a.Duration.Abs())
	a.res.StruckAt = p.w.Now()
	for _, n := range a.nodes {
		a.res.Victims = append(a.res.Victims, n.name)
	}
	faultOf(a.Word).play(p, a)
}

// nodeFault applies a scenario's fault to one of its nodes.
type nodeFault func(p *player, a *aim, n *node)

// strikeNodes applies a fault to each of its nodes that is still a member. The node that has set it
// off comes last, because the current task dies with that node's process.
func (p *player) strikeNodes(a *aim, apply nodeFault) {
	if !slices.ContainsFunc(a.nodes, func(n *node) bool { return !n.gone }) {
		a.res.Missed = namesOf(a.nodes) + " had left the cluster"
	}
	for _, n := range a.nodes {
		if n != a.by && !n.gone {
			apply(p, a, n)
		}
	}
	if a.by != nil {
		apply(p, a, a.by)
	}
}

// onNodes plays a fault that can strike any node.
func onNodes(apply nodeFault) func(*player, *aim) {
	return func(p *player, a *aim) { p.strikeNodes(a, apply) }
}

// onRunningNodes plays a fault that misses unless one of its nodes is running.
func onRunningNodes(apply nodeFault) func(*player, *aim) {
	return func(p *player, a *aim) {
		isRunning := func(n *node) bool { return !n.isDown() }
		if p.out.Sweep == nil && !slices.ContainsFunc(a.nodes, isRunning) {
			a.res.Missed = namesOf(a.nodes) + " was not running"
		}
		p.strikeNodes(a, apply)
	}
}

// onDisks plays a fault that affects only one file call if it is aimed at one.
func onDisks(apply nodeFault) func(*player, *aim) {
	return func(p *player, a *aim) {
		if a.op != sim.OpAny {
			apply(p, a, a.by)
			return
		}
		p.strikeNodes(a, apply)
	}
}

// onFiles plays a fault that counts as missed unless it finds a file to damage.
func onFiles(apply nodeFault) func(*player, *aim) {
	return func(p *player, a *aim) {
		if a.Step != p.out.Sweep {
			a.res.Missed = noTarget(a)
		}
		p.strikeNodes(a, apply)
	}
}

func (p *player) crash(a *aim, n *node) { a.kill(n, sim.ProcessCrash) }

func (p *player) losePower(a *aim) {
	if a.Torn && a.Step != p.out.Sweep {
		a.res.Missed = "no unsynced write spanned two sectors of 512 bytes; aim at a sync, and write more"
	}
	p.strikeNodes(a, func(p *player, a *aim, n *node) {
		if a.Torn {
			p.tearing[n] = a.res
			n.m.TearNext()
		}
		a.kill(n, sim.PowerFailure)
	})
}

func (p *player) beginStop(_ *aim, n *node) { p.striking.Go("operator", func() { p.stop(n) }) }

func (p *player) pauseNode(a *aim, n *node) {
	n.freeze(a.Duration)
}

func (p *player) skew(a *aim, n *node) { n.stepClock(a.Duration) }

func (p *player) loseDisk(a *aim, n *node) {
	p.noteLoss(n)
	p.striking.Go("operator", func() { p.replaceDisk(n) })
	a.kill(n, sim.PowerFailure)
}

// failDisk fails one call, or all that match until the next heal.
func (p *player) failDisk(a *aim, n *node) {
	p.breakDisk(n, check.DiskFault)
	if a.op != sim.OpAny {
		n.m.AimFault(a.Fault, a.op, anyPath)
		return
	}
	a.res.Missed = "no such file operation was made before the disk healed"
	p.failures = append(p.failures, &diskFailure{a, n})
}

func (p *player) fillDisk(a *aim, n *node) {
	p.breakDisk(n, check.DiskFull)
	p.onHeal = append(p.onHeal, n.fillDisk(a.Leave, scenarioDisk))
}

// kill ends n's process now, or during the file call that it is beginning. A torn write is aimed at
// a sync, but must strike before it, because only unsynced data can tear.
func (a *aim) kill(n *node, kind sim.CrashKind) {
	switch {
	case n == a.by && a.op != sim.OpAny && !a.Aim.Before && !(a.Torn && a.op == sim.OpSync):
		n.m.ArmCrash(kind, 1)
	case kind == sim.ProcessCrash:
		n.m.CrashProcess()
	default:
		n.m.PowerLoss()
	}
}

func (p *player) after(d time.Duration, do func()) {
	p.w.Go("nemesis", func() {
		p.e.Sleep(d)
		do()
	})
}

// noteLoss is called when n is about to lose its disk. If that exceeds what Narad promises to
// recover from by itself, it marks the scenario as unchecked.
func (p *player) noteLoss(n *node) {
	switch f := p.cluster; {
	case f == nil:
		p.out.Unchecked = "the only disk was lost"
	case p.losing > 0 || p.lost != nil && (!f.allVote() || f.replicas != nil && f.replicas.incomplete() != ""):
		p.beyondReplication("a second disk was lost before the first was replaced")
	case p.isDamagedElsewhere(n, allGroups):
		p.beyondReplication("a disk was lost while another copy was damaged")
	}
	p.losing++
	p.lost = append(p.lost, n)
}

func (p *player) replaceDisk(n *node) {
	p.e.Sleep(5 * time.Millisecond) // lets its clients report to the old checker
	p.recordUnreportedDamage(n)
	if p.cluster != nil {
		p.cluster.wipe(n)
	} else {
		n.m.PowerLoss()
		n.history.add(history.LoseDisk, n.name, 0, nil)
		n.m.Wipe()
		n.newChecker()
	}
	p.losing--
	n.mayRefuse = false
	p.hook(n)
}

// breakDisk tells the checkers of a disk fault. A failed WAL stays failed after a heal (WAL-11), so
// the errors that it causes on other nodes are waived until the scenario ends.
func (p *player) breakDisk(n *node, cause check.Cause) {
	// The heal also clears the armed faults. A crash can come between arming a fault for a call and
	// that call, which would leave the fault armed.
	p.onHeal = append(p.onHeal, n.beginDiskFault(), n.m.ClearFaults)
	p.atEnd = append(p.atEnd, n.noteDiskTrouble(cause))
}

// slowDisk delays one call, or every sync until the next heal.
func (p *player) slowDisk(a *aim, n *node) {
	slow, delay := p.plan.Latency, sim.Range{Min: a.Duration, Max: a.Duration}
	lasting := a.op == sim.OpAny
	if lasting {
		slow.Sync = delay
	} else {
		slow.Stall = delay
		n.m.AimFault(sim.Stall, a.op, anyPath)
	}
	n.m.SetLatency(slow)
	p.onHeal = append(p.onHeal, func() {
		lasting = false
		n.m.SetLatency(p.plan.Latency)
	})

	ends := []func(){
		n.noteDiskTrouble(check.DiskHung), func() { n.hungSince = env.Forever },
	}
	if a.Duration > stallTimeout {
		n.hungSince = p.w.Now()
	}
	p.w.Go("nemesis", func() {
		for again := true; again; p.e.Sleep(time.Second) {
			// Tasks that need the disk are in effect paused.
			n.check.Paused(p.w.Now().Add(a.Duration + 2*time.Second))
			again = lasting
		}
		p.after(a.Duration, func() { callAll(ends) })
	})
}

func (p *player) hangDisk(a *aim, n *node) {
	p.lasts(a.Duration+hangRecovery, n.hangDisk(a.Duration))
}

func (p *player) cut(a *aim) {
	f := p.cluster
	if a.Remote {
		f.far.unreachable = true
		p.onHeal = append(p.onHeal, func() { f.far.unreachable = false })
		return
	}
	from, to := a.nodes[:1], a.nodes[1:]
	if len(a.Nodes) > 0 && a.Nodes[0].Role == scenario.All {
		from, to = p.nodes, p.nodes
	} else if len(to) == 0 && len(a.Nodes) > 1 {
		a.res.Missed = "both ends are " + namesOf(from)
		return
	} else if len(to) == 0 {
		to = p.nodes
		p.isolated[from[0]] = true
	}
	p.onHeal = append(p.onHeal, f.cut(from, to))
	if !a.OneWay {
		p.onHeal = append(p.onHeal, f.cut(to, from))
	}
}

func (p *player) endFaults() {
	callAll(p.onHeal)
	p.onHeal, p.failures = nil, nil
	clear(p.isolated)
}
