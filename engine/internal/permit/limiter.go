package permit

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/engine/routing"
	"narad/env"
	"narad/internal/pace"
)

// minAlarmGap lets a high rate go out in batches. It is far below metastore.MinBurst, so no token
// is lost.
const minAlarmGap = 5 * time.Millisecond

// Host is what a limiter needs of its node. The methods are called under the limiter's lock, and
// must not block.
type Host interface {
	Now() env.Instant
	// Ticket returns a random number other than 0.
	Ticket() uint64
	// Notify tells the waiting consumers that there may be a permit.
	Notify()
	// Schedule has a round (see [Limiter.BeginRound]) begin no later than at.
	Schedule(at env.Instant)
	// InDoubt reports whether partition 0 may have another leader by now.
	InDoubt() bool
}

// Partition is the state of one of the topic's partitions on this node.
type Partition struct {
	Here   bool // it has its files here; if not, the other fields are ignored
	Epoch  uint64
	Leases int  // or [routing.Uncounted]
	HasDue bool // it may have a message that waits for a consumer
	// ServedFrom is when this process began to serve it. From ServedUntil on, another node may.
	ServedFrom, ServedUntil env.Instant
}

// Limiter decides whether one node may lease a message of one topic. It is safe for concurrent use.
// Its lock is ordered after those of the partitions.
type Limiter struct {
	host      Host
	inCluster bool
	active    atomic.Bool
	batch     atomic.Int32 // the size of the latest consume

	mu      sync.Mutex // guards the fields below
	limits  routing.TopicLimits
	parts   []Partition // kept up to date only while it is active
	grantor *grantor    // nil unless partition 0 is here
	holder  holder      // used otherwise
	// editedAt is when an edit gave the topic its first limit, or env.Forever.
	editedAt env.Instant

	// A consumer has gone without a message for want of a permit, when there were shortAt of them.
	short   bool
	shortAt int
	// wantedUntil is how long the node asks for permits and keeps them, if no consumer is parked.
	wantedUntil env.Instant
	uses        useCount
	last        lastLease

	rounds
}

// lastLease has what Refund needs to know.
type lastLease struct {
	nonce         uint64
	before, after pace.Pacer // the grantor's
}

// NewLimiter returns a limiter without limits.
func NewLimiter(host Host, inCluster bool) *Limiter {
	l := &Limiter{host: host, inCluster: inCluster, editedAt: env.Forever}
	l.dueAt, l.scheduledAt = env.Forever, env.Forever
	return l
}

// IsActive reports whether the topic has a concurrency or a rate. It takes no lock.
func (l *Limiter) IsActive() bool { return l.active.Load() }

// SetLimits applies the topic's settings. If the limiter has become active by that, the caller must
// then call Update for every partition.
func (l *Limiter) SetLimits(limits routing.TopicLimits) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if limits == l.limits {
		return
	}
	now := l.host.Now()
	active := limits.Concurrency > 0 || limits.Interval > 0
	if isEdit := l.limits.Partitions > 0; isEdit && active && !l.IsActive() {
		l.editedAt = now
	}
	l.limits = limits
	l.active.Store(active)
	if !active {
		l.parts, l.short = nil, false
	}
	for active && len(l.parts) < limits.Partitions {
		l.parts = append(l.parts, Partition{})
	}
	if l.grantor != nil {
		l.grantor.setLimits(limits)
	}
	l.rearrange(now)
	l.host.Notify()
}

// Update records the state of a partition. The caller must hold the partition's lock, and call it
// before releasing that whenever the state may have changed.
func (l *Limiter) Update(partition int32, to Partition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !to.Here {
		to = Partition{}
	}
	if int(partition) >= len(l.parts) || l.parts[partition] == to {
		return
	}
	now, from := l.host.Now(), l.parts[partition]
	l.parts[partition] = to
	isCounted := func(p Partition) bool { return p.Leases != routing.Uncounted }
	switch {
	case to.Here != from.Here || to.Epoch != from.Epoch || isCounted(to) != isCounted(from):
		l.rearrange(now)
	case l.grantor != nil:
		l.setOwnLeases(partition)
	case l.limits.Concurrency > 0 && to.Leases != from.Leases:
		l.reportSoon(now)
	case to.HasDue:
		l.dueAt = min(l.dueAt, now.Add(refreshInterval))
	}
	l.react(now)
}

