package partition

import (
	"slices"
	"sync"

	"narad/engine/event"
	"narad/engine/internal/permit"
	"narad/engine/internal/task"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/env"
	"narad/inflight"
	"narad/internal/metastore"
)

// Package permit enforces a topic's limits on concurrency and rate. Every lease needs a permit from
// the grantor, which is the node that serves partition 0. This file connects the topic's limiter to
// its partitions, which report their leases to it and ask it before each new one. It also runs the
// limiter's rounds, in which a node reports to the grantor and receives permits.
//
// A lease counts against the topic of the lease table's holder, for the reason given at
// deliveryPaused.

// Throttle applies the limits of one incarnation of a topic on this node.
type Throttle struct {
	*permit.Limiter
	shared *Shared
	topic  Topic
	job    *task.Job

	mu         sync.Mutex           // guards the fields below
	roundEnded *env.Event           // nil unless a consume waits for it
	grantor    metastore.Assignment // of partition 0, when Follow last ran
}

// NewThrottle returns a throttle without limits. The topic need not have its partitions yet.
func (sh *Shared) NewThrottle(topic Topic) *Throttle {
	t := &Throttle{shared: sh, topic: topic}
	t.Limiter = permit.NewLimiter(throttleHost{t}, sh.opts.Cluster != nil)
	t.job = sh.throttles.NewJob(t.round)
	return t
}

// Follow applies a topic's settings. The topic must already list all its partitions. In a cluster
// Follow must also be called whenever the topic's placement has changed.
func (t *Throttle) Follow(s *metastore.Topic) {
	limits := routing.TopicLimits{Concurrency: int(s.Concurrency), Partitions: int(s.Partitions)}
	if s.Rate.IsSet() {
		limits.Interval, limits.Burst = s.Rate.Interval(), s.Burst()
	}
	t.SetLimits(limits)
	if t.shared.opts.Cluster == nil {
		return
	}
	state := t.shared.meta.State()
	if placement := state.Placement(s.Name); t.IsActive() && placement.Len() > 0 {
		current := placement.Of(0)
		t.mu.Lock()
		before := t.grantor
		t.grantor = current
		t.mu.Unlock()
		if current.Owner != before.Owner || current.Epoch != before.Epoch {
			t.ReportNow()
		}
	}
}

// round is one round of the limiter.
func (t *Throttle) round() {
	for _, i := range t.ToOpen() {
		if p := t.topic.Partitions()[i]; p.RefusedNow() == nil {
			if _, err := p.Open(); err != nil {
				_ = p.NoteOutcome(err) // a later round tries again
			}
		}
	}
	var b permit.Backlog
	for _, p := range t.topic.Partitions() {
		p.addBacklog(&b)
	}
	b.Parked, b.Promised = t.topic.Consumers()

	round := t.BeginRound(b)
	t.EndRound(round, t.call(round))

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.roundEnded != nil {
		t.roundEnded.Set()
		t.roundEnded = nil
	}
}

// call makes the calls of a round, and returns the grantor's reply, if there is one.
func (t *Throttle) call(round permit.Round) *routing.Permits {
	cluster, s, parts := t.shared.opts.Cluster, t.topic.Settings(), t.topic.Partitions()
	nodes := round.Nodes
	for _, i := range round.Partitions {
		nodes = append(nodes, cluster.Owner(parts[i].Address()))
	}
	slices.Sort(nodes)
	for _, node := range slices.Compact(nodes) {
		cluster.AskForReport(node, s.Name)
	}
	if round.Report == nil {
		return nil
	}
	round.Report.Topic, round.Report.Incarnation = s.Name, s.ID
	reply, err := cluster.Report(*round.Report)
	if err != nil {
		return nil
	}
	return &reply
}

// AwaitPermits is for a consume that has found nothing and does not wait for messages. If permits
// are being fetched, it waits for the reply. It reports whether the consume should look again.
func (t *Throttle) AwaitPermits() (again bool) {
	if !t.IsActive() {
		return false
	}
	e := t.shared.env
	deadline := e.Now().Add(permit.MaxAwait)
	// Three rounds may be needed: the current one may have begun before the consume, and the next
	// may only obtain the ticket that a valid report needs (permit P3).
	const maxRounds = 3
	for rounds := 0; ; rounds++ {
		t.mu.Lock()
		again, pending := t.Outlook()
		if pending && t.roundEnded == nil {
			t.roundEnded = e.NewEvent()
		}
		ended := t.roundEnded
		t.mu.Unlock()
		if !pending || rounds == maxRounds || !ended.WaitUntil(deadline) {
			return again
		}
	}
}

