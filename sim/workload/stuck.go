package workload

import (
	"fmt"
	"strings"
	"time"

	"narad/sim"
)

// stuck makes one partition after the other refuse everything, for longer than the engine waits
// before it reroutes the messages. Sometimes all partitions of a topic refuse, so that messages are
// parked. The other partitions must continue, with and without restarts.
func stuck(w *sim.World, p *plan) {
	p.Stuck = pick(w, 5*time.Second, 12*time.Second)
	p.Traffic = max(p.Traffic, 20*time.Second)
	p.Crashes = min(p.Crashes, w.Choose(6))
	p.Segment = pick[int64](w, 1<<14, 1<<12, 64<<20)
	if w.Choose(3) == 0 { // parked logs disappear with their topics
		p.Churn = 3 * time.Second
	}
	for i := range p.Topics {
		p.Topics[i].Partitions = max(2, p.Topics[i].Partitions)
	}
}

// refuses makes every call below a directory fail, or only those that change files.
func refuses(dir string, reads bool) sim.FaultPlan {
	all := 1_000_000
	plan := sim.FaultPlan{WriteEIO: all, MetaEIO: all, SyncEIO: all, SyncDirEIO: all}
	if reads {
		plan.ReadEIO, plan.OpenEIO = all, all
	}
	plan.Only = func(path string) bool { return strings.HasPrefix(path+"/", dir) }
	return plan
}

// stuckLoop makes one partition refuse everything for a while, repeatedly.
func (n *node) stuckLoop() {
	r := n.run
	n.createTopics()
	for !r.stopping {
		r.e.Sleep(r.pause(time.Second))
		spec := r.plan.Topics[r.w.Choose(len(r.plan.Topics))]
		dir := fmt.Sprintf("data/topics/%s/p%05d/", spec.Name, r.w.Choose(spec.Partitions))
		if r.w.Choose(2) == 0 {
			dir = fmt.Sprintf("data/topics/%s/p", spec.Name)
		}
		n.troubled, n.failing = true, true
		n.m.SetFaults(refuses(dir, r.w.Choose(2) == 0))
		for end := r.e.Now().Add(r.duration(3*time.Second, r.plan.Stuck)); r.e.Now() < end && !r.stopping; {
			r.e.Sleep(100 * time.Millisecond)
		}
		n.m.ClearFaults()
		n.failing = false
		n.recovers()
	}
}

// recovers waits until no request can still report the failed disk, however late its answer is.
// From then on the node must work without a restart.
func (n *node) recovers() {
	life := n.boots
	n.run.e.Sleep(4 * time.Second)
	if n.boots == life {
		n.troubled = false
	}
}

// breakFirst makes partition 0 refuse everything, after it has stored one message.
func (s *stage) breakFirst() {
	s.put(0) // this creates its log
	s.ack(s.must("INV-02", 0))
	s.run.e.Sleep(s.wait()) // the ack is durable
	s.fails(refuses(s.dir(0)+"/", s.run.w.Choose(2) == 0))
	s.node.failing = true
}

// reroutedPartition: one of two partitions refuses everything. Its messages come from the other
// one (WAL-21). The checks of copies judge the restart after the repair.
func reroutedPartition(s *stage) {
	s.breakFirst()
	for range 2 {
		s.put(0)
		h, err := s.take(1, patience)
		if err != nil { // a choice of 0 spares a file call, so fuzzed worlds may have no failure
			h = s.must("INV-31", 0)
		}
		s.ack(h)
	}
	s.node.m.ClearFaults()
	s.node.failing = false
	s.leave() // the checkpoint may be below the last message
	s.run.e.Sleep(time.Second)
}

// stuckPartition: the only partition refuses everything for a long time. Its messages must survive
// restarts, and must arrive in order once the partition accepts them (WAL-19, ORD-02).
func stuckPartition(s *stage) {
	r, n := s.run, s.node
	s.breakFirst()
	for range 3 {
		s.put(0)
	}
	r.e.Sleep(6 * time.Second)
	for range 2 {
		if s.leave() {
			n.check.Goal("a graceful stop with a parked log")
		}
		s.put(0)
	}
	n.m.ClearFaults()
	n.failing = false
	for i := range int64(5) {
		h := s.must("INV-02", 0)
		if h.handle.Offset != i+1 {
			r.fail("INV-02", "%s: offset %d came, %d was due", n.name, h.handle.Offset, i+1)
		}
		s.ack(h)
	}
}

// leave ends the life of the node in a drawn way, or lets it continue, and starts the next life.
func (s *stage) leave() (graceful bool) {
	n := s.node
	switch s.run.w.Choose(4) {
	case 0:
		return false
	case 1:
		n.m.CrashProcess()
	case 2:
		n.m.PowerLoss()
	case 3:
		if graceful = n.stopGracefully(); !graceful {
			n.m.CrashProcess()
		}
	}
	s.boot()
	return graceful
}
