package check

import (
	"narad/engine"
	"narad/engine/event"
	"narad/sim/model"
)

// This file checks that a consume of a plain topic gets as many messages as it asks for, if they
// are available (CON-27, CON-28).
//
// How many are available is certain only while nothing else happens on the node. So the check
// follows only the newest consume, and is abandoned at any event that is not about that consume's
// own messages.

// supplyChecker checks that a batch is as large as it can be.
type supplyChecker struct {
	*Node
	state supply
}

// supply is what the newest consume must get.
type supply struct {
	task     int64
	messages int
	// until is the true time after which a lease may have expired before the response, or 0 if
	// nothing is demanded.
	until int64
}

// Supplies records that the current task is about to consume from a single node whose disk is
// healthy. Call it from the node's process.
func (n *Node) Supplies(topic string, partition int32) {
	n.supply.state = supply{}
	if a := n.cycle.altering[topic]; n.changing(topic) || (a != nil && a.open > 0) {
		return
	}
	s := supply{task: n.World.Current().ID(), until: never64}
	for _, p := range n.order {
		wanted := partition == engine.AnyPartition || partition == p.key.Partition
		if p.key.Topic != topic || !wanted || !n.isCurrent(p) {
			continue
		}
		if t := n.topicOf(p); t.Tracked || t.Throttles() || !n.delivers(p) {
			return
		}
		s.messages += p.model.Available(int(p.topic.MaxInFlight), int(p.topic.MaxAckedAhead))
		s.until = min(s.until, n.now()+int64(p.model.Visibility/2))
	}
	n.supply.state = s
}

func (ck *supplyChecker) see(v engine.Event) {
	if ck.state.until == 0 {
		return
	}
	own := false
	switch v := v.(type) {
	case event.Leased, event.Withheld, event.Delivered:
		own = true
	case event.LeaseEnded:
		own = v.Cause == event.CauseCut
	}
	if !own || ck.World.Current().ID() != ck.state.task {
		ck.state = supply{}
	}
}

// Supplied checks the response to the consume that [Node.Supplies] has announced, which had room
// for limit messages. Call it at the instant the call returns.
func (n *Node) Supplied(got []*engine.Delivery, limit int) {
	s := n.supply.state
	if s.task != n.World.Current().ID() || n.now() >= s.until || s.messages == 0 {
		return
	}
	bytes := 0
	for _, d := range got {
		bytes += d.Size()
	}
	if len(got) < min(s.messages, limit) && bytes < engine.MaxConsumeBytes {
		rule := "CON-28"
		if len(got) == 0 {
			rule = "API-02"
		}
		n.fail(model.Violate(rule,
			"a consume with room for %d messages got %d, although %d were available",
			limit, len(got), s.messages))
	}
	if len(got) > 1 {
		n.Goal("a batch took all that it could")
	}
}
