package cluster

import (
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
)

// clockWait is how long a voter has to report its time. A run is late by as much while one is
// silent. The wait grows only if the others make no majority.
const clockWait = 500 * time.Millisecond

// SharedTime implements [routing.Cluster]. Each reading was taken before the call returns, so a
// slow response can only make the result earlier.
func (m membership) SharedTime() (_ time.Time, ok bool) {
	n := m.n
	if leader, _ := n.store.Leader(); leader != n.ID() || n.stopping.Load() {
		return time.Time{}, false
	}
	for _, budget := range []time.Duration{clockWait, reportWait} {
		voters := n.voters()
		if readings := n.readClocks(voters, budget); 2*len(readings) > len(voters) {
			slices.Sort(readings)
			return time.UnixMilli(readings[len(readings)-1-len(voters)/2]), true
		}
	}
	return time.Time{}, false
}

// readClocks returns the wall clocks of the nodes that respond, in Unix milliseconds.
func (n *Node) readClocks(nodes []string, budget time.Duration) (readings []int64) {
	var calls []*rpc.Pending
	for _, id := range nodes {
		if id == n.ID() {
			readings = append(readings, n.env.Wall().UnixMilli())
		} else {
			calls = append(calls, n.calls.Start(rpc.Call{Peer: id, Op: wire.OpClock, Budget: budget}))
		}
	}
	for _, call := range calls {
		var ms int64
		if call.Wait(&wire.Report{Value: &ms}) == nil {
			readings = append(readings, ms)
		}
	}
	return readings
}

func (n *Node) serveClock(*rpc.Request) (wire.Message, error) {
	return &wire.Report{Value: new(n.env.Wall().UnixMilli())}, nil
}
