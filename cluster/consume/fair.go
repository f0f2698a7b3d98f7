package consume

import (
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/env"
)

// A consume looks at its own node first, so a node that always has a message would never serve
// another's. A fair consume therefore begins with the owner that has waited longer (RTY-15):
//
//   - In a tracked topic, that is the owner with the oldest message, if this node has none as old.
//   - A plain topic has no such order, because a failed message returns to the front at once. There
//     this node takes turns with the owners whose own consumers have not taken anything lately.
//
// A consume acts on what the owners last reported, and has them asked again in the background. It
// thus waits for no owner that has nothing for it, however slow or silent that one is.
const (
	// SurveyInterval is the minimum time between two queries of an owner for its backlog.
	SurveyInterval = 50 * time.Millisecond
	// AgeSlack is how much older another owner's message must be. Forwarding costs a round trip,
	// and nodes whose consumers keep up with each other should not need it.
	AgeSlack = 25 * time.Millisecond
	// unattendedAfter is how long an owner of a plain topic must have been without a consumer.
	unattendedAfter = 100 * time.Millisecond
	// restFactor bounds what a distant or overloaded owner costs the consumers here. After a take
	// that was slower than ProbeTimeout, it is not preferred for this many times as long.
	restFactor = 4
	// surveyBackoff is how long an owner is left out after a call has timed out. Other failures
	// cost little, and come from a restart or handover that may soon be over.
	surveyBackoff      = 2 * time.Second
	shortSurveyBackoff = 200 * time.Millisecond
)

// backlogs is what a node knows of a topic's waiting messages. It outlives changes of the route.
type backlogs struct {
	mu       sync.Mutex // guards the fields below
	byOwner  map[string]backlog
	turn     int         // counts the consumes that take turns among the nodes
	attended env.Instant // when a consumer of this node last took a local message
}

// backlog is an owner's last report.
type backlog struct {
	available bool
	since     env.Instant // when its wait began, on this node's clock
	surveyAt  env.Instant // the earliest time for the next query
	restUntil env.Instant // see restFactor
}

// isCandidate reports whether the owner may be served before this node.
func (b backlog) isCandidate(now env.Instant) bool { return b.available && now >= b.restUntil }

// note records the result of a call to an owner.
func (b *backlogs) note(owner string, report wire.Backlog, err error, now env.Instant) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		backoff := shortSurveyBackoff
		if errors.Is(err, rpc.ErrTimeout) {
			backoff = surveyBackoff
		}
		b.byOwner[owner] = backlog{surveyAt: now.Add(backoff)}
		return
	}
	known := b.byOwner[owner]
	known.available, known.since = report.Available, now.Add(-report.Waited)
	known.surveyAt = now.Add(SurveyInterval)
	b.byOwner[owner] = known
}

// noteTake records how long a consumer has waited for an owner.
func (b *backlogs) noteTake(owner string, took time.Duration, now env.Instant) {
	if took <= ProbeTimeout {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	known := b.byOwner[owner]
	known.restUntil = now.Add(restFactor * took)
	b.byOwner[owner] = known
}

// beginSurvey reports whether an owner is due for a query. The caller must then note its result.
func (b *backlogs) beginSurvey(owner string, now env.Instant) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	known, found := b.byOwner[owner]
	if found && now < known.surveyAt {
		return false
	}
	known.surveyAt = env.Forever
	b.byOwner[owner] = known
	return true
}

// oldest returns the owner that has waited longest, or "" if none is known to have messages.
func (b *backlogs) oldest(owners []string, now env.Instant) (oldest string, since env.Instant) {
	b.mu.Lock()
	defer b.mu.Unlock()
	since = env.Forever
	for _, owner := range owners {
		if known := b.byOwner[owner]; known.isCandidate(now) && known.since < since {
			oldest, since = owner, known.since
		}
	}
	return oldest, since
}

// nextTurn rotates through the unattended owners and this node, for which it returns "".
func (b *backlogs) nextTurn(owners []string, now env.Instant) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	turns := append(make([]string, 0, 8), "")
	for _, owner := range owners {
		if b.byOwner[owner].isCandidate(now) {
			turns = append(turns, owner)
		}
	}
	b.turn++
	return turns[b.turn%len(turns)]
}

func (b *backlogs) attend(now env.Instant) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attended = now
}

func (b *backlogs) unattendedFor(now env.Instant) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return now.Sub(b.attended)
}

// takeOlder takes messages from the owner that should be served before this node. It returns
// ErrEmpty if there is none, or it has nothing after all.
func (r *request) takeOlder(route *route) ([]*engine.Delivery, error) {
	if !r.engine.HasWeights(r.topic) {
		owner, minWaited := r.chooseOlder(route)
		return r.takeIfOlder(route, owner, minWaited)
	}
	// Each refusal brings an owner's report up to date, so the next choice is better.
	asked, giveUpAt := "", r.env.Now().Add(ProbeTimeout)
	for range len(route.owners) + 1 {
		if r.env.Now() > giveUpAt { // the waits for several slow owners must not add up
			break
		}
		owner, minWaited := r.chooseNextInRound(route)
		if owner == asked { // it is the oldest, but has nothing to lease
			break
		}
		if ds, err := r.takeIfOlder(route, owner, minWaited); !errors.Is(err, engine.ErrEmpty) {
			return ds, err
		}
		asked = owner
	}
	return nil, engine.ErrEmpty
}

