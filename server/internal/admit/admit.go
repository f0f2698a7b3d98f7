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
	"context" // unsimulated: one tenant never waits for a CPU
	"sync"
	"sync/atomic"
	"time"

	"narad/env"
)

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
