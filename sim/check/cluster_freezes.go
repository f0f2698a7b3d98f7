package check

import (
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/event"
	"narad/internal/metastore"
	"narad/sim/model"
)

// This file checks that a move does not keep its partition frozen for long (INV-30, Q-155).
//
// Near the end of a move, the source freezes the partition so that the target can copy the rest. If
// the target then goes silent, the source must abort the move and serve again. No other check would
// notice if it did not: a frozen partition loses nothing, and the move completes once the faults
// have healed. So the duration of the freeze is checked directly.

const (
	// sealTimeout is how long a frozen source waits for a request from its target.
	sealTimeout = 5 * time.Second
	// abortTime is how long the abort may then take. The source has to notice the timeout at its
	// next poll, and get one proposal committed that no other change overtakes.
	abortTime = 1500 * time.Millisecond
)

// Place returns the partition and epoch of a phase change.
func Place(v event.PhaseChanged) metastore.PartitionEpoch {
	return metastore.PartitionEpoch{
		Topic: v.Key.Topic, Incarnation: v.Incarnation, Partition: v.Key.Partition, Epoch: v.Epoch,
	}
}

func (c *Nodes) seeFreeze(v engine.Event) {
	if v, is := v.(event.PhaseChanged); is && v.To != event.Serving {
		c.freezes[Place(v)] = c.now()
	}
}

// noteTarget wraps the handler of a request that the target of a move sends to its source. Such a
// request restarts the timeouts of all frozen moves from this node to that target.
func (n *Node) noteTarget(serve rpc.Handler) rpc.Handler {
	return func(r *rpc.Request) (wire.Message, error) {
		c := n.cluster
		for _, m := range c.moves {
			_, frozen := c.freezes[m.PartitionEpoch]
			if frozen && m.Assignment.Volume == n.volume && m.Assignment.Target == r.Peer {
				c.freezes[m.PartitionEpoch] = c.now()
			}
		}
		return serve(r)
	}
}

// Freezes checks that a source aborts a move whose target has gone silent, provided that all other
// nodes are healthy and one of them leads. Call it periodically.
func (c *Nodes) Freezes() {
	since := c.now().Add(-sealTimeout - abortTime)
	for _, m := range c.moves {
		askedAt, frozen := c.freezes[m.PartitionEpoch]
		if !frozen || askedAt > since {
			continue
		}

		a := m.Assignment
		source := c.withVolume(a.Volume)
		owner, _ := c.state.Member(a.Owner)
		leader := c.StableLeader(since)
		others := slices.DeleteFunc(c.present(), func(n *Node) bool { return n.name == a.Target })
		sourceUp := owner.Alive() && slices.Contains(others, source)
		otherLeads := leader != "" && leader != a.Target
		if !sourceUp || !otherLeads || c.Cause(since, others...) != Move {
			continue
		}
		knows := source.replica.State() == c.state && c.now().Sub(source.appliedAt) >= abortTime
		if knows && !c.Waive(LongFreeze, Delays.If(!c.Prompt)) {
			source.fail(model.Violate("INV-30",
				"%v is still frozen %v after the last request from its target %s (Q-155)",
				m.PartitionEpoch.Key(), c.now().Sub(askedAt), a.Target))
		}
	}
}
