package check

import (
	"cmp"
	"slices"
	"time"

	"narad/cluster/consume"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/sim/model"
)

// This file checks how a consumer that waits on one node learns of a message on another (INV-20 to
// INV-22).
//
// The consumer's node registers a token with each owner of the topic's partitions. The token waits
// in the owner's queue like a local waiter. When a message is available, the owner spends the
// token: it notifies the node, and keeps one message back for it, which is called a hold. The node
// then claims a message, or passes. If it does neither in time, the hold lapses. Package waitqueue
// has the details.
//
// A lost notification is hard to see from outside, because a timer soon makes up for it. So the
// checks demand the three things that together deliver a message without any timer (INV-22):
//
//   - Every owner has a token from each node with a parked consumer (checkTokensPresent).
//   - No token waits while a message is available. waiters.go checks that for all waiters (INV-17).
//   - No hold lapses, unless a fault explains it (holdEnded).

// tokenChecker checks that a token is spent only for an available message.
type tokenChecker struct{ *Node }

// tokenTravel is the longest that a notification and the registration of the next token take
// together, in a cluster without faults.
const tokenTravel = 50 * time.Millisecond

// tokenShadow is the expected state of the tokens and holds in one wait queue.
type tokenShadow struct {
	holders map[string]*holderShadow
	holds   map[waitqueue.HoldID]bool
	passed  env.Instant // when a holder last passed, on the owner's clock; only for a goal
}

// holderShadow is the expected state of one node's token in a wait queue.
type holderShadow struct {
	stands  bool        // the node has a token in the queue
	demoted bool        // its hold lapsed, so its token is about to move to the back
	until   env.Instant // the expiry of its newest token, on the owner's clock
	spent   env.Instant // true time of its last notification
}

// requester records one node's requests to the owners.
type requester struct {
	ttls     map[time.Duration]bool // the TTLs that it has asked for in any registration
	failedAt env.Instant            // when a registration or claim last failed
}

func (c *Nodes) requester(node string) *requester {
	if c.requesters[node] == nil {
		c.requesters[node] = &requester{ttls: map[time.Duration]bool{}, failedAt: never}
	}
	return c.requesters[node]
}

func (s *tokenShadow) holder(name string) *holderShadow {
	if s.holders == nil {
		s.holders = map[string]*holderShadow{}
		s.holds = map[waitqueue.HoldID]bool{}
	}
	if s.holders[name] == nil {
		s.holders[name] = &holderShadow{}
	}
	return s.holders[name]
}

// seeRequester handles events on the consumer's node.
func (ck *tokenChecker) seeRequester(event any) {
	v, _ := event.(consume.Event)
	ck.reachAtRequester(v)
	switch v.Step {
	case consume.Registered, consume.Refreshed:
		ck.cluster.requester(ck.name).ttls[v.TTL] = true
	case consume.CallFailed:
		ck.cluster.requester(ck.name).failedAt = ck.World.Now()
	}
}

// seeToken handles the events of tokens and holds at an owner. A token must be served in its turn,
// like any waiter (INV-19).
func (ck *tokenChecker) seeToken(token event.Token) {
	s := ck.waiters.waitersOf(token.Topic, token.Incarnation)
	v := token.Event
	if v.Holder != waitqueue.Watchers {
		ck.reachAtOwner(s, v)
	}
	h := s.holder(v.Holder)
	id := event.WaiterID{Topic: token.Topic, Partition: engine.AnyPartition, Seq: v.Seq}
	switch v.Step {
	case waitqueue.TokenJoined:
		s.live[id.Partition] = append(s.live[id.Partition], v.Seq)
		ck.fail(ck.tokenJoined(h, v))
	case waitqueue.TokenReplaced:
		ck.fail(ck.tokenJoined(h, v))
	case waitqueue.TokenLeft:
		h.stands = false
		ck.fail(s.leave(id))
	case waitqueue.TokenSpent:
		ck.fail(ck.tokenSpent(s, token))
		ck.fail(s.first("notified", id))
		ck.fail(s.leave(id))
	default:
		ck.fail(ck.holdEnded(s, v))
	}
}

// tokenJoined checks that a node has only one token, with the TTL that it requested (INV-21).
func (ck *tokenChecker) tokenJoined(h *holderShadow, v waitqueue.Event) error {
	demoted := h.demoted && v.Until == h.until
	h.demoted = false
	ttl := v.Until.Sub(v.At)
	isRemote := v.Holder != waitqueue.Watchers
	switch {
	case isRemote && ck.registering[ck.World.Current().ID()] != v.Holder && !demoted: // TOK-16
		return model.Violate("INV-21", "%s got a token without registering one", v.Holder)
	case h.stands && v.Step == waitqueue.TokenJoined:
		return model.Violate("INV-21", "%s has two tokens in one queue", v.Holder)
	case h.stands && v.Until < h.until:
		return model.Violate("INV-21",
			"the token for %s was shortened by %v", v.Holder, h.until.Sub(v.Until))
	case isRemote && v.Until != h.until && !ck.cluster.requester(v.Holder).ttls[ttl]:
		return model.Violate("INV-21", "a token has TTL %v, which %s never requested", ttl, v.Holder)
	}
	h.stands = true
	h.until = v.Until
	return nil
}

