package consume

import (
	"container/list"
	"slices"
	"time"

	"narad/engine/private"
	"narad/env"
	"narad/internal/invariant"
)

// topicWaiters holds the consumers parked on one topic and this node's view of their tokens.
// keeper.mu guards it, including its waiters and tokens.
type topicWaiters struct {
	topic   string
	waiters list.List   // of *waiter, oldest first
	until   env.Instant // the latest deadline since waiters was last empty
	route   *route
	tokens  []*token // one per owner in route
	marked  bool     // scheduled for the keeper's next round
	idle    bool     // see idle.go
	audit   invariant.Audit
	// watchedUntil is how long multi-topic consumes are expected to come back for the tokens.
	watchedUntil env.Instant

	probed    env.Instant   // when a waiter last probed the owners
	pollEvery time.Duration // current poll interval
}

// waiter is a parked consumer. It blocks in its engine's wait queue until a wake-up ends the wait.
type waiter struct {
	local    *private.ConsumeRequest
	multi    *env.Waiter // set instead of local for a multi-topic consume, which blocks on it
	deadline env.Instant
	idle     bool // it relies on the tokens of an idle topic
	// returning is set after an empty claim or probe. The waiter then keeps its place at the front.
	returning bool

	// keeper.mu guards the rest.
	parent *topicWaiters
	elem   *list.Element
	woken  wakeUp
}

// wakeUp is the reason that a waiter was woken.
type wakeUp struct {
	action action
	owner  string // owner and hold are set for wakeClaim
	hold   uint64
}

type action uint8

const (
	wakeClaim action = iota + 1 // an owner holds a message for this node
	wakeProbe                   // a gateway's periodic fallback (CON-24)
	wakePoll                    // an owner cannot notify this node (CON-26)
	wakeEmpty                   // respond that there are no messages (CON-06)
)

// token tracks one registration. It counts as registered from the moment it is sent, because the
// notification can overtake the response.
type token struct {
	owner      string
	registered bool // as far as this node knows
	sent       env.Instant
	refreshAt  env.Instant
	until      env.Instant // when its TTL expires

	notBefore env.Instant   // earliest retry after a failure
	retry     time.Duration // current backoff
	polled    bool          // the owner cannot call this node

	// For multi-topic consumes; see multi_remote.go.
	ready  bool        // the owner may have messages
	pollAt env.Instant // when a polled token next counts as ready
	// failingSince is when the registrations began to fail, or 0 if the latest has succeeded.
	failingSince env.Instant
}

// due returns when the token must next be registered.
func (t *token) due() env.Instant {
	if t.registered {
		return t.refreshAt
	}
	return t.notBefore
}

// token returns an owner's token, or nil. l may be nil.
func (l *topicWaiters) token(owner string) *token {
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

// add parks a waiter.
func (l *topicWaiters) add(g *waiter, now env.Instant) {
	if l.waiters.Len() == 0 {
		l.until = 0
	}
	g.parent = l
	l.until = max(l.until, g.deadline)
	if g.returning {
		g.elem = l.waiters.PushFront(g)
	} else {
		g.elem = l.waiters.PushBack(g)
	}
	if !g.returning && g.multi == nil { // it has just probed
		l.probed, l.pollEvery = now, minPoll
	}
}

// wake removes and wakes the first waiter. It returns false if there is none.
func (l *topicWaiters) wake(w wakeUp) bool {
	if l == nil || l.waiters.Len() == 0 {
		return false
	}
	l.wakeAt(l.waiters.Front(), w)
	return true
}

// wakeAt removes and wakes the waiter e.
func (l *topicWaiters) wakeAt(e *list.Element, w wakeUp) {
	g := l.waiters.Remove(e).(*waiter)
	g.woken = w
	if g.multi != nil {
		g.multi.Unpark()
	} else {
		g.local.EndWait()
	}
}

// wakeMulti makes the multi-topic consumes look at the tokens again.
func (l *topicWaiters) wakeMulti() {
	for e := l.waiters.Front(); e != nil; e = e.Next() {
		if g := e.Value.(*waiter); g.multi != nil {
			g.multi.Unpark()
		}
	}
}

// firstProber returns the first waiter that is not a multi-topic consume, or nil.
func (l *topicWaiters) firstProber() *list.Element {
	e := l.waiters.Front()
	for e != nil && e.Value.(*waiter).multi != nil {
		e = e.Next()
	}
	return e
}

// setRoute switches to the current route. Tokens do not carry over to a new topic incarnation.
func (l *topicWaiters) setRoute(r *route) {
	old := l.route
	if r == old {
		return
	}
	tokens := make([]*token, len(r.owners))
	for i, owner := range r.owners {
		tokens[i] = l.token(owner)
		if tokens[i] == nil || r.incarnation != old.incarnation {
			tokens[i] = &token{owner: owner}
		}
	}
	l.route, l.tokens = r, tokens

	// The waiters parked while no node could serve the topic, and now this node does (CON-06).
	becameOwner := old != nil && old.ownerless() && r.local
	if becameOwner && old.incarnation == r.incarnation {
		for l.waiters.Len() > 0 {
			l.wake(wakeUp{action: wakeEmpty})
		}
	}
}

// wakeProber wakes one waiter to probe on behalf of all, if a probe is due. It returns when the
// next one is.
func (l *topicWaiters) wakeProber(now env.Instant) env.Instant {
	order, every := wakeProbe, Refresh
	if slices.ContainsFunc(l.tokens, func(t *token) bool { return t.polled }) {
		order, every = wakePoll, l.pollEvery
	} else if l.route.local || len(l.tokens) == 0 {
		return env.Forever
	}
	prober := l.firstProber()
	if prober == nil {
		return env.Forever
	}
	if now >= l.probed.Add(every) {
		l.probed = now
		l.pollEvery = min(2*l.pollEvery, maxPoll)
		l.wakeAt(prober, wakeUp{action: order})
	}
	return l.probed.Add(every)
}