// rearrange follows a change of the limits, or of the partitions that are here.
func (l *Limiter) rearrange(now env.Instant) {
	l.holder.void()
	l.last = lastLease{}
	if !l.IsActive() || !l.parts[0].Here {
		l.grantor = nil
	} else if first := l.parts[0]; l.grantor == nil || l.grantor.epoch != first.Epoch {
		l.grantor = newGrantor(first.Epoch, l.limits, l.host.Ticket, now)
		if first.ServedFrom < l.editedAt && l.editedAt != env.Forever {
			l.grantor.startPacer(first.ServedFrom) // no earlier grantor has known this rate
		}
		l.editedAt = env.Forever
	}
	if g := l.grantor; g != nil {
		g.setCharges(g.own, l.leases(), now)
	}
	if l.inCluster {
		l.reportNow(now)
	}
	l.react(now)
}

// leases returns the counts of the partitions that are here.
func (l *Limiter) leases() (parts []routing.PartitionLeases) {
	for i, p := range l.parts {
		if p.Here {
			parts = append(parts, routing.PartitionLeases{Partition: int32(i), Epoch: p.Epoch, Leases: p.Leases})
		}
	}
	return parts
}

func (l *Limiter) setOwnLeases(partition int32) {
	if c := &l.grantor.charges[partition]; c.holder == l.grantor.own {
		c.leases = l.parts[partition].Leases
	}
}

// mayGrant reports whether this node is certain to be the only grantor.
func (l *Limiter) mayGrant(now env.Instant) bool {
	return now < l.parts[0].ServedUntil && !l.host.InDoubt()
}

// usable returns the number of leases that this node may grant now.
func (l *Limiter) usable(now env.Instant) int {
	switch g := l.grantor; {
	case g == nil:
		return l.holder.usable(now)
	case l.mayGrant(now):
		free := g.deal(now)
		return free + g.own.dealt
	}
	return 0
}

// Reserve tries to lease a message. It returns the nonce of the lease or 0, and the partition's new
// number of leases.
type Reserve func() (nonce uint64, leases int)

// Lease calls reserve if the limits allow the partition a lease, and reports whether they did. The
// caller must hold the partition's lock, and have called Update.
func (l *Limiter) Lease(partition int32, reserve Reserve) (allowed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.host.Now()
	if !l.IsActive() {
		reserve()
		return true
	}
	if int(partition) >= len(l.parts) {
		return false // SetLimits is about to add it, and notifies the consumers
	}

	defer l.react(now)
	g, p := l.grantor, &l.parts[partition]
	usable := l.usable(now)
	if usable == 0 || !p.Here || (g != nil && g.charges[partition].holder != g.own) {
		if p.HasDue {
			l.noteShortage(usable, now)
		}
		return false
	}
	nonce, leases := reserve()
	p.Leases = leases
	if g != nil {
		l.setOwnLeases(partition)
	}
	if nonce != 0 {
		l.use(nonce, now)
		l.shortAt = min(l.shortAt, usable-1)
	}
	return true
}

// use spends a permit.
func (l *Limiter) use(nonce uint64, now env.Instant) {
	l.last.nonce = nonce
	l.uses.add(now)
	if g := l.grantor; g != nil {
		l.last.before = g.pacer
		g.useOwn(now)
		l.last.after = g.pacer
		if g.own.want > 0 { // there may be no message left for the permits that it is dealt
			l.reportSoon(now)
		}
		return
	}
	l.holder.permits--
	l.reportSoon(now)
	if l.holder.permits < l.uses.recent(now)/2 { // so that more arrive before these run out
		l.reportNow(now)
	}
}

// Refund gives back the token of a lease that no consumer will get. It cannot once another lease
// has been paid for, because that may have come from a bucket which had filled up again.
func (l *Limiter) Refund(nonce uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last.nonce != nonce {
		return
	}
	if g := l.grantor; g == nil {
		l.holder.permits++ // a report would have reset l.last
	} else if g.pacer == l.last.after {
		g.pacer = l.last.before
	}
	l.last = lastLease{}
	l.react(l.host.Now())
}

