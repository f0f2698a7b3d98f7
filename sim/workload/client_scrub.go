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