// tokenSpent checks a notification. The notified node must have a live token (INV-21), and the
// owner must have more available messages than it has already promised in holds (INV-20).
func (ck *tokenChecker) tokenSpent(s *waitShadow, token event.Token) error {
	ck.checked[tokenCheck]++
	v := token.Event
	available := 0
	for _, p := range ck.order {
		if p.key.Topic == token.Topic && p.topic.ID == token.Incarnation && !p.left &&
			!ck.topicOf(p).DeliveryPaused {
			if p.model.Tracked() {
				available += p.model.MayOffer(int(p.topic.MaxInFlight), ck.time())
			} else {
				available += p.model.Available(int(p.topic.MaxInFlight), int(p.topic.MaxAckedAhead))
			}
		}
	}
	h := s.holder(v.Holder)
	switch {
	case !h.stands || v.At >= h.until:
		return model.Violate("INV-21", "%s was notified without a live token", v.Holder)
	case len(s.holds) >= available:
		return model.Violate("INV-20", "%s was notified of %s, which has %d messages and %d holds",
			v.Holder, token.Topic, available, len(s.holds))
	}
	h.stands = false
	h.spent = ck.World.Now()
	s.holds[v.Hold] = true
	return nil
}

// holdEnded checks that a hold ends once (INV-20), and lapses only after a fault (INV-22).
func (ck *tokenChecker) holdEnded(s *waitShadow, v waitqueue.Event) error {
	if !s.holds[v.Hold] {
		return model.Violate("INV-20", "hold %d of %s ended twice", v.Hold, v.Holder)
	}
	delete(s.holds, v.Hold)
	if v.Step != waitqueue.HoldLapsed {
		return nil
	}

	c, h := ck.cluster, s.holder(v.Holder)
	h.demoted = h.stands
	if v.Holder == waitqueue.Watchers {
		return ck.watcherHoldLapsed()
	}
	fault := c.Cause(c.now().Add(-waitqueue.HoldTime), ck.Node, c.named(v.Holder))
	if !c.Waive(LapsedHold, fault) {
		return model.Violate("INV-22",
			"a hold of %s lapsed without a fault between the two nodes", v.Holder)
	}
	return nil
}

// watcherHoldLapsed checks a lapsed hold that was made for this node's multi-topic consumes. A
// fault must explain it. The consume may have been busy with another topic, whose owner can be any
// node, so a fault anywhere in the cluster counts.
func (ck *tokenChecker) watcherHoldLapsed() error {
	since := ck.World.Now().Add(-waitqueue.HoldTime)
	fault := cmp.Or(
		Paused.If(ck.pausedUntil > since),
		Down.If(!ck.up(since)),
		DiskSlow.If(ck.Machine.DiskStalledUntil() > since),
		ck.Held(since),
		Delays.If(ck.Starve >= waitqueue.HoldTime/4))
	if c := ck.cluster; c != nil {
		fault = cmp.Or(fault, ck.Interruption(since), c.Cause(since))
	}
	if !ck.Waive(LapsedHold, fault) {
		return model.Violate("INV-22", "a hold of a multi-topic consume lapsed without a fault")
	}
	return nil
}

// checkTokensPresent checks that this owner has a token from every node with a parked consumer
// (INV-22).
func (ck *tokenChecker) checkTokensPresent(monotonic env.Instant) {
	c, since := ck.cluster, ck.World.Now().Add(-tokenTravel)
	if c == nil || !c.Prompt {
		return
	}
	for _, p := range ck.order {
		if !ck.serves(p) {
			continue
		}
		for _, other := range c.all {
			if other == ck.Node || !other.tokens.parkedSince(topicKey{p.key.Topic, p.topic.ID}, since) {
				continue
			}
			ck.Goal("INV-22 a consumer was parked at another node")
			h := ck.waiters.waitersOf(p.key.Topic, p.topic.ID).holder(other.name)
			hasToken := h.stands && monotonic < h.until
			justSpent := h.spent >= since // the next one may be on its way
			if hasToken || justSpent {
				continue
			}
			if !c.Waive(MissingToken, c.missingTokenCause(since, ck.Node, other)) {
				ck.failPart(p, model.Violate("INV-22",
					"%s has a parked consumer but no token", other.name))
			}
		}
	}
}

// missingTokenCause returns why an owner may lack a node's token since the given time, or "". A
// recent change in the metastore is no cause by itself. It counts only if one of the two nodes had
// not applied it by then, or if a registration has just failed and is waiting for its retry.
func (c *Nodes) missingTokenCause(since env.Instant, owner, holder *Node) Cause {
	backoff := since.Add(-time.Second)
	current := func(n *Node) bool { return n.replica.State() == c.state && n.appliedAt < since }
	if current(owner) && current(holder) && c.requester(holder.name).failedAt < backoff {
		return c.causeExcept(ReplicaLag, backoff, owner, holder)
	}
	return c.CauseOrLag(backoff, owner, holder)
}

// parkedSince reports whether a consume that accepts any partition of the topic has been parked on
// this node from since until now.
func (ck *tokenChecker) parkedSince(topic topicKey, since env.Instant) bool {
	s := ck.waiters.queues[topic]
	if !ck.serving || s == nil {
		return false
	}
	return slices.ContainsFunc(s.live[engine.AnyPartition], func(seq uint64) bool {
		joined, isRequest := s.joinedAt[seq]
		return isRequest && joined <= since
	})
}
