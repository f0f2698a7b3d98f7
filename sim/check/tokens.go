package check

import (
	"cmp"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/sim/model"
)

// This file checks the tokens by which a consumer that waits on one node learns of a message on
// another (INV-20, INV-21).
//
// The consumer's node registers a token with each owner of the topic's partitions. The token waits
// in the owner's queue like a local waiter. When a message is available, the owner spends the
// token: it notifies the node, and keeps one message back for it, which is called a hold. The node
// then claims a message, or passes. If it does neither in time, the hold lapses. Package waitqueue
// has the details.

// tokenChecker checks that a token is spent only for an available message.
type tokenChecker struct{ *Node }

// tokenShadow is the expected state of the tokens and holds in one wait queue.
type tokenShadow struct {
	holders map[string]*holderShadow
	holds   map[waitqueue.HoldID]bool
	passed  env.Instant // when a holder last passed, on the owner's clock; only for a goal
}

// holderShadow is the expected state of one node's token in a wait queue.
type holderShadow struct {
	stands bool        // the node has a token in the queue
	until  env.Instant // the expiry of its newest token, on the owner's clock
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

// tokenJoined checks that a node has only one token, which a new registration never shortens
// (INV-21).
func (ck *tokenChecker) tokenJoined(h *holderShadow, v waitqueue.Event) error {
	was := *h
	h.stands, h.until = true, v.Until
	switch {
	case was.stands && v.Step == waitqueue.TokenJoined:
		return model.Violate("INV-21", "%s has two tokens in one queue", v.Holder)
	case was.stands && v.Until < was.until:
		return model.Violate("INV-21",
			"the token for %s was shortened by %v", v.Holder, was.until.Sub(v.Until))
	}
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
	stood, holds := h.stands, len(s.holds)
	h.stands = false
	s.holds[v.Hold] = true
	switch {
	case !stood || v.At >= h.until:
		return model.Violate("INV-21", "%s was notified without a live token", v.Holder)
	case holds >= available && ck.followed:
		return model.Violate("INV-20", "%s was notified of %s, which has %d messages and %d holds",
			v.Holder, token.Topic, available, holds)
	}
	return nil
}

// holdEnded checks that a hold ends once (INV-20).
func (ck *tokenChecker) holdEnded(s *waitShadow, v waitqueue.Event) error {
	if !s.holds[v.Hold] {
		return model.Violate("INV-20", "hold %d of %s ended twice", v.Hold, v.Holder)
	}
	delete(s.holds, v.Hold)
	if v.Step == waitqueue.HoldLapsed && v.Holder == waitqueue.Watchers && ck.cluster == nil && ck.followed {
		return ck.watcherHoldLapsed()
	}
	return nil
}

// watcherHoldLapsed checks a lapsed hold that was made for a single node's multi-topic
// consumes. A fault must explain it (INV-22).
func (ck *tokenChecker) watcherHoldLapsed() error {
	since := ck.World.Now().Add(-waitqueue.HoldTime)
	fault := cmp.Or(
		Paused.If(ck.pausedUntil > since),
		Down.If(!ck.up(since)),
		DiskSlow.If(ck.Machine.DiskStalledUntil() > since),
		ck.Held(since),
		Delays.If(ck.Starve >= waitqueue.HoldTime/4))
	if !ck.Waive(LapsedHold, fault) {
		return model.Violate("INV-22", "a hold of a multi-topic consume lapsed without a fault")
	}
	return nil
}