// Allow returns how many of the node's due messages may be leased now. The caller has a consumer
// for one more than the promised ones.
func (l *Limiter) Allow(due, promised int) int {
	if !l.IsActive() || due == 0 {
		return due
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.IsActive() {
		return due
	}
	now := l.host.Now()
	usable := l.usable(now)
	if usable < due && usable <= promised {
		l.noteShortage(usable, now)
	}
	l.react(now)
	return min(due, usable)
}

// Expect records how many messages a consume asks for, so that one report can fetch their permits.
func (l *Limiter) Expect(messages int) {
	if l.IsActive() {
		l.batch.Store(int32(messages))
	}
}

// noteShortage records that a consumer needs more than the usable permits.
func (l *Limiter) noteShortage(usable int, now env.Instant) {
	if !l.asking && (l.inCluster || len(l.toOpen()) > 0) {
		l.reportNow(now)
	}
	l.unseen = true
	if !l.short {
		l.shortAt = math.MaxInt
	}
	l.short, l.shortAt, l.wantedUntil = true, min(l.shortAt, usable), now.Add(holdTime)
}

// toOpen returns the partitions here whose stored leases must be read for the concurrency.
func (l *Limiter) toOpen() (partitions []int32) {
	for i, p := range l.parts {
		if p.Here && p.Leases == routing.Uncounted && l.limits.Concurrency > 0 {
			partitions = append(partitions, int32(i))
		}
	}
	return partitions
}

// react ends every change. It notifies the consumers that can go on, and schedules the next round.
func (l *Limiter) react(now env.Instant) {
	if !l.IsActive() {
		return
	}
	if usable := l.usable(now); l.short && usable > l.shortAt {
		l.short, l.wantedUntil = false, now.Add(holdTime)
		l.host.Notify()
	}
	if at := l.nextRound(now); at < l.scheduledAt {
		l.scheduledAt = at
		l.host.Schedule(at)
	}
}

// Answer handles the report of another node. It returns false if this node is not the grantor.
func (l *Limiter) Answer(node string, r *routing.LeaseReport) (_ routing.Permits, isGrantor bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.grantor == nil {
		return routing.Permits{}, false
	}
	now := l.host.Now()
	defer l.react(now)
	return l.grantor.answer(node, r, l.mayGrant(now), now), true
}

// Reached reports which limits keep a partition's due messages waiting, as far as this node knows.
func (l *Limiter) Reached(partition int32) (noPlace, noToken bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.host.Now()
	// While jobs are very short, the places are mostly on their way between the nodes. Only a
	// consumer that waits for one shows then that the concurrency is reached.
	lacksPlace := l.short && l.limits.Concurrency > 0 && l.limits.Interval == 0
	switch h := &l.holder; {
	case int(partition) >= len(l.parts):
		return false, false
	case l.grantor != nil:
		l.grantor.expire(now)
		noPlace, noToken = l.grantor.reached(now)
		return noPlace || lacksPlace, noToken
	case now < h.lastAt.Add(h.last.Patience+2*refreshInterval):
		return h.last.NoPlace || lacksPlace, h.last.NoToken
	}
	silent := l.retryDelay > 0
	return silent && l.limits.Concurrency > 0, silent
}

// BlockedBy returns the partitions on other nodes without whose reports this node, as the grantor,
// can issue no permit: those that it has not heard from, or else those that are down, if they keep
// all places. isDown must not block.
func (l *Limiter) BlockedBy(isDown func(partition int32) bool) (partitions []int32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.grantor
	if g == nil || l.limits.Concurrency == 0 || l.host.Now() < g.paceFrom {
		return nil // a new grantor gets a moment to hear from everyone
	}
	if missing := g.missing(); len(missing) > 0 {
		return slices.DeleteFunc(missing, func(p int32) bool { return l.parts[p].Here })
	}
	for i, c := range g.charges {
		switch hasPermits := c.holder != nil && c.holder.permits > 0; {
		case c.leases == 0 && !hasPermits:
		case g.places() > 0 || l.parts[i].Here || !isDown(int32(i)):
			return nil
		default:
			partitions = append(partitions, int32(i))
		}
	}
	return partitions
}

// useCount counts the leases of the last moments.
type useCount struct {
	current, previous int
	until             env.Instant // the end of the current period
}

// usePeriod is long enough for a node to fetch as many permits as it has used in the last one.
const usePeriod = 2 * lazyDelay

func (u *useCount) add(now env.Instant) {
	if now >= u.until {
		*u = useCount{previous: min(u.current, u.recent(now)), until: now.Add(usePeriod)}
	}
	u.current++
}

func (u *useCount) recent(now env.Instant) int {
	if now >= u.until.Add(usePeriod) {
		return 0
	}
	return max(u.current, u.previous)
}
