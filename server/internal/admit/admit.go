// Package admit shares a node's finite resources among tenants. It is the only admission mechanism:
// every limit is a [Limit], and every refusal is a [*Refusal].
//
// # Rules
//
//	S1  A tenant that is alone may use the whole capacity, up to Limit.PerTenant.
//	S2  Beyond the capacity there is headroom, which only tenants that hold little may use. They
//	    therefore do not wait for a tenant that has taken everything.
//	S3  Waiting claims are served in order within a tenant. Among tenants, the one that holds the
//	    least goes first, and equals take turns.
//	S4  A waiting claim evicts claims of the tenant that holds the most, if their holder allows it
//	    and that tenant holds more than the waiting one would.
//	S5  For S4, all anonymous tenants count as one, and four times over, because addresses are cheap
//	    and accounts are not.
//
// A [Pool] tracks what requests hold. For a quota whose usage is stored elsewhere, such as in the
// metastore, call [Limit.Check]. A [Pacer] limits a rate. CPU and disk time cannot be taken back
// from a tenant, so their limits apply in advance, whenever [Activity] shows that it is not alone.
package admit

import (
	"cmp"
	"context"
	"math"
	"runtime" // unsimulated: one tenant never waits for a CPU
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/env"
)

// Limit describes one finite resource. Its units are the caller's.
type Limit struct {
	// Name identifies the limit in refusals and metrics.
	Name string
	// Capacity is shared by all tenants. Zero or less means unlimited.
	Capacity int64
	// Headroom is additional capacity for tenants that hold at most a quarter of it.
	Headroom int64
	// PerTenant caps one tenant's share. Zero or less means no cap.
	PerTenant int64
	// Refused, if set, is called with Name for each refusal and eviction. It must not block.
	Refused func(limit string)
	// Env is where claims wait. Default [env.OS].
	Env *env.Env
}

// CPUs returns how many goroutines can run in parallel, for sizing limits on CPU-bound work.
func CPUs() int { return min(runtime.GOMAXPROCS(0), runtime.NumCPU()) }

// Refusal reports that a limit was reached.
type Refusal struct{ Limit string }

func (r *Refusal) Error() string { return "the limit on " + r.Limit + " has been reached" }

// Check returns a [*Refusal] unless a tenant may take n more units. held is what it holds already,
// and total is what all tenants hold together.
func (l *Limit) Check(total, held, n int64) error {
	if n <= 0 || l.fits(total, held, n) {
		return nil
	}
	return l.Refuse()
}

// Refuse counts a refusal and returns it.
func (l *Limit) Refuse() error {
	l.count()
	return &Refusal{l.Name}
}

func (l *Limit) count() {
	if l.Refused != nil {
		l.Refused(l.Name)
	}
}

// fits reports whether a tenant that holds held units may take n more (rules S1 and S2).
func (l *Limit) fits(total, held, n int64) bool {
	if l.capped(held, n) {
		return false
	}
	unlimited := l.Capacity <= 0
	return unlimited || total+n <= l.Capacity || l.inHeadroom(total, held, n)
}

// capped reports whether n more units would exceed the cap for one tenant.
func (l *Limit) capped(held, n int64) bool { return l.PerTenant > 0 && held+n > l.PerTenant }

// inHeadroom reports whether n more units fit in the headroom, and the tenant holds little enough
// to use it.
func (l *Limit) inHeadroom(total, held, n int64) bool {
	return held+n <= l.Headroom/4 && total+n <= l.Capacity+l.Headroom
}

// Tenant is who a claim is charged to: a user, or a client address.
type Tenant struct {
	Name      string
	Anonymous bool // Name is the address of a client that has yet to log in
}

const anonymousWeight = 4 // rule S5

// Pool tracks the claims on one [Limit]. It is safe for concurrent use and starts no goroutines.
type Pool struct {
	Limit // read-only

	contended atomic.Bool // len(queued) > 0

	mu        sync.Mutex // guards the fields below, all shares, and the claims' unexported fields
	total     int64
	anonymous int64 // the part of total that anonymous tenants hold
	shares    map[Tenant]*share
	queued    []*share // those with waiting claims, least recently served first
	spare     *share   // saves an allocation when one request follows another
}

