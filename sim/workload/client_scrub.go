package workload

import (
	"time"

	"narad/sim"
	"narad/sim/plan"
)

// A scrub reads a node's files in the background to find damage. This file runs scrubs during the
// traffic, so that their reads race with commits, retention, compaction, moves, purges and the
// copying of replicas. A scrub must not mistake any of those for damage: in a run without damage,
// any finding fails the run (INV-37).

func init() {
	features.Register(plan.Feature{
		Name: "scrubs", Stage: plan.Storage, Share: 50,
		Adjust: func(w *sim.World, p *plan.Plan) {
			p.Scrubs = pick(w, 10*time.Second, 2*time.Second)
			p.ScrubRate = pick[int64](w, 0, 128<<10) // a slow scrub is overtaken by more changes
		},
	})
}

// scrubOften requests one scrub after another until the traffic ends. It does not use the engine's
// own schedule, because that would go on afterwards and keep the node from coming to rest.
func (n *node) scrubOften() {
	r := n.run
	for r.e.Sleep(time.Second); !r.stopping && !r.draining; r.e.Sleep(r.randomWait(r.every(r.plan.Scrubs))) {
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

// awaitScrubs waits for the scrubs that are still running. A slow scrub can take longer than the
// time within which a drained node must come to rest; see rest.go.
func (r *run) awaitScrubs() {
	const limit = time.Hour
	start := r.e.Now()
	for _, n := range r.nodes {
		for n.engine != nil && n.engine.Scrubber().Status().Running != nil {
			waited := r.e.Now().Sub(start)
			if waited > limit {
				r.fail("REP-09", "%s has not finished its scrub within %v", n, limit)
				return
			}
			r.e.Sleep(250*time.Millisecond + waited/4)
		}
	}
}
