package workload

import (
	"slices"
	"time"

	"narad/env"
)

// This file tells the checkers of a serviceRun what the faults may have undone.

// disturbances is what a serviceRun remembers of its faults.
type disturbances struct {
	absences  int // faults in progress that stop nodes gracefully
	failovers int // faults from which the groups have yet to recover
	outages   []outage
}

// outage lasts from a fault that may keep messages from their partitions until its spill logs have
// been retried.
type outage struct{ from, until env.Instant }

// stall is the latest time for which faults have kept a node's acks from its disk.
type stall struct {
	faults int         // in progress
	from   env.Instant // when the first of them began
	until  env.Instant // when the node has caught up after the last
}

// mayUndo notes a fault at n that lasts until end is called. s may be nil: the other workloads
// learn what a fault has undone from the nodes' events.
func (s *serviceRun) mayUndo(n *node, what undoes) (end func()) {
	if s == nil {
		return func() {}
	}
	var ends []func()
	if what&unsynced != 0 {
		ends = append(ends, s.beginStall(n))
	}
	if what&(uncommitted|uncommittedIfDegraded) != 0 {
		ends = append(ends, s.beginOutage())
	}
	if what&leaseEnds != 0 && !s.replicated() {
		ends = append(ends, s.receipts.JournalFails())
	}
	if what&uncommittedIfDegraded != 0 && s.replicated() {
		if s.absences > 0 || s.incomplete() != "" {
			what |= uncommitted
		}
		s.absences++
		ends = append(ends, s.onceRecovered(func() { s.absences-- }))
	}
	if what&uncommitted != 0 && s.replicated() {
		s.failovers++
		ends = append(ends, s.onceRecovered(s.receipts.DiskFails(), func() { s.failovers-- }))
	}
	if what&deadlines != 0 {
		ends = append(ends, s.watchClocks())
	}
	return func() { callAll(ends) }
}

func (s *serviceRun) isStalled(n *node) bool { return n.stall.faults > 0 || s.w.Now() < n.stall.until }

func (s *serviceRun) beginStall(n *node) (end func()) {
	if !s.isStalled(n) {
		n.stall.from = s.w.Now()
	}
	n.stall.faults++
	return func() {
		n.stall.faults--
		n.stall.until = s.w.Now().Add(s.receipts.Window)
	}
}

// hadOutage reports whether a fault may have held up a dispatch between two times.
func (s *serviceRun) hadOutage(from, to env.Instant) bool {
	return slices.ContainsFunc(s.outages, func(o outage) bool { return o.from <= to && from < o.until })
}

func (s *serviceRun) beginOutage() (end func()) {
	i := len(s.outages)
	s.outages = append(s.outages, outage{s.w.Now(), env.Forever})
	return func() { s.outages[i].until = s.w.Now().Add(restFor) }
}

// onceRecovered returns a function that has ends called as soon as the groups are complete again.
func (s *serviceRun) onceRecovered(ends ...func()) func() {
	return func() {
		s.w.Go("group watch", func() {
			for !s.staysComplete() {
				s.e.Sleep(100 * time.Millisecond)
			}
			callAll(ends)
		})
	}
}

// watchClocks tells the checkers if a clock has been set forward by the time that end is called.
// One that is set back excuses nothing.
func (s *serviceRun) watchClocks() (end func()) {
	var before []time.Duration
	for _, n := range s.nodes {
		before = append(before, n.skew)
	}
	return func() {
		for i, skew := range before {
			if s.nodes[i].skew > skew {
				s.receipts.ClockSetForward()
				s.deliveries.ClockSetForward()
			}
		}
	}
}

// crashed is called at the instant of every crash. s may be nil.
func (s *serviceRun) crashed(n *node) {
	if s == nil || n.gone { // a node that has left has handed everything over
		return
	}
	if s.isStalled(n) {
		s.receipts.CrashedAfterStall(n.stall.from)
	} else {
		s.receipts.Crashed()
	}
	s.mayUndo(n, uncommitted)()
}