// share is one tenant's part of a pool. It exists only while the tenant holds or waits.
type share struct {
	tenant         Tenant
	held           int64
	oldest, newest *Claim   // the ends of a linked list of the claims that hold something
	waiting        []*Claim // in order of arrival
}

// NewPool returns an empty pool.
func NewPool(l Limit) *Pool {
	l.Env = cmp.Or(l.Env, env.OS())
	return &Pool{Limit: l, shares: map[Tenant]*share{}}
}

// Held returns the units that all tenants hold together.
func (p *Pool) Held() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.total
}

// Waiting returns the number of waiting claims.
func (p *Pool) Waiting() (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.queued {
		n += len(s.waiting)
	}
	return n
}

// Contended reports whether any claim is waiting. It takes no lock.
func (p *Pool) Contended() bool { return p.contended.Load() }

// Holder decides whether a claim can be evicted.
type Holder interface {
	// Evict either starts giving up the resource and returns true, in which case the claim holds
	// nothing from then on, or returns false. It runs under the pool's lock, so it must neither
	// block nor call the pool.
	Evict(limit string) bool
}

// Claim is what one request or connection holds in a pool. Set its exported fields while it holds
// nothing, and do not copy it while it holds something. Its methods must not be called
// concurrently. A claim without a pool is unlimited.
type Claim struct {
	Pool   *Pool
	Tenant Tenant
	Holder Holder // nil if the claim cannot be evicted
	// Replace lets the claim evict its own tenant's claims while it waits.
	Replace bool

	// asked means that the claim may hold something. Only the claim's user touches it, so that
	// releasing an unused claim takes no lock.
	asked bool

	held         int64
	wanted       int64       // what the claim is waiting to hold in total; 0 unless it is waiting
	share        *share      // set while held is not 0
	older, newer *Claim      // its neighbours in the share's list
	wake         *env.Waiter // unparked when the claim is served, or becomes its tenant's first
}

