package admit

import (
	"maps"
	"sync"
	"time"
)

const (
	paceBurst = 8 * time.Second // the cost that a tenant may incur at once without a delay
	maxDelay  = time.Second
	minSweep  = 1024
)

// Pacer slows down tenants whose requests keep failing. A failure is answered quickly, so a client
// that retries at once would otherwise keep a CPU busy. The zero value is ready to use, and it is
// safe for concurrent use.
type Pacer struct {
	mu    sync.Mutex
	paid  map[Tenant]time.Time // when each tenant's debt will have run out
	sweep int                  // number of entries at which to evict idle ones
}

// Delay charges a tenant for a failure, and returns how long to hold the response back: nothing for
// the first 8 s of cost, and at most 1 s. cost is the tolerated interval between such failures.
func (p *Pacer) Delay(t Tenant, cost time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.paid == nil {
		p.paid = map[Tenant]time.Time{}
	}
	if len(p.paid) >= p.sweep {
		maps.DeleteFunc(p.paid, func(_ Tenant, paid time.Time) bool { return paid.Before(now) })
		p.sweep = max(minSweep, 2*len(p.paid))
	}
	debt := min(max(p.paid[t].Sub(now), 0)+cost, paceBurst+maxDelay)
	p.paid[t] = now.Add(debt)
	return max(debt-paceBurst, 0)
}