// takeIfOlder takes messages from an owner that has waited for at least minWaited. It returns
// ErrEmpty if it has not, or if owner is "".
func (r *request) takeIfOlder(route *route, owner string, minWaited time.Duration) ([]*engine.Delivery, error) {
	if owner == "" {
		return nil, engine.ErrEmpty
	}
	r.watchClient()
	began := r.env.Now()
	c := r.newCall(owner, wire.Consume{}, CallBudget)
	c.older, c.minWaited = true, minWaited
	c.send()
	c.await(env.Forever)
	if !errors.Is(c.err, rpc.ErrCancelled) {
		now := r.env.Now()
		route.backlogs.note(owner, c.reply.Left, c.err, now)
		route.backlogs.noteTake(owner, now.Sub(began), now)
	}
	if ds, err := c.result(); route.final(err) {
		return ds, err
	}
	return nil, engine.ErrEmpty
}

// chooseOlder returns the owner to serve before this node, if any, and how long it must have
// waited. The owner checks that, because other consumers may have served it since its report.
func (r *request) chooseOlder(route *route) (owner string, minWaited time.Duration) {
	if !r.engine.IsTracked(r.topic) {
		return route.backlogs.nextTurn(route.owners, r.env.Now()), 0
	}
	owner, since := route.backlogs.oldest(route.owners, r.env.Now())
	if owner == "" {
		return "", 0
	}
	if waited, available := r.engine.Overdue(r.topic); available {
		minWaited = waited + AgeSlack
	}
	if r.env.Now().Sub(since) < minWaited {
		return "", 0
	}
	return owner, minWaited
}

// chooseNextInRound is like chooseOlder, for a topic with weights. Its keys wait only for one round
// of turns, which can be much shorter than AgeSlack and SurveyInterval. A node that is served out
// of turn gets more than its weights (LIM-03), so the owner must have waited longer than every
// other node, without any slack.
func (r *request) chooseNextInRound(route *route) (owner string, minWaited time.Duration) {
	now := r.env.Now()
	owner, since := route.backlogs.oldest(route.owners, now)
	minWaited, _ = r.engine.Overdue(r.topic)
	if owner == "" || now.Sub(since) < minWaited {
		return "", 0
	}
	others := slices.DeleteFunc(slices.Clone(route.owners), func(o string) bool { return o == owner })
	if second, since := route.backlogs.oldest(others, now); second != "" {
		minWaited = max(minWaited, now.Sub(since))
	}
	return owner, minWaited
}

// survey asks the owners for their backlogs in the background, unless they were asked recently.
func (s *Service) survey(topic string, route *route) {
	now := s.env.Now()
	for _, owner := range route.owners {
		if !route.backlogs.beginSurvey(owner, now) {
			continue
		}
		// No message has waited that long, so the owner only reports.
		body := &wire.ConsumeOlder{MinWaited: math.MaxInt64, Consume: wire.Consume{Topic: topic}}
		c := s.calls.Start(rpc.Call{
			Peer: owner, Op: wire.OpConsumeOlder, Body: body, Budget: CallBudget, PlusRoundTrip: true,
		})
		s.tasks.Go("survey", func() {
			var reply wire.OlderDeliveries
			err := c.Wait(&reply)
			route.backlogs.note(owner, reply.Left, err, s.env.Now())
		})
	}
}

// serveOlder is a probe that leases only if this node has waited long enough, and reports what is
// left.
func (o owner) serveOlder(r *rpc.Request) (wire.Message, error) {
	var m wire.ConsumeOlder
	if err := r.Decode(&m); err != nil {
		return nil, err
	}
	reply := &wire.OlderDeliveries{Left: o.backlog(m.Topic)}
	if !reply.Left.Available || reply.Left.Waited < m.MinWaited {
		return reply, nil
	}
	m.Wait = 0
	ds, err := o.lease(r, &m.Consume)
	if err := toWireError(err); err != nil {
		return nil, err
	}
	reply.Deliveries = deliveriesOf(ds)
	reply.Left = o.backlog(m.Topic)
	return reply, nil
}

// backlog returns this node's report on a topic.
func (o owner) backlog(topic string) wire.Backlog {
	if !o.engine.IsTracked(topic) {
		unattended := o.routes.of(topic).backlogs.unattendedFor(o.env.Now())
		if unattended < unattendedAfter {
			return wire.Backlog{}
		}
	}
	waited, available := o.engine.Overdue(topic)
	return wire.Backlog{Available: available, Waited: waited}
}
