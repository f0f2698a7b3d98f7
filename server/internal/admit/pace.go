package admit

import (
	"maps"
	"sync"
	"time"
)

// minSweep is the number of tenants below which a Pacer does not look for idle ones.
const minSweep = 1024

// Pacer limits the rate at which each tenant does something. It is safe for concurrent use.
type Pacer struct {
	// Burst is the cost that a tenant may incur at once without a delay.
	Burst time.Duration
	// MaxDelay caps a delay. Cost beyond it is forgiven.
	MaxDelay time.Duration

	mu    sync.Mutex
	paid  map[Tenant]time.Time // when each tenant's debt will have run out
	sweep int                  // number of entries at which to evict idle ones
}

// Delay charges a tenant for a request, and returns how long to hold it back. cost is the tolerated
// interval between such requests.
func (p *Pacer) Delay(t Tenant, cost time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.paid == nil {
		p.paid = map[Tenant]time.Time{}
	}
	// Sweeping only when the map has doubled keeps the cost per request constant.
	if len(p.paid) >= p.sweep {
		maps.DeleteFunc(p.paid, func(_ Tenant, paid time.Time) bool { return paid.Before(now) })
		p.sweep = max(minSweep, 2*len(p.paid))
	}

	owed := max(p.paid[t].Sub(now), 0)
	debt := min(owed+cost, p.Burst+p.MaxDelay)
	p.paid[t] = now.Add(debt)
	return max(debt-p.Burst, 0)
}

// activeFor is how long a tenant counts as active after a request.
const activeFor = 2 * time.Second

// Activity tells whether a tenant has the node to itself. The zero value is ready to use, and it is
// safe for concurrent use.
type Activity struct {
	mu     sync.Mutex
	latest Tenant
	// When latest was last seen, and when any other tenant was.
	latestAt, otherAt time.Time
}

// Note records a request by t.
func (a *Activity) Note(t Tenant) {
	now := time.Now()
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
		return time.Since(a.otherAt) >= activeFor
	}
	return time.Since(a.latestAt) >= activeFor
}
