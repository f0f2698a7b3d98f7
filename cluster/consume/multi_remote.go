package consume

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
)

// This file is the part of a multi-topic consume that deals with other nodes; see multi.go. A
// node without peers has no keeper, and does none of it.
//
// The request shares the keeper's tokens with the consumes of one topic, and parks among them. It
// also needs tokens while it is not parked, because a worker that always finds messages here must
// still learn of those elsewhere. If a notification then finds no waiter, the token is marked as
// ready, and the next request asks that owner.

// multiPoll is how often an owner is asked that cannot notify this node.
const multiPoll = 500 * time.Millisecond

// remoteMember is the part of a member that concerns other nodes.
type remoteMember struct {
	route  *route
	owners []string // that may have messages
	waiter waiter
	// notification is from an owner that holds a message for this request, or else zero.
	notification wakeUp
}

// locateRemote finds the owners that may have messages, and registers tokens at the others. It
// reports whether any of those tokens is new.
func (r *multiRequest) locateRemote() (registered bool) {
	k := r.keeper
	if k == nil {
		return false
	}
	var out frames
	k.mu.Lock()
	now := k.env.Now()
	for i := range r.members {
		m := &r.members[i]
		l := k.waitersOf(m.Topic)
		l.watchedUntil = now.Add(idleTTL)
		m.route, m.owners = l.route, m.owners[:0]
		m.Err = cmp.Or(m.Err, k.unavailability(l))
		for _, t := range l.tokens {
			if t.polled && now >= t.pollAt {
				t.ready, t.pollAt = true, now.Add(multiPoll)
			}
			switch {
			case t.ready || t.owner == m.notification.owner:
				m.owners = append(m.owners, t.owner)
			case now >= t.due() || t.registered && t.until < now.Add(Refresh):
				registered = registered || !t.registered || t.until < now
				k.renew(l, t, now, &out)
			}
		}
	}
	k.mu.Unlock()
	for _, f := range out {
		k.register(f)
	}
	return registered
}

// unavailability returns an error if no node can serve a topic. It does not wait for the owners to
// be marked dead, unless another replica is about to take over. k.mu must be held.
func (k *keeper) unavailability(l *topicWaiters) error {
	if l.route.ownerless() {
		return private.ErrOwnerDead
	}
	now := k.env.Now()
	answers := func(t *token) bool { return t.failingSince == 0 || now.Sub(t.failingSince) < Refresh }
	if l.route.local || slices.ContainsFunc(l.tokens, answers) {
		return nil
	}
	if t, _ := k.opts.Store.State().Topic(l.topic); t.Replicated() {
		return nil
	}
	return private.ErrOwnerSilent
}

// awaitNotifications extends a short wait, so that owners with messages can answer new tokens.
func (r *multiRequest) awaitNotifications() {
	longest := time.Duration(0)
	for i := range r.members {
		longest = max(longest, r.longestRoundTrip(r.members[i].route))
	}
	r.deadline = max(r.deadline, r.env.Now().Add(ProbeTimeout+2*longest))
}

// takeAnywhere takes messages of a topic that other owners may have. It keeps the order among nodes
// of a consume of one topic (fair.go), except that a notification comes first.
func (r *multiRequest) takeAnywhere(m *member, one *request) []*engine.Delivery {
	one.onResult = func(owner string, got int, err error) { r.noteResult(m, owner, got == one.count, err) }
	m.owners = slices.DeleteFunc(m.owners, func(owner string) bool { return slices.Contains(r.silent, owner) })
	if n := m.notification; slices.Contains(m.owners, n.owner) {
		m.notification = wakeUp{}
		return r.takeRemote(m, one, n.owner, n.hold)
	}

	ready := &route{local: true, owners: slices.Clone(m.owners), backlogs: m.route.backlogs}
	if one.client.Fair || r.engine.IsTracked(m.Topic) {
		defer r.survey(m.Topic, ready) // so that the next turn knows where the oldest message is
		if ds, err := one.takeOlder(ready); err == nil {
			return ds
		}
	}
	switch {
	case m.local:
		return r.takeLocal(m, one)
	case len(m.owners) > 0:
		return r.takeRemote(m, one, m.owners[int(m.route.turn.Add(1))%len(m.owners)], 0)
	}
	return nil
}

// takeRemote asks an owner, which holds a message for this node unless hold is 0.
func (r *multiRequest) takeRemote(m *member, one *request, owner string, hold uint64) []*engine.Delivery {
	one.watchClient()
	c := one.call(owner, wire.Consume{Claim: hold}, CallBudget)
	c.await(env.Forever)
	ds, err := c.result()
	if err != nil && !errors.Is(err, engine.ErrEmpty) {
		m.Err = err
		if hold != 0 {
			r.pass(owner, m.Topic, hold) // the claim may not have reached its handler
		}
	}
	return ds
}

// noteResult takes in the result of a call to an owner. Unless the owner may have more, it is asked
// again only after another notification.
func (r *multiRequest) noteResult(m *member, owner string, mayHaveMore bool, err error) {
	k := r.keeper
	if !mayHaveMore {
		m.owners = slices.DeleteFunc(m.owners, func(o string) bool { return o == owner })
	}
	failed := err != nil && !errors.Is(err, engine.ErrEmpty)
	if failed {
		k.claimFailed(m.Topic, owner)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if t := k.byTopic[m.Topic].token(owner); t != nil {
		t.ready = mayHaveMore
	}
	// Each topic that is ready at a silent owner would cost another timeout.
	if errors.Is(err, private.ErrOwnerSilent) {
		r.silent = append(r.silent, owner)
		for _, l := range k.topics {
			if t := l.token(owner); t != nil {
				t.ready = false
			}
		}
	}
}

// passOnNotification hands on a notification that the request has not used (TOK-27). The next
// waiter gets it only if this request would have claimed it, but has no room. A notification from a
// node that is silent or no longer an owner goes back to that node. Otherwise two waiting requests
// would pass it to each other without end.
func (r *multiRequest) passOnNotification(m *member) {
	n := m.notification
	m.notification = wakeUp{}
	if n.action != wakeClaim {
		return
	}
	if slices.Contains(m.owners, n.owner) {
		r.keeper.passOn(m.Topic, n)
	} else {
		r.pass(n.owner, m.Topic, n.hold)
	}
}

// enterRemote parks the request among the waiters of each topic until the given time, or an earlier
// one, which it returns.
func (r *multiRequest) enterRemote(until env.Instant) env.Instant {
	k := r.keeper
	if k == nil {
		return until
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.env.Now()
	r.silent = nil
	wakeAt := until
	for i := range r.members {
		m := &r.members[i]
		l := k.waitersOf(m.Topic)
		m.waiter = waiter{multi: &r.woken, deadline: until}
		l.add(&m.waiter, now)
		for _, t := range l.tokens {
			if t.ready { // since locateRemote
				wakeAt = now
			}
			if t.polled {
				wakeAt = min(wakeAt, t.pollAt)
			}
			if t.until < until {
				t.registered = false
			}
			if !t.registered || t.due() < k.nextSweep {
				k.mark(l)
			}
		}
	}
	return wakeAt
}

// leaveRemote undoes enterRemote. The tokens remain (TOK-36).
func (r *multiRequest) leaveRemote() {
	k := r.keeper
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for i := range r.members {
		m := &r.members[i]
		m.waiter.parent.waiters.Remove(m.waiter.elem)
		m.notification = m.waiter.woken
	}
}
