package check

import (
	"testing"

	"narad/cluster"
	"narad/engine"
	"narad/sim"
)

// INV-27, Q-38: only a client's own batch may have more than 64 acks.
func TestAckBatchSize(t *testing.T) {
	for _, tc := range []struct {
		size, ofClient int
		rule           string
	}{{1, 0, "INV-27"}, {64, 0, ""}, {65, 0, "INV-27"}, {100, 100, ""}, {101, 100, "INV-27"}} {
		violates(t, tc.rule, watched(t, func(_ *sim.World, n *Node, _ func(...engine.Event)) {
			n.cluster = &Nodes{ClientAcks: tc.ofClient}
			n.seeForwarding(cluster.AckBatchSent{Results: make([]error, tc.size)})
		}))
	}
}
