package workload

import (
	"time"

	"narad/env"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/history"
)

// This file has what each fault does to a machine, and what the nodes' checkers are told about it.
// Scenario files and random runs share it, and differ only in how they choose a fault's parameters
// and its end.

// freeze suspends the node's process for d.
func (n *node) freeze(d time.Duration) {
	n.check.Paused(n.run.e.Now().Add(d))
	n.m.Pause(d)
}

// stepClock steps the node's wall clock.
func (n *node) stepClock(by time.Duration) {
	n.run.w.Notef(sim.FaultLine, "nemesis: the wall clock of %s is stepped by %v", n.name, by)
	n.skew += by
	n.setBack += max(-by, 0)
	n.check.WallJumped(by)
	n.m.JumpWall(by)
}

// noteDiskTrouble tells the cluster's checker that the node's disk has a fault until end is called.
// A node outside a cluster has no such checker.
func (n *node) noteDiskTrouble(cause check.Cause) (end func()) {
	f := n.run.cluster
	if f == nil {
		return func() {}
	}
	f.diskFailed = true
	return f.check.Fault(cause, n.name)
}

// beginDiskFault notes that the node's file calls may fail until end is called. Such faults may
// overlap. Once the last has ended, the node's next process has no excuse for an I/O error.
func (n *node) beginDiskFault() (end func()) {
	n.faulted, n.failing = true, true
	if f := n.run.cluster; f != nil {
		f.diskFailed = true
	}
	n.diskFaults++
	return func() {
		n.diskFaults--
		n.failing = n.diskFaults > 0
	}
}

// fillDisk lets another process take all but some bytes of the free space. After end, the disk has
// the given capacity again.
func (n *node) fillDisk(leave, capacity int64) (end func()) {
	volume := n.m.Disk()
	volume.SetCapacity(max(volume.Used()+leave, 1)) // a capacity of 0 is unlimited
	n.limitDiskFull(history.Never)
	return func() {
		volume.SetCapacity(capacity)
		n.limitDiskFull(roomNoticedWithin)
	}
}

// hangRecovery is how long a node may take to catch up after its disk has hung.
const hangRecovery = time.Second

// hangDisk blocks each file call that begins within d until d has passed. The caller must call end
// once hangRecovery has passed too.
func (n *node) hangDisk(d time.Duration) (end func()) {
	now := n.run.e.Now()
	// Like the daemon's watchdog, a member's notices only a call that hangs.
	n.m.OnHungCall = func() { n.hungSince = min(n.hungSince, n.run.w.Now()) }
	n.check.Paused(now.Add(d + hangRecovery)) // tasks that need the disk are in effect paused
	endTrouble := n.noteDiskTrouble(check.DiskHung)
	n.m.HangDisk(d)
	return func() {
		n.hungSince = env.Forever
		endTrouble()
	}
}

// cut drops traffic from one set of nodes to another until end is called.
func (f *clusterRun) cut(from, to []*node) (end func()) {
	var ends []func()
	for _, a := range from {
		for _, b := range to {
			if a == b {
				continue
			}
			// Strikes overlap, so a link reopens only when the last cut of it ends.
			way := [2]string{a.name, b.name}
			f.cuts[way]++
			f.w.Net().Partition(a.name, b.name)
			ends = append(ends, f.check.LinkFault(check.Partitioned, a.name, b.name), func() {
				f.cuts[way]--
				if f.cuts[way] == 0 {
					f.w.Net().Reopen(a.name, b.name)
				}
			})
		}
	}
	return func() { callAll(ends) }
}

// separate partitions two groups in both directions.
func (f *clusterRun) separate(a, b []*node) (end func()) {
	there, back := f.cut(a, b), f.cut(b, a)
	return func() { there(); back() }
}

// slowLinks delays what n sends by up to d until end is called. If flaky is set, it also breaks
// many of n's sessions.
func (f *clusterRun) slowLinks(n *node, d time.Duration, flaky bool) (end func()) {
	configure := func(c sim.NetConfig) {
		for _, other := range f.nodes {
			f.w.Net().ConfigureLink(n.name, other.name, c)
		}
	}
	slow := healthyNet
	slow.Delay.Max = max(slow.Delay.Max, d)
	if flaky {
		slow.Break = 200_000
	}
	configure(slow)
	return func() { configure(healthyNet) }
}

// lag keeps n from applying changes of the metadata for d, or until end is called.
func (f *clusterRun) lag(n *node, d time.Duration) (end func()) {
	f.quorum.Stall(n.m, d)
	endFault := f.check.Fault(check.ReplicaLag, n.name)
	return func() {
		endFault()
		f.quorum.Stall(n.m, 0)
	}
}

// depose makes the leader of the metadata step down.
func (f *clusterRun) depose() {
	f.quorum.Depose()
	f.faultEverywhere(check.Election)()
}

// faultEverywhere tells the checkers of a fault at every node, which lasts until end is called.
func (f *clusterRun) faultEverywhere(cause check.Cause) (end func()) {
	var ends []func()
	for _, n := range f.nodes {
		ends = append(ends, f.check.Fault(cause, n.name))
	}
	return func() { callAll(ends) }
}
