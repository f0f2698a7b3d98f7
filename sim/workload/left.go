package workload

import (
	"time"

	"narad/engine"
	"narad/sim"
)

// left is a consume that was cancelled before it returned.
type left struct {
	proc     *sim.Process
	returned bool
}

// leftAreGone runs when all is at rest. It checks that no cancelled consume still waits (INF-37).
func (n *node) leftAreGone() {
	for _, l := range n.left {
		if !l.returned && l.proc == n.proc {
			n.run.fail("INF-37", "%s: all is at rest, and a consume that was cancelled still waits", n.name)
		}
	}
	n.left = n.left[:0]
}

// leaks checks that removed topics have left nothing in memory (PUMP-13). It runs some time after
// the last removal.
func (n *node) leaks() {
	seats, partitions := 0, 0
	if n.call("seats", time.Minute, func(eng *engine.Engine) {
		seats = eng.Internals().QueueStates()
		for _, t := range eng.Topics("", 1000) {
			partitions += int(t.Partitions)
		}
	}) == answered && seats > partitions {
		n.run.fail("PUMP-13", "%s: %d partitions have a place in memory, there are %d", n.name, seats, partitions)
	}
}