// throttleHost implements [permit.Host].
type throttleHost struct{ *Throttle }

func (h throttleHost) Now() env.Instant        { return h.shared.env.Now() }
func (h throttleHost) Ticket() uint64          { return h.shared.env.Uint64() | 1 }
func (h throttleHost) Notify()                 { h.topic.Notify() }
func (h throttleHost) Schedule(at env.Instant) { h.shared.alarms.set(h.job, at) }
func (h throttleHost) InDoubt() bool           { return h.topic.Partitions()[0].inDoubt() }

// countLeases tells the topic's throttle about the partition. It requires p.queue.mu, and must
// follow every change of the phase or of the number of leases.
func (p *Partition) countLeases() {
	t := p.topic.Throttle()
	if !t.IsActive() {
		return
	}
	s := permit.Partition{
		Here: p.Phase().HasFiles(), Epoch: p.epoch, ServedFrom: p.servedFrom, ServedUntil: p.permit,
	}
	if p.replica != nil {
		if tenure := p.replica.tenure.Load(); tenure != nil {
			s.Epoch = tenure.term.Number()
		}
	}
	if p.Phase() == event.Sealed {
		s.ServedUntil = 0
	}
	if p.queue.holder == p {
		s.Leases, s.HasDue = p.queue.table.Leases(), p.due() > 0
	} else if p.mayHaveStoredLeases() {
		s.Leases = routing.Uncounted
	}
	t.Update(p.index, s)
}

// leaseWithinLimits calls reserve if the topic's limits allow a lease, and otherwise returns
// [inflight.Empty]. It requires q.mu and an open table.
func (q *queueState) leaseWithinLimits(
	reserve func() (inflight.Lease, inflight.Outcome),
) (lease inflight.Lease, outcome inflight.Outcome) {
	p := q.holder
	t := p.topic.Throttle()
	if !t.IsActive() {
		return reserve()
	}
	p.countLeases() // some may just have expired
	outcome = inflight.Empty
	t.Lease(p.index, func() (nonce uint64, leases int) {
		if lease, outcome = reserve(); outcome == inflight.Reserved {
			nonce = uint64(lease.Nonce)
		}
		return nonce, q.table.Leases()
	})
	return lease, outcome
}

// refund undoes the charge for a lease that no consumer will get. It requires q.mu and an open
// table.
func (q *queueState) refund(lease inflight.Lease) {
	if t := q.holder.topic.Throttle(); t.IsActive() {
		t.Refund(uint64(lease.Nonce))
	}
}

// refundUnread is refund for a lease whose offset turned out to have no readable message. Without
// it, a long stretch of such offsets could be skipped only at the topic's rate limit.
func (p *Partition) refundUnread(lease inflight.Lease) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if p.queue.table != nil {
		p.queue.refund(lease)
	}
}

// addBacklog adds the partition's due messages to b.
func (p *Partition) addBacklog(b *permit.Backlog) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	due := p.due()
	if due == 0 {
		return
	}
	b.Due += due
	if t := p.queue.tracker; t != nil {
		t.ledger.CatchUp(p.shared.env.Now()) // it may be resting
		b.Weight += t.ledger.Weight()
		b.Waited = max(b.Waited, t.ledger.Overdue())
	} else {
		b.Weight++
	}
}

// limitReached returns the limit that keeps the partition's due messages waiting, if it has any.
// It requires p.queue.mu.
func (p *Partition) limitReached() private.Limit {
	switch noPlace, noToken := p.topic.Throttle().Reached(p.index); {
	case noPlace:
		return private.LimitConcurrency
	case noToken:
		return private.LimitRate
	case p.queue.tracker != nil && p.queue.holder == p:
		return keyLimits[p.queue.tracker.ledger.KeysWaitFor()]
	}
	return ""
}

// maxThrottleRounds bounds the rounds that run at once. It is high, because a round takes a second
// if the topic's grantor does not respond, and must not delay the rounds of other topics.
const maxThrottleRounds = 4096
