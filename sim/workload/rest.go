package workload

import (
	"slices"
	"strings"
	"time"

	"narad/sim/check"
)

// A node that has no work must come to rest (INV-32). This file checks that a drained node stops
// writing to its disk, drops from memory the topics that no longer exist, and uses few scheduler
// steps and RPCs. That catches endless retries and polling, which harm no client.

const (
	restLimit = 3 * time.Minute
	restFor   = 6 * time.Second // without a write; longer than the backoff of any retry
)

// awaitRest waits for drained nodes to come to rest, in half of the runs. The other runs skip the
// wait, so that their next phase begins while the last acks are still on their way to the disk.
func (r *run) awaitRest() {
	if !r.w.Chance(1, 2) {
		return
	}
	r.awaitScrubs()
	r.awaitEach((*node).writing)
	r.awaitForgotten()
	if r.plan.Parked == 0 {
		r.chargeIdling()
	}
}

// chargeIdling limits the steps and RPCs of nodes at rest. The ordinary rate budgets are generous
// enough to let a polling task pass.
func (r *run) chargeIdling() {
	rates, within := r.measureIdling()
	if !within && r.drainLateMessages() {
		r.awaitEach((*node).writing)
		rates, within = r.measureIdling()
	}
	// The committer writes consumer.offset up to 30 s after the last ack. If the measurement has
	// caught that write, repeat it.
	if !within && slices.ContainsFunc(r.nodes, func(n *node) bool { return n.writing() != "" }) {
		r.awaitEach((*node).writing)
		rates, _ = r.measureIdling()
	}
	for i, b := range rateBudgets {
		r.spend(b.name+" per second at rest", rates[i], b.atRest(r))
	}
}

// drainLateMessages drains the messages that have arrived since the drain, and reports whether
// there were any. A produce whose client has disconnected may be stored that late, and a ledger
// does not rest while it has open messages.
func (r *run) drainLateMessages() bool {
	// For a black box, only the clients know what is left.
	if !r.followed() || r.pending() == "" {
		return false
	}
	r.drain()
	return true
}

// measureIdling returns the usage of each rate budget per node and second, and whether all are
// within their allowance at rest.
func (r *run) measureIdling() (rates []float64, within bool) {
	const seconds = 2
	before := make([]int64, len(rateBudgets))
	for i, b := range rateBudgets {
		before[i] = b.used(r)
	}
	r.e.Sleep(seconds * time.Second)
	within = true
	for i, b := range rateBudgets {
		rates = append(rates, float64(b.used(r)-before[i])/seconds/float64(len(r.nodes)))
		within = within && rates[i] <= b.atRest(r)
	}
	return rates, within
}

// rpcsAtRest allows for heartbeats, and for asking each peer about its free space once a second.
func rpcsAtRest(r *run) float64 { return float64(max(len(r.nodes), 5)) }

// stepsAtRest allows for the committer's ticks and a node's other periodic work, per node and
// second.
func stepsAtRest(r *run) float64 {
	ticks := float64(time.Second / r.plan.Tick) // of the committer
	if r.plan.Topics[0].Replicas > 1 {
		return ticks + 600 // the groups have heartbeats
	}
	return ticks + 80
}

// awaitForgotten waits until the nodes have nothing left in memory. A message that nobody was
// promised, such as a possible duplicate, can fall due after the drain, and needs another.
func (r *run) awaitForgotten() {
	hasKeys := func(n *node) bool {
		return n.engine != nil && strings.Contains(n.remembered(), "ledger.")
	}
	if !r.followed() && slices.ContainsFunc(r.nodes, hasKeys) && r.unfinished() != "" {
		r.drainUntil(r.unfinished)
	}
	r.awaitEach((*node).remembered)
}

// awaitEach waits until pending has returned "" for each running node, or else fails the run.
func (r *run) awaitEach(pending func(*node) string) {
	start := r.e.Now()
	for _, n := range r.nodes {
		for n.engine != nil {
			why, waited := pending(n), r.e.Now().Sub(start)
			if why == "" {
				break
			}
			if waited > restLimit {
				r.fail("INV-32", "%v after the drain, %s %s", restLimit, n, why)
				return
			}
			r.e.Sleep(250*time.Millisecond + waited/4)
		}
	}
}

func (n *node) writing() string {
	if at, path := n.m.LastChange(); n.run.e.Now().Sub(at) < restFor {
		return "still changes or syncs " + path
	}
	return ""
}

func (n *node) remembered() string {
	var root any = n.engine
	if n.member != nil {
		root = n.member
	}
	if what := check.Remembered(root, n.engine.Topics("", 0)); what != "" {
		return "still has in memory " + what
	}
	return ""
}
