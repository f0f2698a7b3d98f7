package admit

import (
	"maps"
	"sync"
	"time"

	"narad/env"
	"narad/internal/pace"
)

// minSweep is the number of tenants below which a Pacer does not look for idle ones.
const minSweep = 1024

// Pacer limits the rate at which each tenant does something. It is safe for concurrent use.
type Pacer struct {
	Env *env.Env
	// Burst is the cost that a tenant may incur at once without a delay.
	Burst time.Duration
	// MaxDelay caps a delay. Cost beyond it is forgiven.
	MaxDelay time.Duration

	mu    sync.Mutex
	debts map[Tenant]pace.Pacer
	sweep int // number of entries at which to evict idle ones
}

// Delay charges a tenant for a request, and returns how long to hold it back. cost is the tolerated
// interval between such requests.
func (p *Pacer) Delay(t Tenant, cost time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.Env.Now()
	if p.debts == nil {
		p.debts = map[Tenant]pace.Pacer{}
	}
	// Sweeping only when the map has doubled keeps the cost per request constant.
	if len(p.debts) >= p.sweep {
		maps.DeleteFunc(p.debts, func(_ Tenant, d pace.Pacer) bool { return d.Debt(now) == 0 })
		p.sweep = max(minSweep, 2*len(p.debts))
	}

	d, known := p.debts[t]
	if !known {
		d = pace.Empty(now)
	}
	d.Charge(now, min(cost, p.Burst+p.MaxDelay-d.Debt(now)))
	p.debts[t] = d
	return max(d.Debt(now)-p.Burst, 0)
}

// activeFor is how long a tenant counts as active after a request.
const activeFor = 2 * time.Second

// Activity tells whether a tenant has the node to itself. It is safe for concurrent use.
type Activity struct {
	env    *env.Env
	mu     sync.Mutex
	latest Tenant
	// When latest was last seen, and when any other tenant was.
	latestAt, otherAt env.Instant
}

// NewActivity returns an Activity that has seen no tenant.
func NewActivity(e *env.Env) *Activity {
	past := e.Now().Add(-activeFor)
	return &Activity{env: e, latestAt: past, otherAt: past}
}

// Note records a request by t.
func (a *Activity) Note(t Tenant) {
	now := a.env.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if t != a.latest {
		a.latest = t
		a.otherAt = a.latestAt
	}
	a.latestAt = now
}

// Alone reports whether no tenant but t has had a request in the last 2 s.
func (a *Activity) Alone(t Tenant) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if t == a.latest {
		return a.env.Now().Sub(a.otherAt) >= activeFor
	}
	return a.env.Now().Sub(a.latestAt) >= activeFor
}
