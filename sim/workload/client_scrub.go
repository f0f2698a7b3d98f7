package workload

import "time"

// scrubOften has a node scrub its disk again and again during the traffic, so that its reads race
// with commits, retention, compaction, moves, purges and fills. Any finding is an alarm, which
// fails a run without damage (INV-37). A schedule would not let the node come to rest afterwards.
func (n *node) scrubOften() {
	r := n.run
	for r.e.Sleep(time.Second); !r.stopping && !r.draining; r.e.Sleep(r.pause(r.plan.every(r.plan.Scrubs))) {
		n.beginScrub()
	}
}

// beginScrub starts a pass on a running node, and returns its number, or 0.
func (n *node) beginScrub() (pass int64) {
	if eng := n.engine; eng != nil {
		n.proc.Call("scrub", n.run.e.Now().Add(time.Second), func() { pass = eng.Scrubber().Begin() })
	}
	return pass
}

// awaitScrubs waits for the passes that are still running. A slow one can take longer than a node
// has to come to rest.
func (r *run) awaitScrubs() {
	const limit = time.Hour
	start := r.e.Now()
	for _, n := range r.nodes {
		for n.engine != nil && n.engine.Scrubber().Status().Running != nil {
			waited := r.e.Now().Sub(start)
			if waited > limit {
				r.fail("REP-09", "%s has not finished its scrub within %v", n.name, limit)
				return
			}
			r.e.Sleep(250*time.Millisecond + waited/4)
		}
	}
}