// Try raises the claim to n units, or to as many as one tenant can ever hold, and reports whether
// that was possible without waiting. A failure does not count as a refusal.
func (c *Claim) Try(n int64) bool {
	p := c.Pool
	if p == nil {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.try(c, n)
}

// Take is like Try, but returns a [*Refusal] on failure.
func (c *Claim) Take(n int64) error {
	if c.Try(n) {
		return nil
	}
	return c.Pool.Refuse()
}

// evictInterval is how often a pool looks for claims to evict while a claim waits.
const evictInterval = 25 * time.Millisecond

// Wait is like Try, but waits its turn. It returns a [*Refusal] after timeout, unless that is 0, or
// ctx's error. After an error the claim holds what it held before.
func (c *Claim) Wait(ctx context.Context, n int64, timeout time.Duration) error {
	p := c.Pool
	if p == nil {
		return nil
	}
	p.mu.Lock()
	if p.try(c, n) {
		p.mu.Unlock()
		return nil
	}
	s := p.enqueue(c, n)
	p.evictFor(c, s)
	first := s.isFirst(c)
	p.mu.Unlock()

	defer p.Env.OnDone(ctx, c.wake.Unpark)()
	deadline := env.Forever
	if timeout > 0 {
		deadline = p.Env.Now().Add(timeout)
	}
	for {
		until := deadline
		if first { // one timer per tenant, however many of its claims wait
			until = min(until, p.Env.Now().Add(evictInterval))
		}
		c.wake.ParkUntil(until)
		if ctx.Err() != nil || p.Env.Now() >= deadline {
			return c.giveUp(ctx, s)
		}

		p.mu.Lock()
		if c.wanted > 0 {
			p.evictFor(c, s)
		}
		served := c.wanted == 0
		first = !served && s.isFirst(c)
		p.mu.Unlock()
		if served {
			return nil
		}
	}
}

// giveUp ends a wait in share s, and returns Wait's result. That is nil if the claim was served at
// the last moment.
func (c *Claim) giveUp(ctx context.Context, s *share) error {
	p := c.Pool
	p.mu.Lock()
	if c.wanted == 0 {
		p.mu.Unlock()
		return nil
	}
	p.dequeue(c, s)
	p.drop(s)
	p.serve() // the claim may have been blocking smaller ones
	p.mu.Unlock()

	if err := ctx.Err(); err != nil {
		return err
	}
	return p.Refuse()
}

// Entitled reports whether another tenant holds more than this one would with the claim at n units.
func (c *Claim) Entitled(n int64) bool {
	p := c.Pool
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.shareOf(c.Tenant)
	defer p.drop(s)
	return p.outweighs(p.largest(), s, p.clamp(n)-c.held)
}

// Shrink lowers the claim to at most n units.
func (c *Claim) Shrink(n int64) {
	if !c.asked {
		return
	}
	c.asked = n > 0
	p := c.Pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.held > n {
		p.set(c, c.share, n)
		p.serve()
	}
}

// Release returns everything that the claim holds. The claim can be used again.
func (c *Claim) Release() { c.Shrink(0) }

// Transfer charges what the claim holds to another tenant, regardless of Limit.PerTenant.
func (c *Claim) Transfer(to Tenant) {
	if !c.asked {
		c.Tenant = to
		return
	}
	p := c.Pool
	p.mu.Lock()
	defer p.mu.Unlock()
	c.Tenant = to
	if held := c.held; held > 0 {
		p.set(c, c.share, 0)
		p.set(c, p.shareOf(to), held)
	}
}

// The methods below require p.mu.

// clamp lowers n to the most that one tenant can ever hold, so that no claim waits forever.
func (p *Pool) clamp(n int64) int64 {
	if p.Capacity > 0 {
		n = min(n, p.Capacity)
	}
	if p.PerTenant > 0 {
		n = min(n, p.PerTenant)
	}
	return n
}

// try raises c to n units if they fit and that is fair to the waiting claims.
func (p *Pool) try(c *Claim, n int64) bool {
	c.asked = true
	more := p.clamp(n) - c.held
	if more <= 0 {
		return true
	}
	s := p.shareOf(c.Tenant)
	if p.wouldOvertake(s, more) || !p.fits(p.total, s.held, more) {
		p.drop(s)
		return false
	}
	p.set(c, s, c.held+more)
	return true
}

// wouldOvertake reports whether giving s more units now would pass a waiting claim that goes first
// (rule S3). A tenant that uses the headroom waits only for its own claims (rule S2).
func (p *Pool) wouldOvertake(s *share, more int64) bool {
	if len(s.waiting) > 0 {
		return true
	}
	next := p.next()
	return next != nil && next.held <= s.held && !p.inHeadroom(p.total, s.held, more)
}

// shareOf returns a tenant's share, creating it if necessary. A caller that may leave the share
// unused must call drop.
func (p *Pool) shareOf(t Tenant) *share {
	s := p.shares[t]
	if s == nil {
		s = p.spare
		p.spare = nil
		if s == nil {
			s = new(share)
		}
		s.tenant = t
		p.shares[t] = s
	}
	return s
}

// drop forgets a share if it is unused.
func (p *Pool) drop(s *share) {
	if s.held == 0 && len(s.waiting) == 0 {
		delete(p.shares, s.tenant)
		p.spare = s
	}
}

// set makes c, which belongs to s, hold n units.
func (p *Pool) set(c *Claim, s *share, n int64) {
	more := n - c.held
	switch {
	case c.held == 0:
		s.link(c)
	case n == 0:
		s.unlink(c)
	}
	c.held = n
	s.held += more
	p.total += more
	if s.tenant.Anonymous {
		p.anonymous += more
	}
	p.drop(s)
}

// link adds c to the share's list as its newest claim.
func (s *share) link(c *Claim) {
	c.share = s
	c.older = s.newest
	if s.newest != nil {
		s.newest.newer = c
	} else {
		s.oldest = c
	}
	s.newest = c
}

// unlink removes c from the share's list.
func (s *share) unlink(c *Claim) {
	if c.older != nil {
		c.older.newer = c.newer
	} else {
		s.oldest = c.newer
	}
	if c.newer != nil {
		c.newer.older = c.older
	} else {
		s.newest = c.older
	}
	c.share, c.older, c.newer = nil, nil, nil
}

func (s *share) isFirst(c *Claim) bool { return len(s.waiting) > 0 && s.waiting[0] == c }

// more returns what the share's first waiting claim lacks.
func (s *share) more() int64 { return s.waiting[0].wanted - s.waiting[0].held }

// next returns the share to serve next (rule S3), or nil.
func (p *Pool) next() (next *share) {
	least := int64(math.MaxInt64)
	for _, s := range p.queued {
		if s.held < least && !p.capped(s.held, s.more()) {
			next, least = s, s.held
		}
	}
	return next
}

// serve grants waiting claims until the next one does not fit.
func (p *Pool) serve() {
	for {
		s := p.next()
		if s == nil || !p.fits(p.total, s.held, s.more()) {
			break
		}
		c := s.waiting[0]
		p.set(c, s, c.wanted)
		p.dequeue(c, s)
		c.wake.Unpark()
	}
	if contended := len(p.queued) > 0; contended != p.contended.Load() {
		p.contended.Store(contended)
	}
}

// enqueue makes c wait until it can hold n units, and returns its share.
func (p *Pool) enqueue(c *Claim, n int64) *share {
	c.wanted = p.clamp(n)
	c.wake = p.Env.NewWaiter()
	s := p.shareOf(c.Tenant)
	s.waiting = append(s.waiting, c)
	if len(s.waiting) == 1 {
		p.queued = append(p.queued, s)
	}
	return s
}

// dequeue ends c's wait. If it was first, its tenant goes to the back of the line.
func (p *Pool) dequeue(c *Claim, s *share) {
	c.wanted = 0
	if i := slices.Index(s.waiting, c); i > 0 {
		s.waiting = slices.Delete(s.waiting, i, i+1)
		return
	}
	s.waiting[0] = nil
	s.waiting = s.waiting[1:]
	p.queued = slices.DeleteFunc(p.queued, func(o *share) bool { return o == s })
	if len(s.waiting) > 0 {
		p.queued = append(p.queued, s)
		s.waiting[0].wake.Unpark() // it takes over the eviction timer
	}
}

// evictFor evicts claims until c is served or no more can be evicted (rule S4).
func (p *Pool) evictFor(c *Claim, s *share) {
	for {
		p.serve()
		// Evicting others cannot help a claim that waits for its own tenant's claims or cap.
		if c.wanted == 0 || !s.isFirst(c) || p.capped(s.held, s.more()) {
			return
		}
		from := p.largest()
		if from == nil {
			return
		}
		if !c.Replace && !p.outweighs(from, s, s.more()) {
			return
		}
		if !p.evictOne(from) {
			return
		}
	}
}

// evictOne evicts the oldest of a share's claims whose holder agrees, and reports whether there was
// one. It spares claims that are waiting for more.
func (p *Pool) evictOne(from *share) bool {
	for victim := from.oldest; victim != nil; victim = victim.newer {
		if victim.wanted > 0 || victim.Holder == nil {
			continue
		}
		if victim.Holder.Evict(p.Name) {
			p.set(victim, from, 0)
			p.count()
			return true
		}
	}
	return false
}

// weight returns what s would count for with more units (rule S5).
func (p *Pool) weight(s *share, more int64) int64 {
	if s.tenant.Anonymous {
		return anonymousWeight * (p.anonymous + more)
	}
	return s.held + more
}

// outweighs reports whether a, which may be nil, holds more than b would with more units.
func (p *Pool) outweighs(a, b *share, more int64) bool {
	if a == nil {
		return false
	}
	if a.tenant.Anonymous && b.tenant.Anonymous {
		return a.held > b.held+more // their weights are pooled, and would not tell them apart
	}
	return p.weight(a, 0) > p.weight(b, more)
}

// largest returns the share that holds the most, or nil.
func (p *Pool) largest() (largest *share) {
	for _, s := range p.shares { // order-free: a simulated node has one tenant
		if s.held > 0 && (largest == nil || p.outweighs(s, largest, 0)) {
			largest = s
		}
	}
	return largest
}
