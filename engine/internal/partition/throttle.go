package partition

import (
	"math"
	"sync"
	"time"

	"narad/engine/internal/pace"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/internal/minheap"
)

// Each partition enforces its share of a topic's limits alone, and stores nothing for it.
//
// Its share of the concurrency is a lower cap on the lease table (LIM-01); see Partition.leases.
// The table counts its live leases, so no place can outlast its lease.
//
// Its share of the rate is a pacer (LIM-02). That starts empty whenever the partition begins to be
// served, because an earlier process or owner may just have used up its own.

// throttle is a partition's pacer. It outlives an idle close. queueState.mu guards it.
//
// A lease table is paced by the throttle of its holder, for the reason given at deliveryPaused.
type throttle struct {
	since env.Instant // when the partition began to be served
	pacer pace.Pacer
	// The last lease that took a token, and the pacer before that.
	last   inflight.Nonce
	before pace.Pacer
}

func newThrottle(now env.Instant) throttle { return throttle{since: now, pacer: pace.Empty(now)} }

// rateShare returns the partition's share of its topic's rate.
func (p *Partition) rateShare() pace.Limit {
	s := p.topic.Settings()
	if !s.Rate.IsSet() {
		return pace.Limit{}
	}
	return pace.Limit{Interval: s.Rate.Interval(s.Partitions), Burst: s.Burst()}
}

// tokens returns how many leases the rate allows at now. If there is none, the pump is woken when
// there is one. It requires q.mu and an open table, as do the two methods below.
func (q *queueState) tokens(now env.Instant) int {
	p := q.holder
	limit := p.rateShare()
	if !limit.IsSet() {
		return math.MaxInt
	}
	n := p.throttle.pacer.Tokens(limit, now)
	if n == 0 {
		p.shared.alarms.set(p, max(p.throttle.pacer.NextAt(limit), now.Add(minAlarmGap)))
	}
	return n
}

// takeToken charges a new lease to the rate.
func (q *queueState) takeToken(lease inflight.Lease, now env.Instant) {
	limit, t := q.holder.rateShare(), &q.holder.throttle
	if !limit.IsSet() {
		return
	}
	t.last, t.before = lease.Nonce, t.pacer
	t.pacer.Take(limit, now)
	q.tokens(now) // sets the alarm for the consumers that were waiting for the same token
}

// refund undoes the charge for a lease that no consumer will get. After a later lease it cannot,
// because that may have been granted from a bucket which had filled up again.
func (q *queueState) refund(lease inflight.Lease) {
	if t := &q.holder.throttle; t.last == lease.Nonce {
		t.pacer, t.last = t.before, 0
	}
}

// refundUnread is refund for a lease without a message. A long stretch of such offsets would
// otherwise be skipped only at the topic's rate.
func (p *Partition) refundUnread(lease inflight.Lease) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if p.queue.table != nil {
		p.queue.refund(lease)
	}
}

// limitReached returns the limit that keeps the partition's due messages waiting, if it has any.
// It requires p.queue.mu.
func (p *Partition) limitReached(leases int) private.Limit {
	share, limit := p.topic.Settings().ConcurrencyShare(p.index), p.rateShare()
	switch {
	case share > 0 && leases >= share:
		return private.LimitConcurrency
	case limit.IsSet() && p.throttle.pacer.NextAt(limit).Add(2*minAlarmGap) > p.shared.env.Now():
		return private.LimitRate
	case p.queue.tracker != nil && p.queue.holder == p:
		return keyLimits[p.queue.tracker.ledger.KeysWaitFor()]
	}
	return ""
}

// minAlarmGap lets a high rate go out in batches. It is far below metastore.MinBurst, so no token
// is lost.
const minAlarmGap = 5 * time.Millisecond

// alarms wakes the pump for partitions whose pacers have a token again. Its task starts with the
// first alarm, so an engine without rates has none.
type alarms struct {
	env  *env.Env
	loop *env.Loop

	mu               sync.Mutex // guards the fields below; ordered after queueState.mu
	pending          minheap.Heap[env.Instant, *Partition]
	earliest         map[*Partition]env.Instant // of each partition's pending alarms
	started, stopped bool
}

func (a *alarms) init(e *env.Env) {
	a.env, a.loop, a.earliest = e, e.NewLoop(), map[*Partition]env.Instant{}
}

// set has p wake the pump no later than at. It does not block.
func (a *alarms) set(p *Partition, at env.Instant) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if earliest, isSet := a.earliest[p]; a.stopped || (isSet && earliest <= at) {
		return
	}
	a.earliest[p] = at
	a.pending.Push(at, p)
	if !a.started {
		a.started = true
		a.loop.Start("pacer alarm", a.ring)
	} else if a.pending[0].Key == at {
		a.loop.Wake()
	}
}

// ring is one round of the task.
func (a *alarms) ring() env.Instant {
	for {
		p, next := a.popDue()
		if p == nil {
			return next
		}
		p.wake()
	}
}

// popDue removes an alarm that is due, or else returns the time of the next.
func (a *alarms) popDue() (_ *Partition, next env.Instant) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pending) == 0 {
		return nil, env.Forever
	}
	if next = a.pending[0].Key; next > a.env.Now() {
		return nil, next
	}
	p := a.pending.Pop().Value
	if a.earliest[p] == next {
		delete(a.earliest, p)
	}
	return p, next
}

func (a *alarms) stop() {
	a.mu.Lock()
	a.stopped = true
	a.mu.Unlock()
	a.loop.Stop()
}
