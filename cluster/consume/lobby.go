package consume

import (
	"container/list"
	"slices"
	"time"

	"narad/engine"
	"narad/env"
)

// lobby holds the consumers that are parked on one topic, and this node's record of their tokens.
// keeper.mu guards it, with its guests and tokens.
type lobby struct {
	topic  string
	guests list.List   // of *guest, the oldest first
	until  env.Instant // the latest deadline since the lobby was last empty
	route  *route
	tokens []*token // one for each owner of the route
	marked bool     // the keeper will look at it

	probed env.Instant   // when a guest last probed the owners
	pause  time.Duration // between two polls
}

// guest is a parked consumer. It waits in the queue of its engine, until a wake-up ends that wait.
type guest struct {
	local    *engine.ConsumeRequest
	deadline env.Instant

	lobby *lobby
	place *list.Element
	woken wakeUp
}

// wakeUp is the reason why a guest was taken out of its lobby.
type wakeUp struct {
	order order
	owner string // for goClaim, like hold
	hold  uint64
}

type order uint8

const (
	goClaim order = iota + 1
	goProbe       // the safety net of a gateway (CON-24)
	goPoll        // an owner cannot notify this node (CON-25, CON-26)
	goHome        // answer that there is nothing (CON-06)
)

// token is the record of one registration. It counts from the moment of sending, because the
// notification can overtake the answer.
type token struct {
	owner    string
	standing bool // as far as this node knows
	sent     env.Instant
	until    env.Instant // the end of its time to live

	notBefore env.Instant   // after a failure
	retry     time.Duration // the last such pause
	useless   bool          // the owner knows no tokens, or cannot call this node
}

// due returns the time of the next registration.
func (t *token) due() env.Instant {
	if t.standing {
		return t.sent.Add(Refresh)
	}
	return t.notBefore
}

// token returns the record for an owner, or nil. A nil lobby has none.
func (l *lobby) token(owner string) *token {
	if l == nil {
		return nil
	}
	for _, t := range l.tokens {
		if t.owner == owner {
			return t
		}
	}
	return nil
}

// add parks a guest. A guest that returns from an empty claim or probe keeps its turn.
func (l *lobby) add(g *guest, returns bool, now env.Instant) {
	if l.guests.Len() == 0 {
		l.until = 0
	}
	g.lobby, l.until = l, max(l.until, g.deadline)
	if returns {
		g.place = l.guests.PushFront(g)
	} else {
		g.place = l.guests.PushBack(g)
		l.probed, l.pause = now, minPoll
	}
}

// wake takes the first guest out. It reports false if there is none.
func (l *lobby) wake(w wakeUp) bool {
	if l == nil || l.guests.Len() == 0 {
		return false
	}
	g := l.guests.Remove(l.guests.Front()).(*guest)
	g.woken = w
	g.local.EndWait()
	return true
}

// follow adopts the present route. A token is worthless for another incarnation of the topic.
func (l *lobby) follow(r *route) {
	old := l.route
	if r == old {
		return
	}
	tokens := make([]*token, len(r.owners))
	for i, owner := range r.owners {
		if tokens[i] = l.token(owner); tokens[i] == nil || r.incarnation != old.incarnation {
			tokens[i] = &token{owner: owner}
		}
	}
	l.route, l.tokens = r, tokens
	if old != nil && old.ownerless() && r.local && old.incarnation == r.incarnation {
		for l.guests.Len() > 0 {
			l.wake(wakeUp{order: goHome})
		}
	}
}

// scout sends one guest to probe for all, if that is due. It returns when to ask again.
func (l *lobby) scout(now env.Instant) env.Instant {
	order, every := goProbe, Refresh
	if slices.ContainsFunc(l.tokens, func(t *token) bool { return t.useless }) {
		order, every = goPoll, l.pause
	} else if l.route.local || len(l.tokens) == 0 {
		return env.Forever
	}
	if now >= l.probed.Add(every) {
		l.probed, l.pause = now, min(2*l.pause, maxPoll)
		l.wake(wakeUp{order: order})
	}
	return l.probed.Add(every)
}
